// A loop without calls spins until two interval timers have ticked. Their signals often arrive together.
//
// usage: timer_spin TICKS

#include "signals.h"

int main(int argc, char **argv)
{
    struct itimerval often = {{0, 1000}, {0, 1000}};
    int ticks = number(argc, argv, 1, 50);
    handle(SIGALRM, count_signal, SA_RESTART, 0);
    handle(SIGPROF, count_signal, SA_RESTART, 0);
    must_be(setitimer(ITIMER_REAL, &often, NULL) == 0 && setitimer(ITIMER_PROF, &often, NULL) == 0);
    while (handled[SIGALRM] + handled[SIGPROF] < ticks)
        continue;
    puts("done");
    return 0;
}
