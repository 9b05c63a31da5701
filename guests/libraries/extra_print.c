// `count` races. With the argument y a thread also prints, as it might by a racy flag. If only a replay does that, the
// thread keeps the stream's lock while it waits for its turn, and the main thread sleeps on that lock.
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>

static volatile int count;
static sem_t own, others, started, printed;

static void *work(void *word) {
    sem_wait(&started);
    count = 1;
    if (*(char *)word == 'y')
        printf("extra %p\n", word);
    sem_post(&others);
    sem_wait(&printed);
    return NULL;
}

int main(int argc, char **argv) {
    pthread_t thread;
    sem_init(&own, 0, 0);
    sem_init(&others, 0, 0);
    sem_init(&printed, 0, 0);
    sem_init(&started, 0, 0);
    pthread_create(&thread, NULL, work, argv[1]);
    // The first print among threads makes a system call, at which an extra one would be noticed.
    printf("first %d\n", argc);
    sem_post(&started);
    count = 2;
    // These give the next print a later timestamp than the other thread's post.
    for (int i = 0; i < 10; i++)
        sem_post(&own);
    printf("second %d\n", argc);
    sem_post(&printed);
    pthread_join(thread, NULL);
}
