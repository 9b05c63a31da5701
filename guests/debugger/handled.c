// Handles a fault, a signal that it sends itself, and that of a timer, and goes on after each.
#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <sys/time.h>

static sigjmp_buf recovery;
static volatile sig_atomic_t handled;

int twice(int number) { return 2 * number; }

static void recover(int number) {
    handled++;
    siglongjmp(recovery, number);
}

static void count(int number) { handled++; }

static void await_timer(void) {
    setitimer(ITIMER_REAL, &(struct itimerval){.it_value.tv_usec = 1000}, NULL);
    while (handled < 3) continue;
}

int main(void) {
    signal(SIGSEGV, recover);
    signal(SIGUSR1, count);
    signal(SIGALRM, count);
    if (!sigsetjmp(recovery, 1)) *(volatile int *)24 = 1;
    raise(SIGUSR1);
    await_timer();
    printf("handled %d\n", handled);
}
