// Fills 1 GiB, and then prints the longest time that a sleep of a millisecond has taken in eight seconds.
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { BYTES = 1 << 30 };

static double now_ms(void)
{
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1e3 + time.tv_nsec / 1e6;
}

int main(void)
{
    char *memory = mmap(NULL, BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    // Huge pages would make the fork much cheaper than it is for a usual heap.
    madvise(memory, BYTES, MADV_NOHUGEPAGE);
    memset(memory, 1, BYTES);
    double longest = 0;
    double start = now_ms();
    for (double before = start; before - start < 8000;) {
        usleep(1000);
        double after = now_ms();
        longest = after - before > longest ? after - before : longest;
        before = after;
    }
    printf("longest_ms=%.1f\n", longest);
}
