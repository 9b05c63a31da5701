// A library of any size: PADDING bytes of code, and COUNT functions each that read the time stamp
// counter and that make a system call. SEGMENTS adds sections that the linker can place apart.
#include <stdatomic.h>
#include <x86intrin.h>

#define TEXT_OF(tokens) #tokens
#define TEXT(macro) TEXT_OF(macro)

const int count = COUNT;

// A pool's worker, as in OpenBLAS: it spins until there is a job or the counter has advanced.
int spin(atomic_int *posted, int job)
{
    unsigned long long since = __rdtsc();
    while (atomic_load(posted) < job) {
        __asm__("nop; nop; nop; nop");
        if (__rdtsc() - since > 1 << 26)
            return 0;
    }
    return 1;
}

// Each function has 16 bytes.
__asm__(".pushsection .text\n"
        ".globl counters, calls, exchange\n"
        ".balign 16\n"
        "counters:\n"
        ".rept " TEXT(COUNT) "\n"
        "    .cfi_startproc; rdtsc; shl $32, %rdx; or %rdx, %rax; ret; .cfi_endproc; .balign 16\n"
        ".endr\n"
        "calls:\n"
        ".rept " TEXT(COUNT) "\n"
        "    .cfi_startproc; mov $39, %eax; syscall; cmp $-4096, %rax; ret; .cfi_endproc; .balign 16\n"
        ".endr\n"
        // This has no room for a jump, nor padding after it.
        ".fill 13, 1, 0xf4\n"
        "exchange: .cfi_startproc; xchg %esi, (%rdi); ret; .cfi_endproc\n"
        ".fill 256 + " TEXT(PADDING) ", 1, 0xf4\n"
        ".popsection\n");

#ifdef SEGMENTS
__asm__(".altmacro\n"
        ".macro part number\n"
        "    .pushsection .part\\number, \"aw\"; .byte 1; .popsection\n"
        ".endm\n"
        ".set parts, 0\n"
        ".rept " TEXT(SEGMENTS) "\n"
        "    .set parts, parts + 1\n"
        "    part %parts\n"
        ".endr\n"
        ".noaltmacro\n");
#endif
