// Hangs whose report needs more than a cycle of mutexes. The argument selects one.
#include <pthread.h>
#include <semaphore.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static sem_t ready;

// A lock library with many frames, which together are larger than what identifies an ordinary call site.
static void library_lock(int depth)
{
    volatile char room[1000] = {0};
    if (depth > room[0])
        library_lock(depth - 1);
    else
        pthread_mutex_lock(&lock);
}

static void *lock_twice(void *unused)
{
    library_lock(7); // first
    library_lock(7); // second
    return NULL;
}

static void *stamp(void *count)
{
    time_t now = 1000000;
    struct tm parts;
    for (long round = 0; round < (long)count; round++)
        localtime_r(&now, &parts);
    return NULL;
}

static void *hold(void *unused)
{
    pthread_mutex_lock(&lock); // held
    sem_post(&ready);
    pause();
    return NULL;
}

static void *spin(void *unused)
{
    sem_post(&ready); // spinning
    for (;;) {}
}

int main(int argc, char **argv)
{
    pthread_t thread;
    sem_init(&ready, 0, 0);
    if (strcmp(argv[1], "deep") == 0) {
        pthread_create(&thread, NULL, lock_twice, NULL);
    } else if (strcmp(argv[1], "spin") == 0) {
        pthread_create(&thread, NULL, spin, NULL);
    } else if (strcmp(argv[1], "mutex") == 0) {
        pthread_create(&thread, NULL, hold, NULL);
        sem_wait(&ready);
        if (fork() == 0)
            pthread_mutex_lock(&lock); // child
        wait(NULL);
    } else {
        // The child may inherit libc's lock on the time zone.
        stamp((void *)1);
        pthread_create(&thread, NULL, stamp, (void *)2000);
        if (fork() == 0)
            _exit(stamp((void *)1) != NULL);
        wait(NULL);
    }
    pthread_join(thread, NULL); // joining
}
