// A worker serves jobs until it is told to stop. The main thread submits one job, does its own work and shuts down.
//
// Bug (lost wake-up, depth 2): the stop flag is atomic, so it is set and signalled without the mutex. If that happens
// between the worker's test and its wait, the worker never wakes. `fixed` sets the flag under the mutex.
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static atomic_bool stopping;
static int jobs;

static void checksum(unsigned *sum, int bytes)
{
    for (int at = 0; at < bytes; at++)
        *sum = (*sum ^ at) * 16777619u;
}

static bool take_job(void)
{
    pthread_mutex_lock(&lock);
    while (jobs == 0 && !stopping)
        pthread_cond_wait(&changed, &lock);
    bool found = jobs > 0;
    jobs -= found;
    pthread_mutex_unlock(&lock);
    return found;
}

static void *serve(void *sum)
{
    while (take_job())
        checksum(sum, 10000);
    return NULL;
}

int main(int argc, char **argv)
{
    bool fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    unsigned sums[2] = {0};
    pthread_t worker;
    pthread_create(&worker, NULL, serve, &sums[0]);
    pthread_mutex_lock(&lock);
    jobs++;
    pthread_cond_signal(&changed);
    pthread_mutex_unlock(&lock);
    checksum(&sums[1], 1500000);

    if (fixed)
        pthread_mutex_lock(&lock);
    stopping = true;
    pthread_cond_broadcast(&changed);
    if (fixed)
        pthread_mutex_unlock(&lock);
    pthread_join(worker, NULL);
    return jobs != 0;
}
