// The owner of a robust mutex with priority inheritance exits while another thread waits for it.
#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <unistd.h>

static pthread_mutex_t lock;
static sem_t is_locked;

static void *leave_locked(void *unused) {
    pthread_mutex_lock(&lock);
    sem_post(&is_locked);
    // Time for the other thread to block. The output is the same if it is slower.
    usleep(200000);
    return unused;
}

int main(void) {
    pthread_mutexattr_t kind;
    pthread_mutexattr_init(&kind);
    pthread_mutexattr_setprotocol(&kind, PTHREAD_PRIO_INHERIT);
    pthread_mutexattr_setrobust(&kind, PTHREAD_MUTEX_ROBUST);
    pthread_mutex_init(&lock, &kind);
    sem_init(&is_locked, 0, 0);
    pthread_t owner;
    pthread_create(&owner, 0, leave_locked, 0);
    sem_wait(&is_locked);
    printf("owner died: %d\n", pthread_mutex_lock(&lock) == EOWNERDEAD);
    pthread_join(owner, 0);
}
