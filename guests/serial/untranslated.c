// What a process does before it needs the scheduler. The argument chooses the case.
#define _GNU_SOURCE
#include <cpuid.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>
#include <x86intrin.h>

static volatile sig_atomic_t handled;
static volatile unsigned long in_memory;

static void handle(int number) { handled = number; }

// A child sends `number` once this process has returned from its last system call, or is about to.
static void be_signalled(int number) {
    int ready[2];
    char byte = 0;
    if (pipe(ready)) abort();
    if (fork() == 0) _exit(read(ready[0], &byte, 1) != 1 || kill(getppid(), number));
    if (write(ready[1], &byte, 1) != 1) abort();
}

// The same, but only when this process has computed for 20 ms, and so has left its last call far behind.
static void be_signalled_in_a_loop(int number) {
    clockid_t parent;
    struct timespec start, now;
    if (fork() != 0) return;
    if (clock_getcpuclockid(getppid(), &parent) || clock_gettime(parent, &start)) abort();
    do {
        sched_yield();
        clock_gettime(parent, &now);
    } while ((now.tv_sec - start.tv_sec) * 1000000000 + now.tv_nsec - start.tv_nsec < 20000000);
    _exit(kill(getppid(), number));
}

static void count_in_a_register(void) {
    unsigned long count = 0;
    be_signalled_in_a_loop(SIGUSR1);
    while (!handled) count++;
    printf("%lu\n", count);
}

static void count_in_memory(void) {
    be_signalled_in_a_loop(SIGUSR1);
    while (!handled) __asm__ volatile("incq %0" : "+m"(in_memory));
    printf("%lu\n", in_memory);
}

static void count_in_a_vector(void) {
    double count = 0;
    be_signalled_in_a_loop(SIGUSR1);
    while (!handled) count += 1;
    printf("%.0f\n", count);
}

static void be_killed(void) {
    be_signalled_in_a_loop(SIGTERM);
    for (;;) in_memory++;
}

// If the handler ran only just before the wait, that would last for ever.
static void test_and_wait(void) {
    for (int round = 0; round < 20; round++) {
        handled = 0;
        be_signalled(SIGUSR1);
        for (in_memory = 0; in_memory < 400000 && !handled;) in_memory++;
        if (!handled) pause();
        wait(0);
    }
    puts("woken");
}

static void block_everything(void) {
    sigset_t all, pending;
    unsigned a, b, c, d;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, 0);
    __cpuid(0, a, b, c, d);
    printf("%.4s\n", (char *)&b);
    fflush(stdout);
    raise(SIGSYS);
    sigpending(&pending);
    printf("pending %d, handled %d\n", sigismember(&pending, SIGSYS), handled);
    sigprocmask(SIG_UNBLOCK, &all, 0);
    printf("handled %d\n", handled);
}

// A shell waits for its children like this.
static void suspend_with_everything_blocked(void) {
    sigset_t all, none;
    sigfillset(&all);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &all, 0);
    raise(SIGUSR1);
    sigsuspend(&none);
    printf("handled %d\n", handled);
}

static void *nothing(void *it) { return it; }

static void read_the_counter(int times) {
    unsigned long sum = 0;
    while (times--) sum += __rdtsc();
    printf("%lu\n", sum);
}

static void call_densely(void) {
    for (int round = 0; round < 50000; round++) in_memory += getppid() > 0;
    printf("%lu\n", in_memory);
}

static void limit_and_allocate(void) {
    if (setrlimit(RLIMIT_AS, &(struct rlimit){1L << 30, 1L << 30})) abort();
    void *volatile half = malloc(1L << 29), *volatile whole = malloc(1L << 30);
    printf("%d %d\n", half != 0, whole != 0);
}

int main(int count, char **words) {
    const char *name = count > 1 ? words[1] : "";
    pthread_t thread;
    sigaction(SIGUSR1, &(struct sigaction){.sa_handler = handle}, 0);
    sigaction(SIGSYS, &(struct sigaction){.sa_handler = handle}, 0);
    if (!strcmp(name, "register")) count_in_a_register();
    if (!strcmp(name, "memory")) count_in_memory();
    if (!strcmp(name, "vector")) count_in_a_vector();
    if (!strcmp(name, "killed")) be_killed();
    if (!strcmp(name, "waits")) test_and_wait();
    if (!strcmp(name, "blocks")) block_everything();
    if (!strcmp(name, "suspends")) suspend_with_everything_blocked();
    if (!strcmp(name, "few")) read_the_counter(10);
    if (!strcmp(name, "many")) read_the_counter(10000);
    if (!strcmp(name, "dense")) call_densely();
    if (!strcmp(name, "limit")) limit_and_allocate();
    if (!strcmp(name, "thread")) pthread_create(&thread, 0, nothing, 0), pthread_join(thread, 0);
    if (!strcmp(name, "timer")) alarm(1000);
    if (!strcmp(name, "ignores")) signal(SIGSYS, SIG_IGN);
    if (!strcmp(name, "shares")) mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (!strcmp(name, "generates")) mmap(0, 4096, PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    read_the_counter(1);
}
