// The main thread starts an asynchronous read of two sectors, marks it as pending and waits for its completion.
//
// Bug (order, depth 1): the mark is set after the read has started. If the read completes first, the mark is never
// cleared and the main thread waits forever. There is no data race. `fixed` sets the mark before it starts the read.
#include <pthread.h>
#include <stdbool.h>
#include <string.h>
#include <unistd.h>

enum { SECTORS = 2, SECTOR_BYTES = 512, LATENCY_US = 2000 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static char buffer[SECTORS][SECTOR_BYTES];
static bool pending;

static void set_pending(bool value)
{
    pthread_mutex_lock(&lock);
    pending = value;
    pthread_cond_signal(&changed);
    pthread_mutex_unlock(&lock);
}

static void *read_sectors(void *argument)
{
    for (int sector = 0; sector < SECTORS; sector++) {
        usleep(LATENCY_US);
        memset(buffer[sector], 'x', SECTOR_BYTES);
    }
    set_pending(false);
    return argument;
}

int main(int argc, char **argv)
{
    bool fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    pthread_t device;
    if (fixed)
        set_pending(true);
    pthread_create(&device, NULL, read_sectors, NULL);
    if (!fixed)
        set_pending(true);
    pthread_mutex_lock(&lock);
    while (pending)
        pthread_cond_wait(&changed, &lock);
    pthread_mutex_unlock(&lock);
    bool complete = buffer[SECTORS - 1][SECTOR_BYTES - 1] == 'x';
    pthread_join(device, NULL);
    return !complete;
}
