// Every call that waits for a signal fails with EINTR, and its handler has run by then. The signal is a timer's, or it is
// pending and only the call's own mask lets it through.
//
// usage: signal_waits [threaded]

#include "signals.h"
#include <poll.h>
#include <sys/epoll.h>
#include <sys/select.h>

// What sigpause is for programs that are compiled for X/Open and for BSD.
int __xpg_sigpause(int number);
int bsd_sigpause(int mask) __asm__("sigpause");

static sigset_t none, never_sent;
static struct timespec long_time = {100, 0};
static struct epoll_event event;
static int queue, ends[2];
static volatile unsigned long mask_in_handler;

static void on_alarm(int number)
{
    handled[number] = 1;
    mask_in_handler = current_mask();
}

// The timer repeats: on a busy machine its first signal may come before the call has begun.
static void set_timer(long microseconds)
{
    must_be(setitimer(ITIMER_REAL, &(struct itimerval){{0, 10 * microseconds}, {0, microseconds}}, NULL) == 0);
}

static void report(const char *call, int has_failed, int count)
{
    unsigned long mask = current_mask();
    set_timer(0);
    // Discards a pending signal.
    handle(SIGALRM, SIG_IGN, 0, 0);
    handle(SIGALRM, on_alarm, 0, 0);
    handled[SIGALRM] = 0;
    say("%s: EINTR %d, handled %d, masks %lx then %lx\n", call, has_failed, count, mask_in_handler, mask);
}

#define WAIT(start, call)                                                              \
    do {                                                                               \
        start;                                                                         \
        long result = (call);                                                          \
        int count = handled[SIGALRM];                                                  \
        report(#call, result == -EINTR || (result == -1 && errno == EINTR), count);    \
    } while (0)

#define TIMED(call) WAIT(set_timer(2000), call)
#define MASKED(call)                          \
    do {                                      \
        TIMED(call);                          \
        WAIT(kill(getpid(), SIGALRM), call);  \
    } while (0)

static void with_own_mask(void)
{
    char byte;
    FILE *stream = fdopen(ends[0], "r");
    struct timespec left;
    TIMED(pause());
    TIMED(syscall(SYS_pause));
    TIMED(inline_syscall(SYS_pause, 0, 0, 0, 0));
    TIMED(sigwaitinfo(&never_sent, NULL));
    TIMED(sigtimedwait(&never_sent, NULL, &long_time));
    TIMED(syscall(SYS_rt_sigtimedwait, &never_sent, NULL, NULL, 8));
    TIMED(nanosleep(&long_time, &left));
    TIMED(syscall(SYS_nanosleep, &long_time, &left));
    TIMED(syscall(SYS_poll, NULL, 0, -1));
    TIMED(syscall(SYS_select, 0, NULL, NULL, NULL, NULL));
    TIMED(syscall(SYS_read, ends[0], &byte, 1));
    TIMED(fgetc(stream));
}

static void with_temporary_mask(void)
{
    long mask_and_size[] = {(long)&none, 8};
    MASKED(sigsuspend(&none));
    MASKED(__xpg_sigpause(SIGALRM));
    MASKED(bsd_sigpause(0));
    MASKED(ppoll(NULL, 0, NULL, &none));
    MASKED(pselect(0, NULL, NULL, NULL, NULL, &none));
    MASKED(epoll_pwait(queue, &event, 1, -1, &none));
#if __GLIBC_PREREQ(2, 35)
    MASKED(epoll_pwait2(queue, &event, 1, NULL, &none));
#endif
    MASKED(syscall(SYS_rt_sigsuspend, &none, 8));
    MASKED(inline_syscall(SYS_rt_sigsuspend, (long)&none, 8, 0, 0));
    MASKED(syscall(SYS_ppoll, NULL, 0, NULL, &none, 8));
    MASKED(syscall(SYS_pselect6, 0, NULL, NULL, NULL, NULL, mask_and_size));
    MASKED(syscall(SYS_epoll_pwait, queue, &event, 1, -1, &none, 8));
    MASKED(syscall(SYS_epoll_pwait2, queue, &event, 1, NULL, &none, 8));
}

int main(int argc, char **argv)
{
    sigset_t all;
    start_thread_if_asked(argc, argv);
    never_sent = only(SIGUSR2);
    must_be((queue = epoll_create1(0)) >= 0 && pipe(ends) == 0 && sigfillset(&all) == 0);
    handle(SIGALRM, on_alarm, 0, 0);
    with_own_mask();
    must_be(sigprocmask(SIG_BLOCK, &all, NULL) == 0);
    with_temporary_mask();
    return 0;
}
