// A plain increment of a counter that is also incremented atomically. The two letters of the argument say what the
// worker does, and what the main thread does many context switches later. With a third letter, a mutex orders them.
// The letters are a for atomic, p for plain, and r for a relaxed load and store.
#include <pthread.h>
#include <unistd.h>

long served;
static int is_locked;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER, own[2];

static void idle(pthread_mutex_t *unshared, int rounds)
{
    for (int round = 0; round < rounds; round++) {
        pthread_mutex_lock(unshared);
        usleep(100);
        pthread_mutex_unlock(unshared);
    }
}

static void count(char how)
{
    if (is_locked)
        pthread_mutex_lock(&mutex);
    if (how == 'a')
        __atomic_fetch_add(&served, 1, __ATOMIC_SEQ_CST);
    else if (how == 'r')
        __atomic_store_n(&served, __atomic_load_n(&served, __ATOMIC_RELAXED) + 1, __ATOMIC_RELAXED);
    else
        served++;
    if (is_locked)
        pthread_mutex_unlock(&mutex);
}

static void *work(void *how)
{
    idle(&own[0], 10);
    count(*(char *)how);
    idle(&own[0], 200);
    return NULL;
}

int main(int argc, char **argv)
{
    pthread_t worker;
    is_locked = argv[1][2] != 0;
    count('a');
    pthread_create(&worker, NULL, work, argv[1]);
    idle(&own[1], 300);
    count(argv[1][1]);
    return pthread_join(worker, NULL);
}
