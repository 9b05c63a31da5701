// A registry points to a reference-counted session. The owner drops its reference while a monitor looks the session up.
//
// Bug (use after free, depth 2): the count drops to zero before the session leaves the registry. A lookup in between
// raises the count again and gets a session that is about to be freed. Sessions live in a slab that poisons freed
// entries, so an assertion sees the use or the second free. `fixed` lets a lookup fail if the count is zero.
#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>

enum { LIVE = 0x11fe, FREED = 0xdead };

struct session {
    atomic_int references;
    int magic;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct session slab[1] = {{1, LIVE}}, *registered = &slab[0];
static bool fixed;

static void checksum(unsigned *sum, int bytes)
{
    for (int at = 0; at < bytes; at++)
        *sum = (*sum ^ at) * 16777619u;
}

static struct session *look_up(void)
{
    pthread_mutex_lock(&lock);
    struct session *session = registered;
    int count = session ? session->references : 0;
    while (session) {
        if (fixed && count == 0)
            session = NULL;
        else if (atomic_compare_exchange_weak(&session->references, &count, count + 1))
            break;
    }
    pthread_mutex_unlock(&lock);
    return session;
}

static void release(struct session *session)
{
    if (--session->references > 0)
        return;
    pthread_mutex_lock(&lock);
    registered = NULL;
    assert(session->magic == LIVE);
    session->magic = FREED;
    pthread_mutex_unlock(&lock);
}

static void *monitor(void *sum)
{
    checksum(sum, 500000);
    struct session *session = look_up();
    if (session) {
        assert(session->magic == LIVE);
        release(session);
    }
    return NULL;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    unsigned sums[2] = {0};
    pthread_t thread;
    pthread_create(&thread, NULL, monitor, &sums[0]);
    checksum(&sums[1], 10000);
    release(&slab[0]);
    pthread_join(thread, NULL);
    return slab[0].magic != FREED;
}
