// A signal interrupts a loop in generated code that lies too far from the program for a replay to patch it. The loop counts
// down until the handler has run, and the program prints how far it got.

#include "signals.h"
#include <sys/mman.h>

int main(void)
{
    // again: cmpl $0, (%rdi); jne done; dec %rsi; jnz again; done: mov %rsi, %rax; ret
    static const unsigned char loop[] = {0x83, 0x3F, 0, 0x75, 5, 0x48, 0xFF, 0xCE, 0x75, 0xF6, 0x48, 0x89, 0xF0, 0xC3};
    void *code = mmap((void *)0x100000000000, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0);
    must_be(code != MAP_FAILED);
    memcpy(code, loop, sizeof loop);
    must_be(mprotect(code, 4096, PROT_READ | PROT_EXEC) == 0);
    handle(SIGVTALRM, count_signal, 0, 0);
    must_be(setitimer(ITIMER_VIRTUAL, &(struct itimerval){{0, 0}, {0, 1000}}, NULL) == 0);
    long left = ((long (*)(volatile sig_atomic_t *, long))code)(&handled[SIGVTALRM], 1 << 29);
    say("%ld left\n", left);
    return 0;
}
