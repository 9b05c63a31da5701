// Failures whose cause lies behind other tests, or in another process. The comments are as in crashes.c.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#define OPAQUE __attribute__((noipa))

int share = 5, verbose = 1, lines = 300, failed, *setting = &share;

OPAQUE static void barrier(void) {}
OPAQUE static void halt(void) { abort(); }

// The canary's check, the loop and `verbose` lie between the deciding test and the abort.
OPAQUE static void complain(const char *text)
{
    if (verbose) {
        char line[64];
        for (int i = 0; i < lines; i++)
            snprintf(line, sizeof line, "%s %d", text, i);
    }
    halt();
}

OPAQUE static void spoil(void) { share = -41; } // canary flag both negative: stored

OPAQUE static void canary(void)
{
    spoil();
    if (share < 0) // canary: read
        complain("negative");
}

OPAQUE static void flag(void)
{
    spoil();
    if (share < 0) { // flag: tested
        puts("negative");
        failed = 1; // flag: stored
    }
    barrier();
    if (failed)
        exit(1);
}

// gcc makes this status with `or`.
OPAQUE static void negative(void)
{
    spoil();
    if (share < 0) // negative: read
        exit(-1);
}

OPAQUE static void release(int count) { if (share == 0) abort(); else share = count; }

OPAQUE static void twice(void)
{
    release(0);
    release(1);
    barrier();
}

OPAQUE static void both(void)
{
    spoil();
    if (share < 0 && verbose)
        halt();
}

OPAQUE static void smashed(void)
{
    char line[8];
    memset(line, 'x', share + 11); // smashed: stored
    __asm__ volatile("" : : "r"(line) : "memory");
}

OPAQUE static void go_on_in_child(void)
{
    if (fork() != 0) { // inherited kept: forked
        setting = &lines;
        wait(NULL);
        _exit(1);
    }
}

OPAQUE static void clear(void) { setting = NULL; } // inherited kept: stored

OPAQUE static void inherited(void)
{
    clear();
    go_on_in_child();
    go_on_in_child();
    share = *setting; // inherited: read
}

OPAQUE static void kept(void)
{
    clear();
    int *pointer = setting; // kept: read
    go_on_in_child();
    share = *pointer;
}

OPAQUE static void shared(void)
{
    int **page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    go_on_in_child();
    share = **page; // shared: read
}

#define CASE(name) if (strcmp(argv[1], #name) == 0) name()

int main(int argc, char **argv)
{
    CASE(canary);
    CASE(flag);
    CASE(negative);
    CASE(twice);
    CASE(both);
    CASE(smashed);
    CASE(inherited);
    CASE(kept);
    CASE(shared);
}
