// A job is freed before its thread is joined.

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct job {
    long id;
    const char *name;
};

static void *work(void *arg) {
    struct job *job = arg;
    printf("job %c\n", job->name[0]);
    return NULL;
}

int main(void) {
    pthread_t thread;
    struct job *job = malloc(sizeof *job);
    *job = (struct job){1, "first"};
    pthread_create(&thread, NULL, work, job);
    usleep(100);
    free(job); /* the bug: before the join */
    pthread_join(thread, NULL);
}
