// Prints what a trace with inputs fixes: input data, the order of a lock, and addresses of every kind.
//
// usage: layout FILE [atomics | race | children | crash]
#define _GNU_SOURCE
#include <dlfcn.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { THREADS = 3, ROUNDS = 200 };

static const char *mode;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static unsigned long digest;
static void *handed_over;
static atomic_ulong tickets;
static unsigned long racing;
static __thread int local;
static volatile sig_atomic_t signals;

static int is(const char *name) { return strcmp(mode, name) == 0; }

static void count_signal(int number) { signals += number; }

static void *work(void *index)
{
    unsigned long own = 0;
    for (int round = 0; round < ROUNDS; round++) {
        void *block = malloc(1 + round * 37 % 3000);
        if (is("atomics"))
            own = own * 31 + atomic_fetch_add(&tickets, 1);
        if (is("race"))
            own = own * 31 + racing++;
        pthread_mutex_lock(&lock);
        digest = digest * 31 + (unsigned long)block + (unsigned long)index;
        free(handed_over);
        handed_over = block;
        pthread_mutex_unlock(&lock);
        if (round % 16 == 0)
            usleep(100);
    }
    printf("thread %ld: stack %p, tls %p, drew %lx\n", (long)index, (void *)&own, (void *)&local, own);
    return NULL;
}

static void print_inputs(const char *path)
{
    char line[64];
    unsigned long random;
    struct timespec now;
    FILE *file = fopen(path, "r");
    if (!file || !fgets(line, sizeof line, file) || getrandom(&random, sizeof random, 0) < 0)
        exit(1);
    clock_gettime(CLOCK_REALTIME, &now);
    printf("pid %d, time %ld, tsc %llu, random %lx, read %s", getpid(), now.tv_nsec, __builtin_ia32_rdtsc(), random, line);
    char *mapped = mmap(NULL, 4096, PROT_READ, MAP_PRIVATE, fileno(file), 0);
    printf("file at %p: %s", (void *)mapped, mapped);
    fclose(file);
}

static void print_addresses(void)
{
    int here;
    void *cosine = dlsym(dlopen("libm.so.6", RTLD_NOW), "cos");
    printf("data %p, stack %p, break %p, libc %p, libm %p\n", (void *)&lock, (void *)&here, sbrk(0), (void *)stdout, cosine);
    for (size_t size = 1; size < 80 << 20; size += size / 2 + 1) {
        void *first = malloc(size);
        void *aligned = memalign(256, size);
        printf("%zu bytes: %p of %zu, aligned %p", size, first, malloc_usable_size(first), aligned);
        free(aligned);
        first = realloc(first, 2 * size);
        printf(", grown %p\n", first);
        free(first);
    }
}

static void start_children(void)
{
    char *date[] = {"date", "+%N", NULL};
    pid_t child;
    fflush(stdout);
    if (fork() == 0) {
        printf("child %d: %p\n", getpid(), malloc(100));
        exit(0);
    }
    wait(NULL);
    if (vfork() == 0) {
        execvp(date[0], date);
        _exit(1);
    }
    wait(NULL);
    if (posix_spawnp(&child, date[0], NULL, NULL, date, environ) || wait(NULL) != child || system("date +%N | cat"))
        exit(1);
}

int main(int argc, char **argv)
{
    mode = argc > 2 ? argv[2] : "";
    print_inputs(argv[1]);
    print_addresses();
    signal(SIGUSR1, count_signal);
    raise(SIGUSR1);
    // The second generation reuses the stacks and the heap caches of the first.
    for (int generation = 0; generation < 2; generation++) {
        pthread_t threads[THREADS];
        for (long index = 0; index < THREADS; index++)
            pthread_create(&threads[index], NULL, work, (void *)index);
        for (int index = 0; index < THREADS; index++)
            pthread_join(threads[index], NULL);
    }
    if (is("children"))
        start_children();
    printf("digest %lx, signals %d\n", digest, signals);
    fflush(stdout);
    if (is("crash"))
        *(volatile int *)NULL = 0;
    return 0;
}
