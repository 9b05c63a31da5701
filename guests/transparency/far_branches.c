// Two threads take far branches in a loop, as .NET does with iretq to resume after a fault. With an argument, one
// thread then visits the 32-bit code segment. Needs -no-pie, because some forms hold only 32 bits of an address.
#include "signals.h"

enum { ROUNDS = 3000, CODE_64 = 0x33 };

struct far_pointer {
    uint32_t address;
    uint16_t segment;
};

// Returns 1 if the stack pointer and the flags come from the frame.
long by_iretq(void);
// Each returns 1.
long by_lretq(void), by_lret(void), by_ljmp(void), through_32_bits(void);
// Returns what `segment_of_caller` does.
long by_lcall(const struct far_pointer *);
void segment_of_caller(void);

__asm__(".pushsection .text\n"
        "by_iretq: mov %rsp, %rdx; sub $64, %rsp; xor %eax, %eax\n"
        "    push $0x2b; push %rdx; push $0x203; push $0x33; push $1f; iretq; ud2\n"
        "1:  setc %al; ret\n"
        "by_lretq: push $0; push $0x33; push $one; lretq $8; ud2\n"
        "by_lret: push pointer_to_one; lretl; ud2\n"
        "by_ljmp: ljmp *pointer_to_one(%rip); ud2\n"
        "one: mov $1, %eax; ret\n"
        "by_lcall: lcall *(%rdi); ret\n"
        "segment_of_caller: movzwl 4(%rsp), %eax; lretl\n"
        "through_32_bits: mov %rsp, %r8; push $0x23; push $1f; lretq\n"
        ".code32; 1: ljmp $0x33, $2f; .code64\n"
        "2:  mov %r8, %rsp; jmp one\n"
        ".section .rodata; pointer_to_one: .long one, 0x33\n"
        ".popsection");

static void *branch(void *sum)
{
    const struct far_pointer callee = {(uintptr_t)segment_of_caller, CODE_64};
    for (int round = 0; round < ROUNDS; round++)
        *(long *)sum += by_iretq() + by_lretq() + by_lret() + by_ljmp() + (by_lcall(&callee) == CODE_64);
    return NULL;
}

int main(int argc, char **argv)
{
    long sums[2] = {0};
    pthread_t thread;
    must(pthread_create(&thread, NULL, branch, &sums[0]));
    branch(&sums[1]);
    must(pthread_join(thread, NULL));
    say("%ld %ld\n", sums[0], sums[1]);
    if (argc > 1)
        say("%s %ld\n", argv[1], through_32_bits());
    return 0;
}
