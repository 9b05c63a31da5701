// A signal that a call raises or unblocks for its own thread is handled before the call returns: each line ends in 1.
//
// usage: self_signals [threaded|order-only]

#include "signals.h"
#include <setjmp.h>
#include <sys/socket.h>
#include <ucontext.h>

#define CHECK(number, call)                      \
    do {                                         \
        handled[number] = 0;                     \
        long result = (long)(call);              \
        int count = take_count(number);          \
        (void)result;                            \
        say("%s: %d\n", #call, count);           \
    } while (0)

static pid_t self;
static siginfo_t queued = {.si_signo = SIGUSR1, .si_code = SI_QUEUE};

static void send_by_name(void)
{
    CHECK(SIGUSR1, raise(SIGUSR1));
    CHECK(SIGUSR1, kill(self, SIGUSR1));
    CHECK(SIGUSR1, sigqueue(self, SIGUSR1, (union sigval){0}));
    CHECK(SIGUSR1, pthread_kill(pthread_self(), SIGUSR1));
    CHECK(SIGUSR1, pthread_sigqueue(pthread_self(), SIGUSR1, (union sigval){0}));
    CHECK(SIGUSR1, syscall(SYS_kill, self, SIGUSR1));
    CHECK(SIGUSR1, syscall(SYS_tkill, self, SIGUSR1));
    CHECK(SIGUSR1, syscall(SYS_tgkill, self, self, SIGUSR1));
    CHECK(SIGUSR1, syscall(SYS_rt_sigqueueinfo, self, SIGUSR1, &queued));
    CHECK(SIGUSR1, syscall(SYS_rt_tgsigqueueinfo, self, self, SIGUSR1, &queued));
}

static void fail_to_write(void)
{
    int ends[2], file = fileno(tmpfile());
    struct rlimit before;
    must_be(pipe(ends) == 0 && close(ends[0]) == 0);
    FILE *stream = fdopen(ends[1], "w");
    CHECK(SIGPIPE, write(ends[1], "!", 1));
    CHECK(SIGPIPE, syscall(SYS_write, ends[1], "!", 1));
    CHECK(SIGPIPE, inline_syscall(SYS_write, ends[1], (long)"!", 1, 0));
    CHECK(SIGPIPE, fputs("!", stream) + fflush(stream));
    must_be(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0 && close(ends[0]) == 0);
    CHECK(SIGPIPE, send(ends[1], "!", 1, 0));
    must_be(getrlimit(RLIMIT_FSIZE, &before) == 0);
    must_be(setrlimit(RLIMIT_FSIZE, &(struct rlimit){1L << 34, before.rlim_max}) == 0);
    CHECK(SIGXFSZ, pwrite(file, "!", 1, 1L << 35));
    CHECK(SIGXFSZ, ftruncate(file, 1L << 35));
    must_be(setrlimit(RLIMIT_FSIZE, &before) == 0);
}

static void send_otherwise(void)
{
    int ends[2], pidfd = (int)syscall(SYS_pidfd_open, self, 0);
    CHECK(SIGUSR1, syscall(SYS_pidfd_send_signal, pidfd, SIGUSR1, NULL, 0));
    CHECK(SIGUSR1, inline_syscall(SYS_tkill, self, SIGUSR1, 0, 0));
    must_be(pipe(ends) == 0 && fcntl(ends[0], F_SETOWN, self) == 0 && fcntl(ends[0], F_SETFL, O_ASYNC) == 0);
    CHECK(SIGIO, write(ends[1], "!", 1));
    must_be(fcntl(ends[0], F_SETSIG, SIGRTMIN) == 0);
    CHECK(SIGRTMIN, write(ends[1], "!", 1));
    CHECK(SIGRTMIN, close(ends[1]));
}

// Leaves SIGUSR1 pending, and returns the mask that lets it through.
static sigset_t *make_pending(void)
{
    static sigset_t none;
    change_mask(SIG_BLOCK, SIGUSR1);
    must_be(kill(self, SIGUSR1) == 0 && take_count(SIGUSR1) == 0);
    return &none;
}

static int jump_back(void)
{
    static sigjmp_buf place;
    if (sigsetjmp(place, 1) == 0) {
        make_pending();
        siglongjmp(place, 1);
    }
    return 0;
}

static int switch_back(void)
{
    static ucontext_t place;
    static volatile int is_back;
    getcontext(&place);
    if (!is_back++) {
        make_pending();
        setcontext(&place);
    }
    return 0;
}

static void unblock(void)
{
    CHECK(SIGUSR1, sigprocmask(SIG_SETMASK, make_pending(), NULL));
    CHECK(SIGUSR1, syscall(SYS_rt_sigprocmask, SIG_SETMASK, make_pending(), NULL, 8));
    CHECK(SIGUSR1, inline_syscall(SYS_rt_sigprocmask, SIG_SETMASK, (long)make_pending(), 0, 8));
    CHECK(SIGUSR1, jump_back());
    CHECK(SIGUSR1, switch_back());
}

enum { QUEUED = 40 };
static volatile int in_order;

static void count_in_order(int number, siginfo_t *info, void *context)
{
    (void)context;
    in_order += info->si_value.sival_int == in_order;
    handled[number] = in_order == QUEUED;
}

// Leaves many instances of a real-time signal pending, and returns the mask that lets them through.
static sigset_t *queue_many(void)
{
    static sigset_t none;
    struct sigaction action = {.sa_sigaction = count_in_order, .sa_flags = SA_SIGINFO};
    must_be(sigaction(SIGRTMAX, &action, NULL) == 0);
    change_mask(SIG_BLOCK, SIGRTMAX);
    for (int value = in_order = 0; value < QUEUED; value++)
        must_be(sigqueue(self, SIGRTMAX, (union sigval){.sival_int = value}) == 0);
    return &none;
}

static void unblock_many(void)
{
    CHECK(SIGRTMAX, sigprocmask(SIG_SETMASK, queue_many(), NULL));
    CHECK(SIGRTMAX, syscall(SYS_rt_sigprocmask, SIG_SETMASK, queue_many(), NULL, 8));
}

// SIGUSR1 is in this handler's sa_mask, so the handler's return unblocks it.
static void send_blocked(int number)
{
    (void)number;
    kill(self, SIGUSR1);
}

static void unblock_by_returning(void)
{
    handle(SIGUSR2, send_blocked, 0, SIGUSR1);
    CHECK(SIGUSR1, raise(SIGUSR2));
    CHECK(SIGUSR1, kill(self, SIGUSR2));
    CHECK(SIGUSR1, syscall(SYS_tkill, self, SIGUSR2));
}

int main(int argc, char **argv)
{
    const int numbers[] = {SIGUSR1, SIGPIPE, SIGXFSZ, SIGIO, SIGRTMIN};
    start_thread_if_asked(argc, argv);
    self = getpid();
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
        handle(numbers[i], count_signal, 0, 0);
    send_by_name();
    fail_to_write();
    if (argc > 1 && is(argv[1], "order-only"))
        return 0;
    send_otherwise();
    unblock();
    unblock_many();
    unblock_by_returning();
    return 0;
}
