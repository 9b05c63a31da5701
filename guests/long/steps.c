// usage: steps ENDING. A thread prints a number every 2 ms until the file `stop` exists. Then the program ends as ENDING says.
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static pthread_mutex_t first = PTHREAD_MUTEX_INITIALIZER;
static pthread_mutex_t second = PTHREAD_MUTEX_INITIALIZER;
static long step;
static long *early = &step;
static long *late = &step;
static const char *ending;

static void *count(void *unused)
{
    early = NULL;
    for (int left = 20; left > 0; usleep(2000)) {
        dprintf(1, "%ld\n", ++step);
        if (late && access("stop", F_OK) == 0)
            late = NULL; // The guilty store.
        left -= !late;
    }
    if (strcmp(ending, "deadlock") == 0) {
        pthread_mutex_lock(&second);
        pthread_mutex_lock(&first);
    }
    return unused;
}

int main(int argc, char **argv)
{
    ending = argv[argc - 1];
    pthread_t thread;
    pthread_mutex_lock(&first);
    pthread_create(&thread, NULL, count, NULL);
    pthread_join(thread, NULL);
    if (strcmp(ending, "early") == 0)
        return *early;
    if (strcmp(ending, "late") == 0)
        return *late;
    return 3;
}
