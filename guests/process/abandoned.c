// A thread of a child exits with a robust mutex, for which the parent already waits in the kernel.
#include "../transcript.h"
#include <semaphore.h>
#include <sys/mman.h>
#include <sys/wait.h>

static struct {
    pthread_mutex_t mutex;
    sem_t taken;
} *shared;

static void *abandon(void *argument)
{
    must(pthread_mutex_lock(&shared->mutex));
    must_be(sem_post(&shared->taken) == 0);
    usleep(50000);
    return argument;
}

static void *inherit(void *argument)
{
    must_be(sem_wait(&shared->taken) == 0);
    must_be(pthread_mutex_lock(&shared->mutex) == EOWNERDEAD);
    must(pthread_mutex_consistent(&shared->mutex));
    must(pthread_mutex_unlock(&shared->mutex));
    return argument;
}

int main(void)
{
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    must_be(shared != MAP_FAILED && sem_init(&shared->taken, 1, 0) == 0);
    pthread_mutexattr_t how;
    must(pthread_mutexattr_init(&how));
    must(pthread_mutexattr_setpshared(&how, PTHREAD_PROCESS_SHARED));
    must(pthread_mutexattr_setrobust(&how, PTHREAD_MUTEX_ROBUST));
    must(pthread_mutex_init(&shared->mutex, &how));
    if (fork() == 0) {
        crew(1, abandon);
        _exit(0);
    }
    crew(1, inherit);
    must_be(wait(NULL) > 0);
    puts("inherited");
    return 0;
}
