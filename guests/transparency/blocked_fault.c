// A blocked SIGILL reads back as blocked, and an illegal instruction then kills the process although it has a handler.

#include "signals.h"

static void give_up(int number)
{
    _exit(number);
}

int main(void)
{
    sigset_t set;
    must_be(setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0}) == 0);
    handle(SIGILL, give_up, 0, 0);
    sigfillset(&set);
    must_be(sigprocmask(SIG_BLOCK, &set, NULL) == 0 && sigprocmask(SIG_BLOCK, NULL, &set) == 0);
    say("blocked: ILL %d TRAP %d SYS %d\n", sigismember(&set, SIGILL), sigismember(&set, SIGTRAP), sigismember(&set, SIGSYS));
    __builtin_trap();
}
