// Four workers hash a key each and map it to a shard. The first to need the shard map creates it.
//
// Bug (double-checked initialisation, depth 2): the pointer to the map is published before its fields are set. A worker
// on the fast path can see zero shards and divides by zero. `fixed` publishes the pointer last.
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

enum { WORKERS = 4, SHARDS = 7 };

struct shard_map {
    unsigned seed, shards;
};

struct key {
    int bytes;
    unsigned shard;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct shard_map *_Atomic instance;
static bool fixed;

static const struct shard_map *get_map(void)
{
    if (!instance) {
        pthread_mutex_lock(&lock);
        if (!instance) {
            struct shard_map *map = calloc(1, sizeof *map);
            if (!fixed)
                instance = map;
            map->seed = 0x9e3779b9;
            map->shards = SHARDS;
            if (fixed)
                instance = map;
        }
        pthread_mutex_unlock(&lock);
    }
    return instance;
}

static void *assign_shard(void *argument)
{
    struct key *key = argument;
    unsigned hash = 0;
    for (int at = 0; at < key->bytes; at++)
        hash = (hash ^ at) * 16777619u;
    const struct shard_map *map = get_map();
    key->shard = (hash ^ map->seed) % map->shards;
    return NULL;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    struct key keys[WORKERS] = {{.bytes = 5000}, {.bytes = 150000}, {.bytes = 200000}, {.bytes = 250000}};
    pthread_t workers[WORKERS];
    for (int i = 0; i < WORKERS; i++)
        pthread_create(&workers[i], NULL, assign_shard, &keys[i]);
    for (int i = 0; i < WORKERS; i++)
        pthread_join(workers[i], NULL);
    return 0;
}
