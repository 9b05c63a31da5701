// Two clients send two requests each over a connection that they borrow from a pool of one.
//
// Bug (wait without a loop, depth 3): a client waits for the connection with `if` instead of `while`. The other client
// can return the connection and borrow it again before the waiter runs, which then takes from an empty pool. `fixed`
// tests again after the wait.
#include <pthread.h>
#include <stdbool.h>
#include <string.h>

enum { CLIENTS = 2, REQUESTS = 2 };

struct connection {
    int requests;
    unsigned last_digest;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t returned = PTHREAD_COND_INITIALIZER;
static struct connection only, *idle = &only;
static bool fixed;

static struct connection *borrow(void)
{
    pthread_mutex_lock(&lock);
    if (!idle)
        pthread_cond_wait(&returned, &lock);
    while (fixed && !idle)
        pthread_cond_wait(&returned, &lock);
    struct connection *connection = idle;
    idle = NULL;
    pthread_mutex_unlock(&lock);
    return connection;
}

static void give_back(struct connection *connection)
{
    pthread_mutex_lock(&lock);
    idle = connection;
    pthread_cond_signal(&returned);
    pthread_mutex_unlock(&lock);
}

static void *send_requests(void *argument)
{
    const int *bytes = argument;
    unsigned digest = 0;
    for (int request = 0; request < REQUESTS; request++) {
        for (int at = 0; at < *bytes; at++)
            digest = (digest ^ at) * 16777619u;
        struct connection *connection = borrow();
        connection->last_digest = digest;
        connection->requests++;
        give_back(connection);
    }
    return NULL;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    int bytes[CLIENTS] = {20000, 150000};
    pthread_t clients[CLIENTS];
    for (int i = 0; i < CLIENTS; i++)
        pthread_create(&clients[i], NULL, send_requests, &bytes[i]);
    for (int i = 0; i < CLIENTS; i++)
        pthread_join(clients[i], NULL);
    return only.requests != CLIENTS * REQUESTS;
}
