// Polls a plain field on the heap through the macros of a header that only -I finds. Prints the number of polls.
#include "shared.h"
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#ifdef _WIN32
#include <windows.h>
#else
#include <unistd.h>
#endif

struct job {
    int done;
};

static void *finish(void *argument)
{
    struct job *job = argument;
    usleep(2000);
    POKE(job->done, 1);
    return NULL;
}

int main(void)
{
    struct job *job = calloc(1, sizeof *job);
    pthread_t thread;
    long polls = 0;
    pthread_create(&thread, NULL, finish, job);
    while (!PEEK(job->done))
        polls++;
    pthread_join(thread, NULL);
    printf("%ld\n", polls);
}
