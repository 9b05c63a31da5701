// Makes one kind of call after another, as a tracer orders. The tracer single-steps each call and sends signals between
// two instructions (crates/dev/testing/src/stepping.rs). A replay checks where each handler ran.
//
// usage: stepped RELEASES
//
// For each call, standard input has the index of a kind, two bytes that let the call begin, and three of which the first
// is the number of signals that were sent. In a contended call the other thread gives way when it reads a byte from the
// FIFO RELEASES.
#include "signals.h"
#include <poll.h>
#include <semaphore.h>
#include <sys/mman.h>

enum phase { IDLE, CALLING, SETTLING };

static volatile long phase, progress;
// For each signal, the progress at which its handlers ran in this call, one decimal digit each.
static volatile long places[NSIG];
static volatile uint64_t values[NSIG];
static volatile int last_value;

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER, settling = PTHREAD_MUTEX_INITIALIZER;
static pthread_mutex_t recursive = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP;
static pthread_rwlock_t rwlock = PTHREAD_RWLOCK_INITIALIZER;
static pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
static pthread_spinlock_t spin_lock;
static pthread_barrier_t alone, pair;
static sem_t semaphore, of_handlers, asked, ready, done;
static char differences[2000];
static int ends[2], own_file, is_signalled;

// A handler can tell between which two calls it runs.
#define CHECK(condition)    \
    do {                    \
        must_be(condition); \
        progress++;         \
    } while (0)
#define CALL(call) CHECK((call) == 0)

static void on_signal(int number, siginfo_t *info, void *context)
{
    int saved = errno;
    (void)context;
    if (number == SIGRTMIN) {
        must_be(info->si_value.sival_int > last_value);
        last_value = info->si_value.sival_int;
    }
    places[number] = places[number] * 10 + progress % 9 + 1;
    values[number] = fold(values[number], info->si_value.sival_int);
    handled[number]++;
    must(sem_post(&of_handlers));
    errno = saved;
}

static void take(sem_t *from)
{
    while (sem_wait(from) != 0)
        must_be(errno == EINTR);
}

static void use_mutex(void)
{
    CALL(pthread_mutex_lock(&mutex));
    CALL(pthread_mutex_unlock(&mutex));
}

static void use_trylock(void)
{
    CALL(pthread_mutex_trylock(&mutex));
    CHECK(pthread_mutex_trylock(&mutex) == EBUSY);
    CALL(pthread_mutex_unlock(&mutex));
}

static void use_recursive(void)
{
    CALL(pthread_mutex_lock(&recursive));
    CALL(pthread_mutex_lock(&recursive));
    CALL(pthread_mutex_unlock(&recursive));
    CALL(pthread_mutex_unlock(&recursive));
}

static void use_rwlock(void)
{
    CALL(pthread_rwlock_rdlock(&rwlock));
    CALL(pthread_rwlock_unlock(&rwlock));
    CALL(pthread_rwlock_wrlock(&rwlock));
    CALL(pthread_rwlock_unlock(&rwlock));
}

static void use_spin_lock(void)
{
    CALL(pthread_spin_lock(&spin_lock));
    CALL(pthread_spin_unlock(&spin_lock));
}

static void use_semaphore(void)
{
    CALL(sem_post(&semaphore));
    take(&semaphore);
    CHECK(sem_trywait(&semaphore) != 0);
}

static void use_condition(void)
{
    CALL(pthread_cond_signal(&condition));
    CALL(pthread_cond_broadcast(&condition));
}

static void use_timed_wait(void)
{
    CALL(pthread_mutex_lock(&mutex));
    CHECK(pthread_cond_timedwait(&condition, &mutex, &(struct timespec){1, 0}) == ETIMEDOUT);
    CALL(pthread_mutex_unlock(&mutex));
}

static void use_barrier(void)
{
    CHECK(pthread_barrier_wait(&alone) == PTHREAD_BARRIER_SERIAL_THREAD);
}

static void advance(void)
{
    progress++;
}

static void use_once(void)
{
    static pthread_once_t onces[1 << 16];
    static int used;
    CALL(pthread_once(&onces[used++ % (1 << 16)], advance));
}

static void use_thread(void)
{
    pthread_t thread;
    CALL(pthread_create(&thread, NULL, do_nothing, NULL));
    CALL(pthread_join(thread, NULL));
}

