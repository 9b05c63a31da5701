// Shows what a signal frame does to the part of the processor's state that the argument names.
#define _GNU_SOURCE
#include <cpuid.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <ucontext.h>
#include <unistd.h>

enum { TRAP_FLAG = 0x100, PKRU = 9, TILE_DATA = 18, REQUEST_PERMISSION = 0x1023 };

static int key, steps;
static unsigned char tile[64], configuration[64] = {[0] = 1, [16] = 64, [48] = 1};
extern char first_step[];

static void handle(int number, void (*handler)(int, siginfo_t *, void *)) {
    sigaction(number, &(struct sigaction){.sa_sigaction = handler, .sa_flags = SA_SIGINFO}, NULL);
}

static void change_key(int number, siginfo_t *info, void *saved) {
    unsigned bytes, offset, unused;
    __cpuid_count(0xD, PKRU, bytes, offset, unused, unused);
    unsigned in_frame = *(unsigned *)((char *)((ucontext_t *)saved)->uc_mcontext.fpregs + offset);
    printf("%d %d ", pkey_get(key), in_frame >> 2 * key & 3);
    pkey_set(key, 0);
}

static void keys(void) {
    key = pkey_alloc(0, PKEY_DISABLE_WRITE);
    if (key < 0) return (void)puts("no keys");
    handle(SIGUSR1, change_key);
    raise(SIGUSR1);
    printf("%d\n", pkey_get(key));
}

static void change_tile(int number, siginfo_t *info, void *saved) {
    unsigned char found[64];
    __asm__ volatile("sttilecfg %0; ldtilecfg %1; tilezero %%tmm0" : "=m"(found) : "m"(configuration));
    printf("%d ", found[0]);
}

static void tiles(void) {
    if (syscall(SYS_arch_prctl, REQUEST_PERMISSION, TILE_DATA)) return (void)puts("no tiles");
    handle(SIGUSR1, change_tile);
    tile[0] = 7;
    __asm__ volatile("ldtilecfg %0; tileloadd (%1,%2), %%tmm0" : : "m"(configuration), "r"(tile), "r"(64L) : "memory");
    tile[0] = 0;
    raise(SIGUSR1);
    __asm__ volatile("tilestored %%tmm0, (%0,%1)" : : "r"(tile), "r"(64L) : "memory");
    printf("%d\n", tile[0]);
}

static void stepped(int number, siginfo_t *info, void *saved) {
    greg_t *registers = ((ucontext_t *)saved)->uc_mcontext.gregs;
    printf("%ld:%d ", (char *)registers[REG_RIP] - first_step, info->si_code);
    if (++steps == 30) registers[REG_EFL] &= ~TRAP_FLAG;
}

// The first run of the code ends its steps with `popf`, and the second in the handler.
static void step(void) {
    handle(SIGTRAP, stepped);
    for (volatile int round = 0; round < 2; round++) {
        long flags;
        __asm__ volatile("sub $128, %%rsp; pushf; pushf; orl $0x100, (%%rsp); popf\n"
                         "first_step: mov $2, %%ecx; 1: call 2f; dec %%ecx; jnz 1b; jmp 3f; 2: ret\n"
                         "3: rdtsc; mov $39, %%eax; syscall; nop; pushf; pop %%rsi; popf; nop; add $128, %%rsp"
                         : "=S"(flags)
                         :
                         : "rax", "rcx", "rdx", "r11", "memory");
        printf("flag %lx\n", flags & TRAP_FLAG);
    }
}

int main(int count, char **words) {
    if (!strcmp(words[1], "keys")) keys();
    if (!strcmp(words[1], "tiles")) tiles();
    if (!strcmp(words[1], "step")) step();
}
