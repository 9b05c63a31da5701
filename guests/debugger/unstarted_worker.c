// A child has created a thread, which has not run yet when the parent is halfway. That thread then uses a mutex that
// checks its owner's id.
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { ROUNDS = 16 };

static pthread_mutex_t checked = PTHREAD_ERRORCHECK_MUTEX_INITIALIZER_NP;

static void *work(void *unused) {
    if (pthread_mutex_lock(&checked) || pthread_mutex_unlock(&checked)) _exit(1);
    return unused;
}

__attribute__((noinline)) void halfway(void) { __asm__ volatile(""); }

int main(void) {
    // With shared memory the two processes have one run queue. In some rounds the parent comes before the worker.
    struct {
        sem_t ready, seen;
    } *shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED || sem_init(&shared->ready, 1, 0) || sem_init(&shared->seen, 1, 0)) return 1;
    if (fork() == 0) {
        for (int round = 0; round < ROUNDS; round++) {
            pthread_t worker;
            sem_post(&shared->ready);
            pthread_create(&worker, NULL, work, NULL);
            pthread_join(worker, NULL);
            sem_wait(&shared->seen);
        }
        return 0;
    }
    for (int round = 0; round < ROUNDS; round++) {
        sem_wait(&shared->ready);
        halfway();
        sem_post(&shared->seen);
    }
    int status;
    wait(&status);
    printf("the child's status is %d\n", status);
}
