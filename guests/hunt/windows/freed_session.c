// A session is used after another thread has freed it.
#define _GNU_SOURCE
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

static struct session { long user; int *hits; } *current;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int hits;

static void *log_out(void *unused) {
    pthread_mutex_lock(&lock);
    free(current);
    current = NULL;
    pthread_mutex_unlock(&lock);
    return unused;
}

int main(int argc, char **argv) {
    char mode = argc > 1 ? argv[1][0] : 0;
    pthread_t thread;
    current = malloc(sizeof *current);
    current->hits = &hits;
    pthread_create(&thread, NULL, log_out, NULL);
    pthread_mutex_lock(&lock);
    struct session *mine = current;
    pthread_mutex_unlock(&lock);
    if (mode == 's') usleep(50000);
    pthread_mutex_lock(&lock);
    if (mode == 't' && mine && !current) exit(9);
    if (mine) ++*mine->hits;
    pthread_mutex_unlock(&lock);
    pthread_join(thread, NULL);
}
