// The owner of a futex with priority inheritance unlocks it or ends while another thread or process waits for it.
#define _GNU_SOURCE
#include <linux/futex.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static volatile struct {
    int futex, waiter, is_served;
} *shared;
static int private_flag;

static long futex(int operation) { return syscall(SYS_futex, &shared->futex, operation | private_flag, 0, 0); }

// Waits until the waiter sleeps in the kernel.
static void await_waiter(void) {
    while (!(shared->futex & FUTEX_WAITERS)) usleep(1000);
    char path[64], text[256] = "";
    snprintf(path, sizeof path, "/proc/%d/stat", shared->waiter);
    while (!strstr(text, ") S ")) {
        FILE *status = fopen(path, "r");
        fgets(text, sizeof text, status);
        fclose(status);
    }
}

static void *take(void *unused) {
    shared->waiter = gettid();
    futex(FUTEX_LOCK_PI);
    shared->is_served = 1;
    futex(FUTEX_UNLOCK_PI);
    return unused;
}

static void *own(void *unused) {
    shared->futex = gettid();
    await_waiter();
    return unused;
}

static void start(void *(*routine)(void *)) {
    pthread_t thread;
    if (private_flag) pthread_create(&thread, NULL, routine, NULL);
    else if (fork() == 0) routine(NULL), _exit(0);
}

int main(int count, char **words) {
    shared = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    private_flag = strcmp(words[2], "thread") ? 0 : FUTEX_PRIVATE_FLAG;
    if (!strcmp(words[1], "unlock")) {
        futex(FUTEX_LOCK_PI);
        start(take);
        await_waiter();
        futex(FUTEX_UNLOCK_PI);
        futex(FUTEX_LOCK_PI);
        puts(shared->is_served ? "served" : "starved");
    } else {
        shared->waiter = gettid();
        start(own);
        while (!shared->futex) usleep(1000);
        long result = futex(FUTEX_LOCK_PI);
        int is_own = (shared->futex & FUTEX_TID_MASK) == gettid();
        printf("%ld %d %d\n", result, is_own, (shared->futex & FUTEX_OWNER_DIED) != 0);
    }
    wait(NULL);
}
