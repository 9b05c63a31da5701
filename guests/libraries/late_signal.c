// The waiter may see `replies` and free the call before the broadcast touches it.
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>
static pthread_mutex_t table = PTHREAD_MUTEX_INITIALIZER;
static int replies;
static void *answer(void *call) {
    pthread_mutex_lock(&table);
    replies++;
    pthread_mutex_unlock(&table);
    pthread_cond_broadcast(call);
    return 0;
}
int main(void) {
    pthread_cond_t *call = malloc(sizeof *call);
    pthread_cond_init(call, 0);
    pthread_t t;
    pthread_mutex_lock(&table);
    pthread_create(&t, 0, answer, call);
    while (replies == 0) pthread_cond_wait(call, &table);
    pthread_mutex_unlock(&table);
    usleep(50000);
    free(call);
    pthread_join(t, 0);
}
