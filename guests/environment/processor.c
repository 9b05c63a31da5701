/* What a program learns about the processor.
 *
 *   processor features   prints what cpuid, xgetbv, the auxiliary vector and glibc offer
 *   processor moment     prints results of xgetbv with ecx = 1 and of lsl
 *
 * With -DTBM it has an instruction of that extension, which it never runs. */
#include <cpuid.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/platform/x86.h>

#ifdef TBM
void never_called(void) { __asm__ volatile("blcfill %%eax, %%eax" ::: "eax", "cc"); }
#endif

static unsigned state(unsigned which) {
    unsigned low, high;
    __asm__ volatile("xgetbv" : "=a"(low), "=d"(high) : "c"(which));
    return low;
}

static void features(void) {
    unsigned a, b, c, d, basic;
    __cpuid(1, a, b, basic, d);
    __cpuid_count(7, 0, a, b, c, d);
    printf("sse4.2 %d, avx %d, aes %d, leaf 7 %x %x %x, ", !!(basic & bit_SSE4_2), !!(basic & bit_AVX),
           !!(basic & bit_AES), b, c, d);
    printf("state %x, hwcap2 %lx, glibc's avx2 %d\n", basic & bit_OSXSAVE ? state(0) : 0, getauxval(AT_HWCAP2),
           !!CPU_FEATURE_ACTIVE(AVX2));
}

/* Returns -1 if the selector is invalid, and -2 if the destination has changed all the same. */
static int limit_of(unsigned selector) {
    unsigned limit = 77;
    unsigned char is_valid;
    __asm__ volatile("lsl %2, %0; setz %1" : "+r"(limit), "=q"(is_valid) : "r"(selector) : "cc");
    return is_valid ? (int)(limit & 0xfff) : limit == 77 ? -1 : -2;
}

static void moment(void) {
    enum { AVX_STATE = 4, PROCESSOR_SEGMENT = 0x7b };
    __asm__ volatile("vzeroupper");
    unsigned unused = state(1) & AVX_STATE;
    __asm__ volatile("vcmpps $15, %%ymm7, %%ymm7, %%ymm7" ::: "xmm7");
    unsigned used = state(1) & AVX_STATE;
    __asm__ volatile("vzeroupper");
    printf("AVX state %u then %u, null selector %d\n", unused, used, limit_of(0));
    /* A replay does not repeat sched_setaffinity, so only the trace can give it these numbers. */
    cpu_set_t allowed, only;
    sched_getaffinity(0, sizeof allowed, &allowed);
    int wrong = 0;
    for (int processor = 0; processor < CPU_SETSIZE; processor++) {
        if (!CPU_ISSET(processor, &allowed)) continue;
        CPU_ZERO(&only);
        CPU_SET(processor, &only);
        sched_setaffinity(0, sizeof only, &only);
        wrong += limit_of(PROCESSOR_SEGMENT) != processor;
    }
    printf("%d wrong processor numbers\n", wrong);
}

int main(int argc, char **argv) {
    if (argc > 1 && !strcmp(argv[1], "moment")) moment();
    else features();
}
