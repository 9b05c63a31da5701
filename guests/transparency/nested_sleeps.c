// A handler interrupts a sleep and sleeps itself, until another handler interrupts that sleep and completes one.
//
// usage: nested_sleeps nanosleep|raw|sleep|poll

#include "signals.h"
#include <poll.h>

static const char *way;
static timer_t timers[2];
static volatile sig_atomic_t depth;

static int sleep_for(long milliseconds)
{
    struct timespec time = {milliseconds / 1000, milliseconds % 1000 * 1000000}, left;
    if (is(way, "raw"))
        return (int)syscall(SYS_nanosleep, &time, &left);
    if (is(way, "sleep"))
        return time.tv_sec > 0 ? -(sleep((unsigned)time.tv_sec) > 0) : usleep((unsigned)milliseconds * 1000);
    return is(way, "poll") ? poll(NULL, 0, (int)milliseconds) : nanosleep(&time, &left);
}

// The timer repeats: on a busy machine its first signal may come before the sleep has begun.
static int sleep_until_interrupted(int level)
{
    must_be(timer_settime(timers[level], 0, &(struct itimerspec){{0, 50000000}, {0, 3000000}}, NULL) == 0);
    int result = sleep_for(100000);
    must_be(timer_settime(timers[level], 0, &(struct itimerspec){{0, 0}, {0, 0}}, NULL) == 0);
    return result;
}

static void inner(int number)
{
    if (handled[number]++ == 0)
        say("inner sleep: %d\n", sleep_for(1));
    else
        sleep_for(1);
}

static void complete_sleep(int number)
{
    if (handled[number]++ == 0)
        depth = sleep_for(1) + 2;
}

static void outer(int number)
{
    if (handled[number]++ == 0)
        say("outer sleep: %d\n", sleep_until_interrupted(1));
}

int main(int argc, char **argv)
{
    must_be(argc == 2);
    way = argv[1];
    for (int level = 0; level < 2; level++) {
        struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = level == 0 ? SIGUSR1 : SIGUSR2};
        must_be(timer_create(CLOCK_MONOTONIC, &event, &timers[level]) == 0);
    }
    handle(SIGUSR1, outer, 0, 0);
    for (int round = 0; round < 2; round++) {
        // The second handler makes no call but its sleep.
        handle(SIGUSR2, round == 0 ? inner : complete_sleep, 0, 0);
        handled[SIGUSR1] = handled[SIGUSR2] = 0;
        int result = sleep_until_interrupted(0);
        say("first sleep: %d, depth %d\n", result, depth);
    }
    int complete = sleep_for(1), invalid = nanosleep(&(struct timespec){0, -1}, NULL);
    say("complete %d, invalid %d\n", complete, invalid);
    return 0;
}
