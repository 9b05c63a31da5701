// A pool of many workers, of which most are idle: the main thread hands out jobs and pauses now and then, and a job is
// to let a little time pass. Each worker that waits has such a pause before it, which all others have to mind.
#include "../transcript.h"

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static int jobs, closed;
static struct transcript transcript;

static void *worker(void *argument)
{
    must(pthread_mutex_lock(&mutex));
    for (;;) {
        while (!jobs && !closed)
            must(pthread_cond_wait(&changed, &mutex));
        if (!jobs)
            break;
        jobs--;
        note(&transcript, (intptr_t)argument);
        must(pthread_mutex_unlock(&mutex));
        pause_for(200000);
        stumble();
        must(pthread_mutex_lock(&mutex));
    }
    must(pthread_mutex_unlock(&mutex));
    return NULL;
}

// THREADS JOBS
int main(int argc, char **argv)
{
    int threads = number(argc, argv, 1, 4), all = number(argc, argv, 2, 100);
    pthread_t ids[MOST_THREADS];
    for (intptr_t who = 0; who < threads; who++)
        must(pthread_create(&ids[who], NULL, worker, (void *)who));
    for (int job = 0; job < all; job++) {
        must(pthread_mutex_lock(&mutex));
        jobs++;
        must(pthread_cond_signal(&changed));
        must(pthread_mutex_unlock(&mutex));
        if (job % 10 == 0)
            pause_for(500000);
    }
    must(pthread_mutex_lock(&mutex));
    closed = 1;
    must(pthread_cond_broadcast(&changed));
    must(pthread_mutex_unlock(&mutex));
    for (int who = 0; who < threads; who++)
        must(pthread_join(ids[who], NULL));
    show("order", &transcript);
    return 0;
}
