// Work that takes a known processor time on any machine, also in a replay and on a busy processor.
#include <stdlib.h>

// A chain of dependent multiplications: it needs no memory, so a neighbour on the same core hardly slows it down.
static void work(double units) {
    unsigned long value = 3;
    for (long step = 0; step < (long)(units * 200000); step++) __asm__ volatile("imul %0, %0" : "+r"(value));
}
