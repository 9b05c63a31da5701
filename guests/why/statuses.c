// Failures that a flag, a counter, an error code or a trap reports. The comments are as in crashes.c.
#define _GNU_SOURCE
#include <fcntl.h>
#include <fenv.h>
#include <math.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <unistd.h>

#define OPAQUE __attribute__((noipa))
#define CELLS 4000

double volume[CELLS], density[CELLS];
int errors, cells = CELLS, whole[CELLS], descriptor;

OPAQUE static void spoil(double value) { volume[1417] = value; } // counter flag code result worker lane library root handler converted overflow: stored

OPAQUE static void count(int from, int to)
{
    int found = 0;
    for (int i = from; i < to; i++)
        if (volume[i] <= 0)
            found++;
    errors += found;
}

OPAQUE static void counter(void)
{
    spoil(-3.5);
    volume[2900] = volume[2901] = volume[2902] = -1;
    for (int from = 0; from < cells; from += 100)
        count(from, from + 100);
    if (errors > 0) // counter: read
        exit(1);
}

OPAQUE static void *mark(void *unused)
{
    for (int i = 0; i < cells; i++)
        if (volume[i] <= 0) // flag worker: read
            errors = 7;
    return unused;
}

OPAQUE static void flag(void)
{
    spoil(-3.5);
    mark(NULL);
    if (errors)
        abort();
}

OPAQUE static void worker(void)
{
    pthread_t thread;
    spoil(-3.5);
    pthread_create(&thread, NULL, mark, NULL);
    pthread_join(thread, NULL);
    if (errors)
        abort();
}

OPAQUE static int validate(int cell)
{
    int status = -22;
    if (volume[cell] <= 0)
        goto out;
    density[cell] = 1 / volume[cell];
    status = 0;
out:
    return status;
}

OPAQUE static void code(void)
{
    spoil(-3.5);
    for (int i = 0; i < cells; i++)
        if (validate(i) < 0)
            abort();
}

OPAQUE static int result(void)
{
    spoil(-3.5);
    return -validate(1417);
}

OPAQUE static void divide(void)
{
    feenableexcept(FE_INVALID | FE_DIVBYZERO | FE_OVERFLOW);
    for (int i = 0; i < CELLS; i++)
        density[i] = 1e10 / volume[i]; // lane handler overflow: computed
}

OPAQUE static void lane(void) { spoil(0), divide(); }
OPAQUE static void overflow(void) { spoil(1e-300), divide(); }
OPAQUE static void leave(int number) { _exit(3); }
OPAQUE static void handler(void) { signal(SIGFPE, leave), lane(); }

OPAQUE static void apply(double (*function)(double))
{
    feenableexcept(FE_INVALID | FE_DIVBYZERO);
    for (int i = 0; i < cells; i++)
        density[i] = function ? function(volume[i]) : log(volume[i]); // library root: computed
}

OPAQUE static void library(void) { spoil(0), apply(NULL); }
OPAQUE static void root(void) { spoil(-4), apply(sqrt); }

OPAQUE static void converted(void)
{
    spoil(1e12);
    feenableexcept(FE_INVALID);
    for (int i = 0; i < CELLS; i++)
        whole[i] = volume[i]; // converted: read
}

OPAQUE static void *tidy(void *unused)
{
    close(descriptor); // closed: closed
    return unused;
}

OPAQUE static void closed(void)
{
    pthread_t thread;
    int poller = epoll_create1(0);
    descriptor = open("/dev/null", O_RDONLY);
    pthread_create(&thread, NULL, tidy, NULL);
    pthread_join(thread, NULL);
    if (epoll_ctl(poller, EPOLL_CTL_DEL, descriptor, NULL) == -1) // closed: returned
        abort();
}

OPAQUE static void missing(void)
{
    FILE *file = fopen("no such file", "r"); // missing: returned
    errors = file->_flags;
}

OPAQUE static char *pages(long size)
{
    char *start = mmap(NULL, size + 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    mprotect(start + size, 4096, PROT_NONE);
    return start;
}

static char *volatile scratch;
static volatile int stage;

OPAQUE static void fill(long size)
{
    for (long i = 0; i < size; i++)
        scratch[i] = 1; // replaced: read
}

OPAQUE static void *shrink(void *unused)
{
    while (stage == 0) {}
    scratch = pages(4096); // replaced: stored
    stage = 2;
    return unused;
}

OPAQUE static void replaced(void)
{
    pthread_t thread;
    pthread_create(&thread, NULL, shrink, NULL);
    scratch = pages(16384);
    stage = 1;
    while (stage == 1) {}
    fill(16384);
}

OPAQUE static void endless(void)
{
    scratch = pages(4096);
    for (long i = 0;; i++) // endless: set
        scratch[i] = 1;
}

OPAQUE static void overrun(void)
{
    volatile long *volatile block = malloc(40008); // overrun: allocated
    block[5001] = -5; // overrun: stored
    block = malloc(50000);
}

OPAQUE static void dangling(void)
{
    volatile long *volatile blocks[] = {malloc(40), malloc(40)};
    free((void *)blocks[0]);
    free((void *)blocks[1]); // dangling: freed
    blocks[1][0] += 1; // dangling: stored
    blocks[0] = malloc(40);
    blocks[1] = malloc(40);
}

struct shared { int *value; long references, rest[4]; } *owner;

OPAQUE static void retain(struct shared *it) { it->references = 1; } // counted: stored

OPAQUE static void release(struct shared *it)
{
    if (--it->references == 0)
        free(it); // counted: freed
}

OPAQUE static void counted(void)
{
    owner = malloc(sizeof *owner);
    *owner = (struct shared){&errors, 1};
    retain(owner);
    release(owner);
    void *volatile tenant = malloc(sizeof *owner);
    free(tenant);
    cells = *owner->value;
}

OPAQUE static double mix(double one, double other) { return one - 1.5 * other; } // formula: computed

OPAQUE static void formula(void)
{
    volume[1417] = mix(volume[1], volume[2]) + mix(volume[2], volume[3]);
    apply(sqrt);
}

int *ring[2];

OPAQUE static void pass_on(int from) { ring[1 - from] = ring[from]; }

OPAQUE static void move(int times)
{
    ring[0] = (int *)8; // moved far: stored
    for (int i = 0; i < times; i++)
        pass_on(i % 2);
    errors = *ring[times % 2];
}

OPAQUE static void moved(void) { move(40); }
OPAQUE static void far(void) { move(230); }

#define CASE(name) if (strcmp(argv[1], #name) == 0) name()

int main(int argc, char **argv)
{
    for (int i = 0; i < CELLS; i++)
        volume[i] = 1 + i;
    CASE(counter);
    CASE(flag);
    CASE(worker);
    CASE(code);
    CASE(lane);
    CASE(overflow);
    CASE(handler);
    CASE(library);
    CASE(root);
    CASE(converted);
    CASE(closed);
    CASE(missing);
    CASE(replaced);
    CASE(endless);
    CASE(overrun);
    CASE(dangling);
    CASE(formula);
    CASE(counted);
    CASE(moved);
    CASE(far);
    return result();
}
