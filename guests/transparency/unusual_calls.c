// System calls that a recording cannot leave as they are at every level.
//
// usage: unusual_calls edited|stackless|counter
#include "signals.h"
#include <sys/prctl.h>
#include <ucontext.h>
#include <x86intrin.h>

static void edit_result(int number, siginfo_t *info, void *context)
{
    ((ucontext_t *)context)->uc_mcontext.gregs[REG_RAX] = 77;
}

static void edited(void)
{
    sigset_t none = only(0);
    must_be(sigaction(SIGUSR1, &(struct sigaction){.sa_sigaction = edit_result, .sa_flags = SA_SIGINFO}, NULL) == 0);
    change_mask(SIG_BLOCK, SIGUSR1);
    must_be(kill(getpid(), SIGUSR1) == 0);
    say("%ld\n", inline_syscall(SYS_rt_sigsuspend, (long)&none, 8, 0, 0));
}

static void stackless(void)
{
    long result = SYS_getppid;
    __asm__ volatile("xchg %%rsp, %%rbx; syscall; xchg %%rsp, %%rbx" : "+a"(result) : "b"(8L) : "rcx", "r11", "memory");
    say("%d\n", result == getppid());
}

static void counter(void)
{
    int result = prctl(PR_SET_TSC, PR_TSC_SIGSEGV);
    say("%d %d\n", result, __rdtsc() > 0);
}

int main(int argc, char **argv)
{
    const char *how = word(argc, argv, 1, "");
    (is(how, "edited") ? edited : is(how, "stackless") ? stackless : counter)();
    return 0;
}
