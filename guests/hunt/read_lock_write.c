// Two threads check a packet each and look up its port in a routing table that an rwlock guards.
//
// Bug (rwlock misuse, depth 2): a lookup moves the entry that it finds to the front, but holds only the read lock. An
// entry that moves during another thread's scan can be missed. `fixed` takes the write lock.
#include <assert.h>
#include <pthread.h>
#include <stdbool.h>
#include <string.h>

enum { ROUTES = 6 };

struct packet {
    int port, bytes;
    unsigned checksum;
};

static pthread_rwlock_t lock = PTHREAD_RWLOCK_INITIALIZER;
static int ports[ROUTES] = {22, 25, 53, 80, 123, 443};
static bool fixed;

static bool look_up(int port)
{
    if (fixed)
        pthread_rwlock_wrlock(&lock);
    else
        pthread_rwlock_rdlock(&lock);
    int at = 0;
    while (at < ROUTES && ports[at] != port)
        at++;
    if (at < ROUTES) {
        ports[at] = ports[0];
        ports[0] = port;
    }
    pthread_rwlock_unlock(&lock);
    return at < ROUTES;
}

static void *route(void *argument)
{
    struct packet *packet = argument;
    for (int at = 0; at < packet->bytes; at++)
        packet->checksum = (packet->checksum ^ at) * 16777619u;
    bool found = look_up(packet->port);
    assert(found);
    return NULL;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    struct packet packets[2] = {{.port = 443, .bytes = 20000}, {.port = 443, .bytes = 300000}};
    pthread_t threads[2];
    for (int i = 0; i < 2; i++)
        pthread_create(&threads[i], NULL, route, &packets[i]);
    for (int i = 0; i < 2; i++)
        pthread_join(threads[i], NULL);
    return 0;
}
