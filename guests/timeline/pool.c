// A reader hands jobs to three workers, which add their results under one lock. `pool JOBS [MODE]`, where MODE is
// `race` (a counter lacks its lock), `crash` (the last job fails an assertion), `names` (threads get awkward names) or
// `dense` (jobs take no time).
#define _GNU_SOURCE
#include "work.h"
#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { WORKERS = 3 };
static const char *mode = "";
static struct { pthread_mutex_t lock; pthread_cond_t filled; long next, last; int is_closed; } queue;
static struct { pthread_mutex_t lock; long sum; } results;
static long jobs, finished;

static long take(void) {
    pthread_mutex_lock(&queue.lock);
    while (queue.next == queue.last && !queue.is_closed) pthread_cond_wait(&queue.filled, &queue.lock);  // waits for a job
    long job = queue.next < queue.last ? queue.next++ : -1;
    pthread_mutex_unlock(&queue.lock);
    return job;
}

static void *worker(void *name) {
    pthread_setname_np(pthread_self(), name);
    double size = strcmp(mode, "dense") != 0;
    for (long job; (job = take()) >= 0;) {
        work(size * (4 + job * 7 % 5));
        pthread_mutex_lock(&results.lock);  // adds a result
        work(size * 3);
        results.sum += job;
        pthread_mutex_unlock(&results.lock);
        if (strcmp(mode, "race") == 0) finished++;
        assert(strcmp(mode, "crash") != 0 || job < jobs - 1);  // fails
    }
    return NULL;
}

int main(int count, char **arguments) {
    jobs = atol(arguments[1]);
    if (count > 2) mode = arguments[2];
    char *plain[] = {"worker 1", "worker 2", "worker 3"}, *awkward[] = {"</script><b>", "=1+1,\"x\"", "a\nb # c"};
    pthread_t threads[WORKERS];
    for (int i = 0; i < WORKERS; i++) pthread_create(&threads[i], NULL, worker, strcmp(mode, "names") ? plain[i] : awkward[i]);
    for (long job = 0; job < jobs; job++) {
        if (strcmp(mode, "dense") != 0) usleep(300), work(1);
        pthread_mutex_lock(&queue.lock);
        queue.last++;
        queue.is_closed = job == jobs - 1;
        if (queue.is_closed) pthread_cond_broadcast(&queue.filled);
        else pthread_cond_signal(&queue.filled);
        pthread_mutex_unlock(&queue.lock);
    }
    for (int i = 0; i < WORKERS; i++) pthread_join(threads[i], NULL);
    printf("%ld\n", results.sum);
    return 0;
}
