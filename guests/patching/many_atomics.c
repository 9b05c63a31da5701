// A program with more atomic instructions than there is room for stubs below 4 MiB, where it is
// loaded if it is not position-independent. It runs them, and counts those that are not jumps.
#include <stdio.h>

#define COUNT 40000
#define TEXT_OF(tokens) #tokens
#define TEXT(macro) TEXT_OF(macro)

enum { FUNCTION_BYTES = 8, JUMP = 0xe9 };

extern const unsigned char increments[];

__asm__(".pushsection .text\n"
        "increments:\n"
        ".rept " TEXT(COUNT) "\n"
        "    .cfi_startproc; lock addq $1, (%rdi); ret; .cfi_endproc; int3; int3\n"
        ".endr\n"
        ".popsection\n");

int main(void)
{
    long sum = 0, unpatched = 0;
    for (int index = 0; index < COUNT; index++) {
        const unsigned char *function = increments + index * FUNCTION_BYTES;
        unpatched += function[0] != JUMP;
        ((void (*)(long *))function)(&sum);
    }
    printf("%ld increments, %ld without a jump\n", sum, unpatched);
    return 0;
}
