// Programs with a data race, and their correct twins: `twins NAME racy` and `twins NAME locked`. Both threads also count
// with a locked instruction, so that the file is one that uses atomics.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct node { struct node *next; int value; };
struct shared { long balance; double sum; char name[32]; struct node *list; int limit; unsigned low : 4, high : 4; };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static atomic_int started;
static struct shared *shared;
static int is_locked;
static void (*step)(int id);

static void interest(int id) { shared->balance = shared->balance * 21 / 20 + id; }
static void sum(int id) { shared->sum += id * 0.5; }
static void name(int id) { snprintf(shared->name, sizeof shared->name, "thread %d", id); }
static void bits(int id) { if (id == 1) shared->low = id; else shared->high = id; }
static void limit(int id) { if (id == 1) shared->limit = 7; else if (shared->limit > id) puts("below"); }

static void list(int id) {
    struct node *node = malloc(sizeof *node);
    *node = (struct node){shared->list, id};
    shared->list = node;
}

static void *run(void *argument) {
    int id = (int)(long)argument;
    atomic_fetch_add(&started, 1);
    usleep(30000 * id);
    if (is_locked) pthread_mutex_lock(&lock);
    step(id);
    if (is_locked) pthread_mutex_unlock(&lock);
    return NULL;
}

int main(int argc, char **argv) {
    static const struct { const char *name; void (*step)(int); } steps[] = {
        {"interest", interest}, {"sum", sum}, {"name", name}, {"bits", bits}, {"limit", limit}, {"list", list}};
    for (size_t index = 0; argc == 3 && index < sizeof steps / sizeof *steps; index++)
        if (strcmp(argv[1], steps[index].name) == 0) step = steps[index].step;
    if (!step) return 2;
    is_locked = strcmp(argv[2], "locked") == 0;
    shared = calloc(1, sizeof *shared);
    pthread_t threads[2];
    for (long id = 1; id <= 2; id++) pthread_create(&threads[id - 1], NULL, run, (void *)id);
    for (int index = 0; index < 2; index++) pthread_join(threads[index], NULL);
}
