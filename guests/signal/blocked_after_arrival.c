// A signal arrives, and the thread blocks it with a raw system call for longer than relive defers signals. The handler
// must have run once by the time that the signal is unblocked.
#include "../transcript.h"
#include <signal.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static volatile sig_atomic_t handled;

static void on_alarm(int number)
{
    (void)number;
    handled++;
}

static long now_in_microseconds(void)
{
    struct timespec now;
    must(clock_gettime(CLOCK_MONOTONIC, &now));
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

static void compute(long microseconds)
{
    long end = now_in_microseconds() + microseconds;
    while (now_in_microseconds() < end)
        for (volatile int round = 0; round < 10000; round++) {
        }
}

int main(void)
{
    const struct sigaction action = {.sa_handler = on_alarm};
    const struct itimerval soon = {.it_value.tv_usec = 500};
    sigset_t alarm_only;
    sigemptyset(&alarm_only);
    sigaddset(&alarm_only, SIGALRM);
    must(sigaction(SIGALRM, &action, NULL));
    must(setitimer(ITIMER_REAL, &soon, NULL));
    compute(2000);
    must(syscall(SYS_rt_sigprocmask, SIG_BLOCK, &alarm_only, NULL, 8));
    compute(30000);
    must(pthread_mutex_lock(&mutex));
    must(pthread_mutex_unlock(&mutex));
    must(sigprocmask(SIG_UNBLOCK, &alarm_only, NULL));
    must_be(handled == 1);
    puts("handled once");
    return 0;
}
