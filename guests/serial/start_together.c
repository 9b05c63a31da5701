// Threads that spin until the last of them exists. The first one ends first, so the timestamp of its end is smaller
// than that of the last creation, although it comes after it.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>

enum { THREADS = 8 };

static atomic_long started, joined;

static void *work(void *who)
{
    started++;
    while (started < THREADS || joined < (long)who)
        continue;
    return NULL;
}

int main(void)
{
    pthread_t threads[THREADS];
    for (long who = 0; who < THREADS; who++)
        pthread_create(&threads[who], NULL, work, (void *)who);
    for (; joined < THREADS; joined++)
        pthread_join(threads[joined], NULL);
    puts("all have ended");
    return 0;
}
