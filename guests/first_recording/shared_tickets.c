// Two forked workers draw tickets from an atomic counter in shared memory.
#include <stdatomic.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

static void work(atomic_long *next) {
    long mine = 0;
    while (atomic_fetch_add(next, 1) < 10000000) mine++;
    printf("%ld\n", mine);
}

int main(void) {
    atomic_long *next = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    for (int i = 0; i < 2; i++)
        if (fork() == 0) return work(next), 0;
    while (wait(0) > 0) {}
}
