// A writer and a reader take turns by relaxed atomics, whose only fence is the membarrier of the writer. No race, unless
// there is an argument: then the call only asks a question.
// Build it with -DCALL=SYS_membarrier. The source then shows no fence, as if the call were in a library.
#include <linux/membarrier.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <sys/syscall.h>
#include <unistd.h>

static volatile int setting, seen;
static atomic_int is_published, is_read;

static void *reader(void *unused) {
    while (!atomic_load_explicit(&is_published, memory_order_relaxed))
        sched_yield();
    seen = setting;
    atomic_store_explicit(&is_read, 1, memory_order_relaxed);
    return unused;
}

int main(int argc, char **argv) {
    (void)argv;
    int command = argc > 1 ? MEMBARRIER_CMD_QUERY : MEMBARRIER_CMD_PRIVATE_EXPEDITED;
    pthread_t thread;
    if (syscall(CALL, MEMBARRIER_CMD_REGISTER_PRIVATE_EXPEDITED, 0, 0))
        return 2;
    pthread_create(&thread, NULL, reader, NULL);
    setting = 1;
    syscall(CALL, command, 0, 0);
    atomic_store_explicit(&is_published, 1, memory_order_relaxed);
    while (!atomic_load_explicit(&is_read, memory_order_relaxed))
        sched_yield();
    syscall(CALL, command, 0, 0);
    setting = 2;
    pthread_join(thread, NULL);
    return seen != 1;
}
