// Crashes that a replay must repeat, and ways to make it crash differently.
//
// The environment variable STEER stands for a data race that goes the other way in every replay: the tests record with
// --redact-env, so a replay finds letters x in its place.
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

static int is_steered;
static volatile int zero;
static const char *signal_name;

static __attribute__((noinline)) void crash_here(void)
{
    if (!strcmp(signal_name, "abort"))
        abort(); // FIRST ABORT
    if (!strcmp(signal_name, "divide"))
        zero = 7 / zero;
    if (!strcmp(signal_name, "trap"))
        __builtin_trap();
    *(volatile int *)8 = 1; // FIRST FAULT
}

static __attribute__((noinline)) void crash_elsewhere(void)
{
    if (!strcmp(signal_name, "abort"))
        abort(); // SECOND ABORT
    *(volatile int *)16 = 2; // SECOND FAULT
}

static void *crash_unless_steered(void *unused)
{
    if (!is_steered)
        crash_here();
    return unused;
}

static void *crash_if_steered(void *unused)
{
    if (is_steered)
        crash_here();
    for (;;)
        pause();
    return unused;
}

static void run(void *(*routine)(void *))
{
    pthread_t thread;
    pthread_create(&thread, NULL, routine, NULL);
    pthread_join(thread, NULL);
}

static void in_child(void)
{
    int status;
    if (fork() == 0) {
        run(crash_unless_steered);
        _exit(0);
    }
    wait(&status);
    printf("signal %d\n", WTERMSIG(status));
}

static void *crash_after_a_while(void *unused)
{
    usleep(200000);
    crash_here();
    return unused;
}

// A replay does not sleep, so the crash is due long before the main thread prints.
static void print_while_another_thread_crashes(void)
{
    pthread_t thread;
    pthread_create(&thread, NULL, crash_after_a_while, NULL);
    for (int line = 0; line < 3; line++) {
        for (volatile int count = 0; count < 1000000; count++)
            continue;
        dprintf(1, "line %d\n", line);
    }
    for (;;)
        pause();
}

static int overflow(int depth)
{
    volatile char frame[1024];
    frame[0] = (char)depth;
    return zero ? 0 : overflow(depth + 1) + frame[0];
}

// Prints the signals that do not look as if they had their default action.
static void print_dispositions(void)
{
    struct sigaction action = {.sa_handler = SIG_DFL, .sa_flags = SA_RESTART};
    sigaction(SIGFPE, &action, NULL);
    for (int number = 1; number < NSIG; number++)
        if (sigaction(number, NULL, &action) == 0 && (action.sa_handler != SIG_DFL || action.sa_flags))
            printf("%d: default %d, flags %x\n", number, action.sa_handler == SIG_DFL, action.sa_flags);
}

// CASE [segv|abort|divide|trap]
int main(int count, char **arguments)
{
    const char *name = arguments[1], *steer = getenv("STEER");
    is_steered = steer && steer[0] == 'x';
    signal_name = count > 2 ? arguments[2] : "segv";
    if (!strcmp(name, "thread"))
        run(crash_unless_steered);
    if (!strcmp(name, "spin") && !is_steered)
        crash_here();
    while (!strcmp(name, "spin") && !zero)
        continue;
    if (!strcmp(name, "place"))
        is_steered ? crash_elsewhere() : crash_here();
    if (!strcmp(name, "other_thread")) {
        pthread_t thread;
        pthread_create(&thread, NULL, crash_if_steered, NULL);
        run(crash_unless_steered);
    }
    if (!strcmp(name, "early"))
        for (int round = 0;; round++) {
            if (round == (is_steered ? 2 : 5))
                crash_here();
            getppid();
        }
    if (!strcmp(name, "late")) {
        static char input[1 << 20];
        for (int round = 0; round < 4; round++)
            zero = getrandom(input, sizeof input, 0) < 0;
        crash_here();
    }
    if (!strcmp(name, "child"))
        in_child();
    if (!strcmp(name, "output"))
        print_while_another_thread_crashes();
    if (!strcmp(name, "overflow"))
        return overflow(0);
    if (!strcmp(name, "lock"))
        pthread_mutex_lock((pthread_mutex_t *)(size_t)(8 + zero));
    if (!strcmp(name, "core")) {
        struct rlimit limit;
        getrlimit(RLIMIT_CORE, &limit);
        limit.rlim_cur = limit.rlim_max;
        setrlimit(RLIMIT_CORE, &limit);
        crash_here();
    }
    if (!strcmp(name, "wait")) {
        dprintf(1, "%d\n", getpid());
        pause();
    }
    if (!strcmp(name, "dispositions"))
        print_dispositions();
    return 0;
}
