// Two threads use one stream in turn, and change a variable around that. The lock inside stdio orders nothing. A lock
// that the program takes with flockfile does, and so does a stream that hands data from one thread to the other.
#include "twins.h"
#include <sys/mman.h>

static volatile int setting;
static FILE *stream;
static int is_explicit;
static char own_buffer[256];

// Writes enough to flush the buffer several times.
static void print(void)
{
    for (int line = 0; line < 100; line++)
        must_be(fprintf(stream, "%s %d\n", "a line that is long enough for libc to copy it with memcpy", line) > 0);
}

static void *first(void *argument)
{
    setting = 1; // race before_print
    print();
    return argument;
}

static void *second(void *argument)
{
    outlive_the_other();
    print();
    setting = 2; // race after_print
    return argument;
}

static void *only_prints(void *argument)
{
    print();
    return argument;
}

static void *locks(void *argument)
{
    flockfile(stream);
    if (is_explicit)
        setting++;
    for (int count = 0; count < 5000; count++)
        putc_unlocked('x', stream);
    funlockfile(stream);
    return argument;
}

// A stream's callbacks run under its lock, and may rely on that.
static ssize_t count_bytes(void *cookie, const char *bytes, size_t count)
{
    (void)cookie, (void)bytes;
    setting += (int)count;
    return (ssize_t)count;
}

// Each thread takes one of two items from the stream. Only the first to read asks the kernel, and gets both.
static int ends[2];

static void *takes(void *argument)
{
    must_be(fgetc(stream) == 'x' && setting == 1);
    return argument;
}

static void *gives(void *argument)
{
    setting = 1;
    must_be(write(ends[1], "xx", 2) == 2);
    return argument;
}

// usage: printing CASE [own_buffer|unbuffered]
int main(int argc, char **argv)
{
    static const struct twins cases[] = {
        {"around", first, second},
        {"alone", only_prints, only_prints},
        {"explicit", locks, locks},
        {"mixed", locks, only_prints},
        {"callbacks", only_prints, only_prints},
        {"input", takes, takes},
    };
    const char *name = word(argc, argv, 1, ""), *buffering = word(argc, argv, 2, "");
    is_explicit = is(name, "explicit");
    must_be(pipe(ends) == 0);
    if (is(name, "callbacks"))
        stream = fopencookie(NULL, "w", (cookie_io_functions_t){.write = count_bytes});
    else if (is(name, "input"))
        stream = fdopen(ends[0], "r");
    else
        stream = fdopen(memfd_create("printed", 0), "w");
    must_be(stream != NULL);
    if (is(buffering, "own_buffer"))
        must(setvbuf(stream, own_buffer, _IOFBF, sizeof own_buffer));
    if (is(buffering, "unbuffered"))
        must(setvbuf(stream, NULL, _IONBF, 0));
    pthread_t giver = started(is(name, "input") ? gives : idle);
    run_chosen(cases);
    ended(giver);
    must(fclose(stream));
    return 0;
}
