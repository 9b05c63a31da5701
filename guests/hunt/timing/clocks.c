// Each wait and each timer must agree with its clock, however a hunt shifts and slows that. With the argument "threads" the
// process is under the scheduler. With "late" a recording passes only with slower clocks.
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <mqueue.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

static const long MS = 1000000, SECOND = 1000000000, HOUR_S = 3600, DAY_S = 86400;
enum { SYS_WAIT_FOR_MANY = 449, SYS_WAIT_FOR_ONE = 455, FOUR_BYTES = 2 };
static sigset_t alarms;
static sem_t locked, finished;
static pthread_mutex_t inheriting;

static long now(clockid_t clock) {
    struct timespec time;
    assert(!clock_gettime(clock, &time));
    return time.tv_sec * SECOND + time.tv_nsec;
}

// A wait that ends too late hangs, because the wall clock is hours ahead.
#define ENDS_IN_TIME(clock, ...) { \
    long due = now(clock) + 2 * MS; \
    struct timespec end = {due / SECOND, due % SECOND}, length = {0, 2 * MS}; \
    (void)end, (void)length; \
    __VA_ARGS__; \
    assert(now(clock) >= due); \
}
#define TIMES_OUT(clock, call) ENDS_IN_TIME(clock, assert((call) == -1 && errno == ETIMEDOUT))

static void wait_on_futexes(void) {
    sem_t *shared = mmap(0, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0), own;
    sem_init(shared, 1, 0);
    sem_init(&own, 0, 0);
    TIMES_OUT(CLOCK_REALTIME, sem_timedwait(&own, &end));
    TIMES_OUT(CLOCK_REALTIME, sem_timedwait(shared, &end));
    TIMES_OUT(CLOCK_MONOTONIC, sem_clockwait(&own, CLOCK_MONOTONIC, &end));
    TIMES_OUT(CLOCK_MONOTONIC, sem_clockwait(shared, CLOCK_MONOTONIC, &end));
    pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    pthread_cond_t never = PTHREAD_COND_INITIALIZER;
    pthread_mutex_lock(&mutex);
    ENDS_IN_TIME(CLOCK_REALTIME, while (pthread_cond_timedwait(&never, &mutex, &end) != ETIMEDOUT) {});
    unsigned word = 0;
    ENDS_IN_TIME(CLOCK_MONOTONIC, while (!syscall(SYS_futex, &word, FUTEX_WAIT_PRIVATE, 0, &length)) {});
    // Older kernels lack these two calls, and newer ones reject the null pointers.
    unsigned long waiter[] = {0, (unsigned long)&word, FOUR_BYTES};
    if (syscall(SYS_WAIT_FOR_MANY, 0, 0, 0, 0, 0) && errno != ENOSYS)
        TIMES_OUT(CLOCK_REALTIME, syscall(SYS_WAIT_FOR_MANY, waiter, 1, 0, &end, CLOCK_REALTIME));
    if (syscall(SYS_WAIT_FOR_ONE, 0, 0, 0, 0, 0, 0) && errno != ENOSYS)
        TIMES_OUT(CLOCK_REALTIME, syscall(SYS_WAIT_FOR_ONE, &word, 0L, 1L, FOUR_BYTES, &end, CLOCK_REALTIME));
}

static void wait_on_a_queue(void) {
    char name[32], byte = 0;
    snprintf(name, sizeof name, "/clocks-%d", getpid());
    mqd_t queue = mq_open(name, O_CREAT | O_RDWR, 0600, &(struct mq_attr){.mq_maxmsg = 1, .mq_msgsize = 1});
    assert(queue >= 0 && !mq_unlink(name));
    TIMES_OUT(CLOCK_REALTIME, mq_timedreceive(queue, &byte, 1, 0, &end));
    assert(!mq_send(queue, &byte, 1, 0));
    TIMES_OUT(CLOCK_REALTIME, mq_timedsend(queue, &byte, 1, 0, &end));
}

// The kernel counts this limit in its ticks, so it is far longer than the time that must pass.
static void wait_on_a_socket(void) {
    int pair[2];
    char byte;
    assert(!socketpair(AF_UNIX, SOCK_STREAM, 0, pair));
    assert(!setsockopt(pair[0], SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){0, 40000}, sizeof(struct timeval)));
    long start = now(CLOCK_MONOTONIC);
    assert(read(pair[0], &byte, 1) == -1 && now(CLOCK_MONOTONIC) - start >= 25 * MS);
}

static timer_t timer_of(clockid_t clock) {
    timer_t timer;
    assert(!timer_create(clock, 0, &timer));
    return timer;
}

static void spin_until_signal(void) {
    while (sigtimedwait(&alarms, 0, &(struct timespec){0}) != SIGALRM)
        for (volatile int i = 0; i < 100000; i++) {}
}

