// Signals that would stop or continue the process run their handlers instead, however the program sends them to itself.

#include "signals.h"

static void announce(int number)
{
    say("handler of %d\n", number);
}

int main(void)
{
    const int numbers[] = {SIGTSTP, SIGTTIN, SIGTTOU, SIGCONT};
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        int number = numbers[i];
        handle(number, announce, 0, 0);
        say("raise: %d\n", raise(number));
        say("kill: %d\n", kill(getpid(), number));
        say("pthread_kill: %d\n", pthread_kill(pthread_self(), number));
        say("tgkill: %d\n", tgkill(getpid(), gettid(), number));
        say("raw tgkill: %ld\n", syscall(SYS_tgkill, getpid(), gettid(), number));
        change_mask(SIG_BLOCK, number);
        say("blocked: %d\n", raise(number));
        change_mask(SIG_UNBLOCK, number);
    }
    return 0;
}
