// Runs generated functions, in which patches of all kinds compete for the same bytes, and inline
// atomics are among them. It checks their results against those of a copy that is not patched.
#include "../transcript.h"
#include "sequences.h"
#include <fcntl.h>
#include <link.h>
#include <sys/mman.h>

typedef unsigned sequence(unsigned words[4], unsigned value);
extern const char sequences[] __attribute__((visibility("hidden")));
extern const ElfW(Ehdr) __ehdr_start;

static uint64_t run(const char *code, int index)
{
    uint64_t hash = 0;
    for (unsigned value = 1; value < 5; value++) {
        unsigned words[4] = {11, 22, 33, 44};
        hash = fold(hash, ((sequence *)(code + index * SEQUENCE_BYTES))(words, value * 2654435761u));
        for (int word = 0; word < 4; word++)
            hash = fold(hash, words[word]);
    }
    return hash;
}

// The functions as they are in the file, in anonymous memory. Offsets in the code equal those in the file.
static const char *unpatched(const char *program)
{
    size_t bytes = SEQUENCES * SEQUENCE_BYTES;
    char *copy = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    int file = open(program, O_RDONLY);
    must_be(copy != MAP_FAILED && file >= 0);
    must_be(pread(file, copy, bytes, sequences - (const char *)&__ehdr_start) == (ssize_t)bytes);
    must_be(mprotect(copy, bytes, PROT_READ | PROT_EXEC) == 0);
    return copy;
}

static void *worker(void *copy)
{
    struct transcript transcript = {0};
    for (int index = 0; index < SEQUENCES; index++) {
        uint64_t hash = run(sequences, index);
        must_be(hash == run(copy, index));
        note(&transcript, hash);
    }
    show("sequences", &transcript);
    return NULL;
}

int main(void)
{
    pthread_t thread;
    must(pthread_create(&thread, NULL, worker, (void *)unpatched("/proc/self/exe")));
    must(pthread_join(thread, NULL));
    return 0;
}
