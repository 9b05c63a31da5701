// A storage engine has a table, a cache and a journal, each with its own lock. Three tasks update two of them each.
//
// Bug (deadlock, depth 3): an insert locks table then cache, an eviction cache then journal, and a checkpoint journal
// then table. Any two tasks are safe together; all three can form a cycle. `fixed` lets the checkpoint lock the table
// first.
#include <pthread.h>
#include <stdbool.h>
#include <string.h>

enum { TASKS = 3 };

struct component {
    pthread_mutex_t lock;
    unsigned digest;
    int updates;
};

struct task {
    struct component *outer, *inner;
    int bytes;
};

static struct component table = {.lock = PTHREAD_MUTEX_INITIALIZER};
static struct component cache = {.lock = PTHREAD_MUTEX_INITIALIZER};
static struct component journal = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void update(struct component *component, unsigned digest)
{
    component->digest ^= digest;
    component->updates++;
}

static void *run(void *argument)
{
    const struct task *task = argument;
    unsigned digest = 0;
    for (int at = 0; at < task->bytes; at++)
        digest = (digest ^ at) * 16777619u;
    pthread_mutex_lock(&task->outer->lock);
    update(task->outer, digest);
    pthread_mutex_lock(&task->inner->lock);
    update(task->inner, digest);
    pthread_mutex_unlock(&task->inner->lock);
    pthread_mutex_unlock(&task->outer->lock);
    return NULL;
}

int main(int argc, char **argv)
{
    bool fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    struct task insert = {&table, &cache, 20000};
    struct task eviction = {&cache, &journal, 40000};
    struct task checkpoint = {fixed ? &table : &journal, fixed ? &journal : &table, 80000};
    struct task *tasks[TASKS] = {&insert, &eviction, &checkpoint};
    pthread_t threads[TASKS];
    for (int i = 0; i < TASKS; i++)
        pthread_create(&threads[i], NULL, run, tasks[i]);
    for (int i = 0; i < TASKS; i++)
        pthread_join(threads[i], NULL);
    return table.updates != 2 || cache.updates != 2 || journal.updates != 2;
}
