/* Only the signal of a process-shared condition variable orders `data`. The offset of the flag that says "process-shared"
 * differs between builds of glibc. */
#include <pthread.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

struct shared {
    pthread_mutex_t mutex;
    pthread_cond_t condition;
    volatile long data;
};

static void child(struct shared *shared)
{
    /* The mutex is free only once the parent waits. These events also put the signal far ahead of the parent's clock. */
    for (int i = 0; i < 20; i++) {
        pthread_mutex_lock(&shared->mutex);
        pthread_mutex_unlock(&shared->mutex);
    }
    for (long i = 0; i < 20000000; i++)
        shared->data++;
    pthread_cond_signal(&shared->condition);
    _exit(0);
}

int main(void)
{
    struct shared *shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pthread_mutexattr_t mutex_attributes;
    pthread_mutexattr_init(&mutex_attributes);
    pthread_mutexattr_setpshared(&mutex_attributes, PTHREAD_PROCESS_SHARED);
    pthread_mutex_init(&shared->mutex, &mutex_attributes);
    pthread_condattr_t condition_attributes;
    pthread_condattr_init(&condition_attributes);
    pthread_condattr_setpshared(&condition_attributes, PTHREAD_PROCESS_SHARED);
    pthread_cond_init(&shared->condition, &condition_attributes);

    pthread_mutex_lock(&shared->mutex);
    if (fork() == 0)
        child(shared);
    pthread_cond_wait(&shared->condition, &shared->mutex);
    long seen = shared->data;
    wait(NULL);
    printf("data %ld\n", seen);
}
