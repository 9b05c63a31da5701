// Two threads read much input, and one prints a number for each 200 kB. Crashes when the file `stop` exists.
#include <pthread.h>
#include <stdio.h>
#include <sys/random.h>
#include <unistd.h>

static volatile int *volatile nowhere;

static void *read_requests(void *unused)
{
    char request[250];
    for (int i = 0; i < 400; i++)
        getrandom(request, sizeof request, 0);
    return unused;
}

int main(void)
{
    for (long step = 1; access("stop", F_OK) != 0; step++) {
        pthread_t thread;
        pthread_create(&thread, NULL, read_requests, NULL);
        read_requests(NULL);
        pthread_join(thread, NULL);
        dprintf(1, "%ld\n", step);
        usleep(20000);
    }
    return *nowhere;
}
