// The owner of a robust mutex with priority inheritance exits while another thread waits for it.
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static pthread_mutex_t lock;

static void *leave_locked(void *unused) {
    pthread_mutex_lock(&lock);
    usleep(400000);
    return unused;
}

int main(void) {
    pthread_mutexattr_t kind;
    pthread_mutexattr_init(&kind);
    pthread_mutexattr_setprotocol(&kind, PTHREAD_PRIO_INHERIT);
    pthread_mutexattr_setrobust(&kind, PTHREAD_MUTEX_ROBUST);
    pthread_mutex_init(&lock, &kind);
    pthread_t owner;
    pthread_create(&owner, 0, leave_locked, 0);
    usleep(150000);
    printf("owner died: %d\n", pthread_mutex_lock(&lock) == EOWNERDEAD);
    pthread_join(owner, 0);
}
