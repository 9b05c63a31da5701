// Three producers each reserve a slot of a mailbox, fill it and post a semaphore. The main thread reads slots in order.
//
// Bug (semaphore misuse, depth 2): the semaphore counts filled slots but does not say which. If a later slot is posted
// before an earlier one is filled, the reader dereferences a null pointer. `fixed` reserves and fills under a mutex.
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>

enum { PRODUCERS = 3 };

struct message {
    int bytes;
    unsigned checksum;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct message *slots[PRODUCERS];
static atomic_int reserved;
static sem_t filled;
static bool fixed;

static void *produce(void *argument)
{
    struct message *message = argument;
    for (int at = 0; at < message->bytes; at++)
        message->checksum = (message->checksum ^ at) * 16777619u;
    if (fixed)
        pthread_mutex_lock(&lock);
    int slot = reserved++;
    slots[slot] = message;
    if (fixed)
        pthread_mutex_unlock(&lock);
    sem_post(&filled);
    return NULL;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    struct message messages[PRODUCERS] = {{.bytes = 10000}, {.bytes = 90000}, {.bytes = 200000}};
    pthread_t producers[PRODUCERS];
    sem_init(&filled, 0, 0);
    for (int i = 0; i < PRODUCERS; i++)
        pthread_create(&producers[i], NULL, produce, &messages[i]);
    int bytes = 0;
    for (int slot = 0; slot < PRODUCERS; slot++) {
        while (sem_wait(&filled) != 0)
            continue;
        bytes += slots[slot]->bytes;
    }
    for (int i = 0; i < PRODUCERS; i++)
        pthread_join(producers[i], NULL);
    return bytes != 300000;
}
