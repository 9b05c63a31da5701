// Loads builds of library.c, runs their functions, and counts the instructions that are still traps
// or were left alone. It prints those counts, and then a hash of the results.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <link.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { FUNCTION_BYTES = 16, SYSCALL_OFFSET = 5, JUMP = 0xe9 };

static atomic_int posted;
static int slow_spins, slow_counters, slow_calls, exchanged;
static unsigned long hash;

static void *worker(void *spin)
{
    while (!((int (*)(atomic_int *, int))spin)(&posted, 1))
        ;
    return NULL;
}

static void run_spin(unsigned char *spin)
{
    Dl_info info;
    const ElfW(Sym) *symbol;
    if (!dladdr1(spin, &info, (void **)&symbol, RTLD_DL_SYMENT))
        exit(2);
    slow_spins += memmem(spin, symbol->st_size, "\x0f\x0b", 2) || memmem(spin, symbol->st_size, "\x0f\x31", 2);
    pthread_t thread;
    pthread_create(&thread, NULL, worker, spin);
    posted = 1;
    pthread_join(thread, NULL);
}

static void run(void *library)
{
    unsigned char *counter = dlsym(library, "counters"), *call = dlsym(library, "calls");
    for (int left = *(int *)dlsym(library, "count"); left > 0; left--) {
        slow_counters += counter[0] != JUMP;
        slow_calls += call[SYSCALL_OFFSET] != JUMP;
        hash = hash * 31 + ((unsigned long (*)(void))counter)() + ((unsigned long (*)(void))call)();
        counter += FUNCTION_BYTES;
        call += FUNCTION_BYTES;
    }
    int word = 0;
    ((void (*)(int *, int))dlsym(library, "exchange"))(&word, 1);
    exchanged += word;
}

// LIBRARY...
int main(int argc, char **argv)
{
    for (int index = 1; index < argc; index++) {
        void *library = dlopen(argv[index], RTLD_NOW);
        if (!library)
            return 2;
        if (index == 1)
            run_spin(dlsym(library, "spin"));
        run(library);
    }
    printf("slow: %d spins, %d counters, %d calls; exchanged: %d\n", slow_spins, slow_counters, slow_calls, exchanged);
    printf("%016lx\n", hash);
    return 0;
}
