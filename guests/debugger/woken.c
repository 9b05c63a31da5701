// Waits until the signal of a timer wakes it.
#include <signal.h>
#include <sys/time.h>

int twice(int number) { return 2 * number; }

static void wake(int number) {}

int main(void) {
    sigset_t timer, none;
    sigemptyset(&none);
    sigemptyset(&timer);
    sigaddset(&timer, SIGALRM);
    sigprocmask(SIG_BLOCK, &timer, 0);
    signal(SIGALRM, wake);
    setitimer(ITIMER_REAL, &(struct itimerval){.it_value.tv_usec = 20000}, 0);
    sigsuspend(&none);
}