static void wait_for_timers(void) {
    clockid_t clocks[] = {CLOCK_REALTIME, CLOCK_MONOTONIC, CLOCK_BOOTTIME, CLOCK_TAI}, of_thread;
    long count;
    for (int i = 0; i < 4; i++) {
        ENDS_IN_TIME(clocks[i], assert(!clock_nanosleep(clocks[i], TIMER_ABSTIME, &end, 0)));
        ENDS_IN_TIME(clocks[i], timer_settime(timer_of(clocks[i]), TIMER_ABSTIME, &(struct itimerspec){{0}, end}, 0);
                     assert(sigwaitinfo(&alarms, 0) == SIGALRM));
        if (clocks[i] == CLOCK_TAI) continue;
        int fd = dup(timerfd_create(clocks[i], 0));
        ENDS_IN_TIME(clocks[i], timerfd_settime(fd, TFD_TIMER_ABSTIME, &(struct itimerspec){{0}, end}, 0);
                     assert(read(fd, &count, 8) == 8));
        // A deadline that has long passed fires the timer.
        timerfd_settime(fd, TFD_TIMER_ABSTIME, &(struct itimerspec){{0}, {0, 1}}, 0);
        assert(read(fd, &count, 8) == 8);
    }
    pthread_getcpuclockid(pthread_self(), &of_thread);
    clockid_t cpu[] = {CLOCK_PROCESS_CPUTIME_ID, CLOCK_THREAD_CPUTIME_ID, of_thread};
    for (int i = 0; i < 3; i++)
        ENDS_IN_TIME(cpu[i], timer_settime(timer_of(cpu[i]), TIMER_ABSTIME, &(struct itimerspec){{0}, end}, 0);
                     spin_until_signal());
    ENDS_IN_TIME(CLOCK_MONOTONIC, assert(sigtimedwait(&alarms, 0, &length) == -1 && errno == EAGAIN));
}

#define HAS_AN_HOUR(timer, call) \
    assert(!(call) && timer.it_interval.tv_sec == HOUR_S && timer.it_value.tv_sec > HOUR_S / 2 && timer.it_value.tv_sec <= HOUR_S)

static void read_timers(void) {
    struct itimerspec hourly = {{HOUR_S}, {HOUR_S}}, off = {0}, left;
    int fd = timerfd_create(CLOCK_MONOTONIC, 0);
    timerfd_settime(fd, 0, &hourly, 0);
    HAS_AN_HOUR(left, timerfd_gettime(fd, &left));
    HAS_AN_HOUR(left, timerfd_settime(fd, 0, &off, &left));
    timer_t timer = timer_of(CLOCK_REALTIME);
    timer_settime(timer, 0, &hourly, 0);
    HAS_AN_HOUR(left, timer_gettime(timer, &left));
    HAS_AN_HOUR(left, timer_settime(timer, TIMER_ABSTIME, &off, &left));
    struct itimerval old;
    setitimer(ITIMER_REAL, &(struct itimerval){{HOUR_S}, {HOUR_S}}, 0);
    HAS_AN_HOUR(old, getitimer(ITIMER_REAL, &old));
    HAS_AN_HOUR(old, setitimer(ITIMER_REAL, &(struct itimerval){0}, &old));
}

static void *hold(void *unused) {
    pthread_mutex_lock(&inheriting);
    sem_post(&locked);
    sem_wait(&finished);
    return unused;
}

static void wait_for_a_thread(void) {
    pthread_mutexattr_t attributes;
    pthread_mutexattr_init(&attributes);
    pthread_mutexattr_setprotocol(&attributes, PTHREAD_PRIO_INHERIT);
    pthread_mutex_init(&inheriting, &attributes);
    sem_init(&locked, 0, 0);
    sem_init(&finished, 0, 0);
    pthread_t thread;
    pthread_create(&thread, 0, hold, 0);
    sem_wait(&locked);
    ENDS_IN_TIME(CLOCK_REALTIME, assert(pthread_mutex_timedlock(&inheriting, &end) == ETIMEDOUT));
    ENDS_IN_TIME(CLOCK_REALTIME, assert(pthread_timedjoin_np(thread, 0, &end) == ETIMEDOUT));
}

static int is_recorded(void) {
    char line[4096];
    for (FILE *maps = fopen("/proc/self/maps", "r"); fgets(line, sizeof line, maps);)
        if (strstr(line, "/preload-")) return 1;
    return 0;
}

static long real_uptime(void) {
    double seconds;
    FILE *file = fopen("/proc/uptime", "r");
    assert(fscanf(file, "%lf", &seconds) == 1 && !fclose(file));
    return seconds * 1000 * MS;
}

// Stands for a cost of relive that is the same on each machine. getrusage has the real CPU time.
static int is_late(void) {
    long start = now(CLOCK_MONOTONIC), real_start = real_uptime();
    for (struct rusage usage = {0}; usage.ru_utime.tv_sec == 0 && usage.ru_utime.tv_usec < 500000;) {
        for (volatile int i = 0; i < 100000; i++) {}
        getrusage(RUSAGE_SELF, &usage);
    }
    // The limit is a share of the real time, so that the same slower clocks suffice under any load.
    return now(CLOCK_MONOTONIC) - start > (real_uptime() - real_start) / 2;
}

int main(int count, char **words) {
    sigemptyset(&alarms);
    sigaddset(&alarms, SIGALRM);
    sigprocmask(SIG_BLOCK, &alarms, 0);
    // This shows the test that a run had a shifted clock.
    if ((now(CLOCK_REALTIME) / SECOND + 60) % DAY_S < 120) close(creat("midnight", 0600));
    for (int i = 1; i < count; i++) {
        if (!strcmp(words[i], "late") && is_recorded() && is_late()) return 1;
        if (!strcmp(words[i], "threads")) wait_for_a_thread();
    }
    wait_on_futexes();
    wait_on_a_queue();
    wait_on_a_socket();
    wait_for_timers();
    read_timers();
}
