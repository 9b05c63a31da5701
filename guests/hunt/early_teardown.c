// Two workers take blocks from a queue and compress them. The main thread polls until every block is done.
//
// Bug (order, depth 1): the main thread then destroys the queue, although a worker may still have to look at the queue
// to see that it is empty. That worker dereferences a null pointer. `fixed` joins the workers first.
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { WORKERS = 2, BLOCKS = 4 };

struct queue {
    pthread_mutex_t lock;
    int next;
};

static struct queue *queue;
static atomic_int started, done;
static unsigned output[BLOCKS];

static int take_block(void)
{
    pthread_mutex_lock(&queue->lock);
    int block = queue->next++;
    pthread_mutex_unlock(&queue->lock);
    return block;
}

static void *compress(void *argument)
{
    started++;
    for (int block; (block = take_block()) < BLOCKS;) {
        for (int at = 0; at < 20000; at++)
            output[block] = (output[block] ^ at) * 16777619u;
        done++;
    }
    return argument;
}

static void destroy_queue(void)
{
    struct queue *old = queue;
    queue = NULL;
    pthread_mutex_destroy(&old->lock);
    free(old);
}

int main(int argc, char **argv)
{
    bool fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    queue = calloc(1, sizeof *queue);
    pthread_mutex_init(&queue->lock, NULL);
    pthread_t workers[WORKERS];
    for (int i = 0; i < WORKERS; i++)
        pthread_create(&workers[i], NULL, compress, NULL);
    while (started < WORKERS || done < BLOCKS)
        usleep(1000);
    if (!fixed)
        destroy_queue();
    for (int i = 0; i < WORKERS; i++)
        pthread_join(workers[i], NULL);
    if (fixed)
        destroy_queue();
    return output[0] != output[BLOCKS - 1];
}
