// A thread reads from an address of the kernel.
#include "common.h"

static void *body(void *number) {
    __asm__ volatile("mov (%%rbx), %0" : "=r"(number) : "b"(0xFFFF900000000040));
    return number;
}

int main(void) { run_threads(1, body); }
