// Handlers of faults never return, and do not call longjmp either: they load another context, as those of .NET do.
// The memory of their frames is used again, and so is the alternate stack.
#include "signals.h"
#include <ucontext.h>

static ucontext_t recovery;
static char alternate[1 << 16];
static volatile int faults, on_alternate;

static void recover(int number)
{
    faults++;
    on_alternate += (uintptr_t)&number - (uintptr_t)alternate < sizeof alternate;
    setcontext(&recovery);
}

__attribute__((noinline)) static void overwrite_stack(void)
{
    volatile long words[4096];
    for (size_t at = 0; at < sizeof words / sizeof *words; at++)
        words[at] = 8;
}

static void *fault_thrice(void *flags)
{
    must_be(sigaltstack(&(stack_t){.ss_sp = alternate, .ss_size = sizeof alternate}, NULL) == 0);
    handle(SIGSEGV, recover, (int)(intptr_t)flags, 0);
    faults = on_alternate = 0;
    must_be(getcontext(&recovery) == 0);
    overwrite_stack();
    usleep(1);
    if (faults < 3)
        *(volatile int *)NULL = 1;
    say("%d faults, %d on the alternate stack\n", faults, on_alternate);
    pthread_exit(NULL);
}

int main(void)
{
    for (intptr_t flags = 0; flags <= SA_ONSTACK; flags += SA_ONSTACK) {
        pthread_t thread;
        must(pthread_create(&thread, NULL, fault_thrice, (void *)flags));
        must(pthread_join(thread, NULL));
    }
    return 0;
}
