// Two threads sign a transfer each and move money between the same two accounts, in opposite directions.
//
// Bug (ABBA deadlock, depth 2): a transfer locks its source and then its target. If both threads hold their source,
// neither gets its target. `fixed` locks the account with the lower number first.
#include <pthread.h>
#include <stdbool.h>
#include <string.h>

struct account {
    pthread_mutex_t lock;
    int balance;
};

struct transfer {
    int source, target, amount, bytes;
    unsigned signature;
};

static struct account accounts[2] = {{PTHREAD_MUTEX_INITIALIZER, 100}, {PTHREAD_MUTEX_INITIALIZER, 100}};
static bool fixed;

static void *execute(void *argument)
{
    struct transfer *transfer = argument;
    for (int at = 0; at < transfer->bytes; at++)
        transfer->signature = (transfer->signature ^ at) * 16777619u;
    struct account *source = &accounts[transfer->source], *target = &accounts[transfer->target];
    bool target_first = fixed && transfer->target < transfer->source;
    pthread_mutex_lock(target_first ? &target->lock : &source->lock);
    pthread_mutex_lock(target_first ? &source->lock : &target->lock);
    source->balance -= transfer->amount;
    target->balance += transfer->amount;
    pthread_mutex_unlock(&target->lock);
    pthread_mutex_unlock(&source->lock);
    return NULL;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    struct transfer transfers[2] = {
        {.source = 0, .target = 1, .amount = 30, .bytes = 20000},
        {.source = 1, .target = 0, .amount = 10, .bytes = 300000},
    };
    pthread_t threads[2];
    for (int i = 0; i < 2; i++)
        pthread_create(&threads[i], NULL, execute, &transfers[i]);
    for (int i = 0; i < 2; i++)
        pthread_join(threads[i], NULL);
    return accounts[0].balance != 80 || accounts[1].balance != 120;
}
