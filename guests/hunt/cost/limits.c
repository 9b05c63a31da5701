// Programs that are slow only in a recording, or only after their first run. The argument names one.
#define _GNU_SOURCE
#include <assert.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/select.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static const long MS = 1000000;

static long now(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec * 1000 * MS + time.tv_nsec;
}

static struct timespec soon(clockid_t clock) {
    long end = now(clock) + MS;
    return (struct timespec){end / (1000 * MS), end % (1000 * MS)};
}

static int is_recorded(void) {
    char line[4096];
    for (FILE *maps = fopen("/proc/self/maps", "r"); fgets(line, sizeof line, maps);)
        if (strstr(line, "/preload-")) return 1;
    return 0;
}

static int is_first_run(void) { return open("has-run", O_CREAT | O_EXCL, 0600) >= 0; }

// Stands for a cost of relive that is the same on each machine. getrusage has the real CPU time.
static void use_half_a_second(void) {
    struct rusage usage;
    do {
        for (volatile int i = 0; i < 100000; i++) {}
        getrusage(RUSAGE_SELF, &usage);
    } while (usage.ru_utime.tv_sec == 0 && usage.ru_utime.tv_usec < 500000);
}

#define TAKES_A_MILLISECOND(...) { \
    long start = now(CLOCK_MONOTONIC); \
    struct timespec monotonic = soon(CLOCK_MONOTONIC), realtime = soon(CLOCK_REALTIME); \
    (void)monotonic, (void)realtime; \
    __VA_ARGS__; \
    assert(now(CLOCK_MONOTONIC) - start >= MS * 9 / 10); \
}

// Each kind of wait must agree with the clocks, however slowly those run.
static void *wait_in_each_way(void *unused) {
    sem_t never;
    sem_init(&never, 0, 0);
    struct timeval left = {0, 1000};
    int timer = timerfd_create(CLOCK_REALTIME, 0);
    long expirations;
    sigset_t alarms;
    pthread_sigmask(SIG_BLOCK, 0, &alarms);
    TAKES_A_MILLISECOND(sem_timedwait(&never, &realtime));
    TAKES_A_MILLISECOND(usleep(1000));
    TAKES_A_MILLISECOND(poll(0, 0, 1));
    TAKES_A_MILLISECOND(select(0, 0, 0, 0, &left); assert(left.tv_usec == 0));
    TAKES_A_MILLISECOND(clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &monotonic, 0));
    TAKES_A_MILLISECOND(timerfd_settime(timer, TFD_TIMER_ABSTIME, &(struct itimerspec){.it_value = realtime}, 0);
                        assert(read(timer, &expirations, 8) == 8));
    TAKES_A_MILLISECOND(setitimer(ITIMER_REAL, &(struct itimerval){.it_value = {0, 1000}}, 0); sigwaitinfo(&alarms, 0));
    return unused;
}

static long real_uptime(void) {
    double seconds;
    FILE *file = fopen("/proc/uptime", "r");
    assert(fscanf(file, "%lf", &seconds) == 1 && !fclose(file));
    return seconds * 1000 * MS;
}

static int exceeds_its_limit(void) {
    long start = now(CLOCK_MONOTONIC), real_start = real_uptime();
    use_half_a_second();
    // The limit is a share of the real time, so that the same slower clocks suffice under any load.
    return now(CLOCK_MONOTONIC) - start > (real_uptime() - real_start) / 2;
}

static int is_late(void) {
    if (is_recorded() && exceeds_its_limit()) return 1;
    sigset_t alarms;
    sigemptyset(&alarms);
    sigaddset(&alarms, SIGALRM);
    pthread_sigmask(SIG_SETMASK, &alarms, 0);
    pthread_t thread;
    pthread_create(&thread, 0, wait_in_each_way, 0);
    return pthread_join(thread, 0);
}

static void spin_for(long nanoseconds) {
    for (long start = now(CLOCK_MONOTONIC); now(CLOCK_MONOTONIC) - start < nanoseconds;)
        for (volatile int i = 0; i < 100000; i++) {}
}

int main(int argc, char **argv) {
    const char *name = argv[argc - 1];
    if (!strcmp(name, "late")) return is_late();
    if (!strcmp(name, "late-once")) return is_first_run() && is_late();
    if (!strcmp(name, "late-and-wrong")) return is_late() || is_recorded();
    if (!strcmp(name, "slow-recording")) spin_for(is_recorded() ? 3600000 * MS : 0);
    if (!strcmp(name, "slow-later")) is_first_run() ? (void)sleep(1) : spin_for(4500 * MS);
    if (!strcmp(name, "livelock-later") && !is_first_run())
        for (;;) {}
    return 0;
}
