// Counts until a timer's handler sets a flag.
#include <signal.h>
#include <stdio.h>
#include <sys/time.h>

static volatile sig_atomic_t time_is_up;

static void ring(int number) { time_is_up = number; }

int main(void) {
    unsigned long rounds = 0;
    signal(SIGALRM, ring);
    setitimer(ITIMER_REAL, &(struct itimerval){.it_value = {.tv_usec = 50000}}, NULL);
    while (!time_is_up) rounds++;
    printf("%lu rounds\n", rounds);
}