static void use_heap(void)
{
    void *volatile small = malloc(24);
    void *volatile large = malloc(5000);
    CHECK(small != NULL && large != NULL);
    free(small);
    free(large);
}

static void use_mapping(void)
{
    void *page = mmap(NULL, 4096, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CHECK(page != MAP_FAILED);
    CALL(munmap(page, 4096));
}

static void use_clock(void)
{
    struct timespec now;
    CALL(clock_gettime(CLOCK_MONOTONIC, &now));
}

static void use_system_call(void)
{
    CALL(access("/", F_OK));
}

static void fill_pipe(void)
{
    while (write(ends[1], "!", 1) != 1)
        must_be(errno == EINTR);
}

static void drain_pipe(void)
{
    char byte = 0;
    while (read(ends[0], &byte, 1) != 1)
        must_be(errno == EINTR);
    CHECK(byte == '!');
}

static void use_pipe(void)
{
    fill_pipe();
    CHECK(poll(&(struct pollfd){.fd = ends[0], .events = POLLIN}, 1, -1) == 1 || errno == EINTR);
    drain_pipe();
}

static void use_sleep(void)
{
    CHECK(nanosleep(&(struct timespec){0, 1000}, NULL) == 0 || errno == EINTR);
}

static void use_mask(void)
{
    sigset_t all, before;
    sigfillset(&all);
    CALL(pthread_sigmask(SIG_BLOCK, &all, &before));
    CALL(pthread_sigmask(SIG_SETMASK, &before, NULL));
}

static void use_raise(void)
{
    CALL(raise(SIGURG));
    CHECK(take_count(SIGURG) == 1);
}

static void use_kill(void)
{
    CALL(pthread_kill(pthread_self(), 0));
    CALL(kill(getpid(), 0));
}

static void use_stream(void)
{
    CALL(fflush(stderr));
}

#ifdef ATOMICS
static struct {
    _Alignas(64) _Atomic long value;
} biased, shared, unbiased[251];

static void use_biased_line(void)
{
    long before = biased.value;
    progress++;
    CHECK(biased.value++ == before);
}

static void use_locked_line(void)
{
    static unsigned used;
    CHECK(unbiased[used++ % 251].value++ > 0);
}

static void use_shared_line(void)
{
    CHECK(shared.value == 0);
}

static void *read_shared(void *unused)
{
    return (char *)unused + shared.value;
}

__attribute__((constructor)) static void prepare_lines(void)
{
    pthread_t reader;
    for (int round = 0; round < 10000; round++)
        biased.value++;
    for (int round = 0; round < 251; round++)
        unbiased[round].value++;
    for (int round = 0; round < 20; round++)
        must(pthread_create(&reader, NULL, read_shared, NULL) || pthread_join(reader, NULL));
}
#endif

static void nothing(void)
{
}

static void lock(void)
{
    must(pthread_mutex_lock(&mutex));
}

static void unlock(void)
{
    must(pthread_mutex_unlock(&mutex));
}

static void lock_for_writing(void)
{
    must(pthread_rwlock_wrlock(&rwlock));
}

static void unlock_for_writing(void)
{
    must(pthread_rwlock_unlock(&rwlock));
}

static void post(void)
{
    must(sem_post(&semaphore));
}

static void await_post(void)
{
    take(&semaphore);
}

static void signal_condition(void)
{
    lock();
    is_signalled = 1;
    must(pthread_cond_signal(&condition));
    unlock();
}

static void await_condition(void)
{
    CALL(pthread_mutex_lock(&mutex));
    while (!is_signalled)
        CALL(pthread_cond_wait(&condition, &mutex));
    is_signalled = 0;
    CALL(pthread_mutex_unlock(&mutex));
}

static void meet(void)
{
    must_be(pthread_barrier_wait(&pair) <= 0);
}

// For a contended call, the other thread runs `hold` before the call and `release` when the tracer says so.
static const struct kind {
    const char *name;
    void (*call)(void), (*hold)(void), (*release)(void);
} kinds[] = {
#define PLAIN(name) {#name, use_##name, NULL, NULL}
#ifdef ATOMICS
    PLAIN(biased_line), PLAIN(locked_line), PLAIN(shared_line),
#endif
    PLAIN(mutex), PLAIN(trylock), PLAIN(recursive), PLAIN(rwlock), PLAIN(spin_lock), PLAIN(semaphore), PLAIN(condition),
    PLAIN(timed_wait), PLAIN(barrier), PLAIN(once), PLAIN(thread), PLAIN(heap), PLAIN(mapping), PLAIN(clock),
    PLAIN(system_call), PLAIN(pipe), PLAIN(sleep), PLAIN(mask), PLAIN(raise), PLAIN(kill), PLAIN(stream),
    {"contended_mutex", use_mutex, lock, unlock},
    {"contended_rwlock", use_rwlock, lock_for_writing, unlock_for_writing},
    {"contended_semaphore", await_post, nothing, post},
    {"contended_condition", await_condition, nothing, signal_condition},
    {"contended_barrier", meet, nothing, meet},
    {"contended_pipe", drain_pipe, nothing, fill_pipe},
}, *contended;

static void *contend(void *path)
{
    int releases = open(path, O_RDONLY);
    for (take(&asked); contended != NULL; take(&asked)) {
        char byte;
        contended->hold();
        must(sem_post(&ready));
        must_be(read(releases, &byte, 1) == 1);
        contended->release();
        must(sem_post(&done));
    }
    return NULL;
}

// relive runs deferred handlers here at the latest.
static void settle(void)
{
    must(pthread_mutex_lock(&settling));
    must(pthread_mutex_unlock(&settling));
}

// In a replay, lseek returns the recorded offset. A replay that differs diverges at the last line of output, where gdb
// shows `differences`.
static void compare_with_recording(const struct kind *kind)
{
    static int calls;
    long now = places[SIGUSR1] * 10000 + places[SIGUSR2] * 100 + places[SIGRTMIN];
    long recorded = lseek(own_file, now, SEEK_SET);
    calls++;
    size_t used = strlen(differences);
    if (recorded != now)
        snprintf(differences + used, sizeof differences - used, " %s, call %d: %06ld, not %06ld;", kind->name, calls, now,
                 recorded);
    places[SIGUSR1] = places[SIGUSR2] = places[SIGRTMIN] = progress = 0;
}

static void call_once_more(const struct kind *kind)
{
    unsigned char order[3];
    if (kind->hold != NULL) {
        contended = kind;
        must(sem_post(&asked));
        take(&ready);
    }
    // The tracer steps from here, so this call should be a short one.
    must_be(inline_syscall(SYS_read, 0, (long)order, 2, 0) == 2);
    phase = CALLING;
    kind->call();
    phase = SETTLING;
    settle();
    phase = IDLE;
    settle();
    int count = take_count(SIGUSR1) + take_count(SIGUSR2) + take_count(SIGRTMIN);
    must_be(read(0, order, 3) == 3 && count == order[0]);
    must_be(current_mask() == 0);
    compare_with_recording(kind);
    if (kind->hold != NULL)
        take(&done);
}

static void prepare(void)
{
    struct sigaction action = {.sa_sigaction = on_signal, .sa_flags = SA_SIGINFO};
    must(sigaction(SIGUSR1, &action, NULL) || sigaction(SIGUSR2, &action, NULL));
    action.sa_flags |= SA_RESTART;
    must(sigaction(SIGRTMIN, &action, NULL));
    handle(SIGURG, count_signal, 0, 0);
    must(pthread_spin_init(&spin_lock, 0) || pipe(ends));
    must(pthread_barrier_init(&alone, NULL, 1) || pthread_barrier_init(&pair, NULL, 2));
    sem_t *all[] = {&semaphore, &of_handlers, &asked, &ready, &done};
    for (size_t at = 0; at < sizeof all / sizeof *all; at++)
        must(sem_init(all[at], 0, 0));
}

int main(int argc, char **argv)
{
    pthread_t other;
    unsigned char index;
    must_be(argc == 2);
    prepare();
    own_file = open(argv[0], O_RDONLY);
    must(pthread_create(&other, NULL, contend, argv[1]));
    say("tracee %d %ld", getpid(), (long)&phase);
    for (size_t at = 0; at < sizeof kinds / sizeof *kinds; at++)
        say(" %s", kinds[at].name);
    say("\n");
    while (read(0, &index, 1) == 1)
        call_once_more(&kinds[index]);
    contended = NULL;
    must(sem_post(&asked) || pthread_join(other, NULL));
    say("values %016lx%s\n", fold(fold(values[SIGUSR1], values[SIGUSR2]), values[SIGRTMIN]), differences);
    return 0;
}
