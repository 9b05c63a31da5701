// Two processes each raise a flag and read the other's. With -DFIXED, one's membarrier is the fence of both. Without
// it, only that process has a fence. The argument is the number of rounds.
#include <assert.h>
#include <linux/membarrier.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

struct round { volatile int fast_wants, slow_wants, fast_saw, slow_saw; atomic_int arrived; };

static void fence(void) {
#ifdef FIXED
    if (syscall(SYS_membarrier, MEMBARRIER_CMD_GLOBAL_EXPEDITED, 0, 0)) exit(2);
#else
    atomic_thread_fence(memory_order_seq_cst);
#endif
}

int main(int argc, char **argv) {
    long rounds = argc > 1 ? atol(argv[1]) : 200;
    struct round *all = mmap(NULL, rounds * sizeof *all, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pid_t child = fork();
    if (syscall(SYS_membarrier, MEMBARRIER_CMD_REGISTER_GLOBAL_EXPEDITED, 0, 0)) return 2;
    for (struct round *round = all; round < all + rounds; round++) {
        round->arrived++;
        while (round->arrived < 2) sched_yield();
        if (child == 0) {
            round->fast_wants = 1;
            round->fast_saw = round->slow_wants;
        } else {
            round->slow_wants = 1;
            fence();
            round->slow_saw = round->fast_wants;
        }
    }
    if (child == 0) return 0;
    wait(NULL);
    for (long i = 0; i < rounds; i++) assert(all[i].fast_saw || all[i].slow_saw);
}
