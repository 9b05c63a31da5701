// A worker publishes its status as a text and a length. The main thread does its own work and then checks the status.
//
// Bug (atomicity of two variables, depth 2): the text and the length each have a setter that takes the lock. A reader
// between the two calls gets the new text with the old length. `fixed` sets both in one critical section.
#include <assert.h>
#include <pthread.h>
#include <stdbool.h>
#include <string.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static const char *text = "idle";
static size_t length = 4;
static bool fixed;

static void checksum(unsigned *sum, int bytes)
{
    for (int at = 0; at < bytes; at++)
        *sum = (*sum ^ at) * 16777619u;
}

static void set_text(const char *value)
{
    pthread_mutex_lock(&lock);
    text = value;
    if (fixed)
        length = strlen(value);
    pthread_mutex_unlock(&lock);
}

static void set_length(size_t value)
{
    pthread_mutex_lock(&lock);
    length = value;
    pthread_mutex_unlock(&lock);
}

static void *work(void *sum)
{
    static const char *const stages[] = {"reading the index", "done"};
    for (int stage = 0; stage < 2; stage++) {
        checksum(sum, 400000);
        set_text(stages[stage]);
        if (!fixed)
            set_length(strlen(stages[stage]));
    }
    return NULL;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    unsigned sums[2] = {0};
    pthread_t worker;
    pthread_create(&worker, NULL, work, &sums[0]);
    checksum(&sums[1], 10000);
    pthread_mutex_lock(&lock);
    assert(length == strlen(text));
    pthread_mutex_unlock(&lock);
    pthread_join(worker, NULL);
    return sums[0] == sums[1];
}
