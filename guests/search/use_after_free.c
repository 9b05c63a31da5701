// One thread frees a session whose name another one still prints. The allocator overwrites the pointer to that name.
#include "common.h"

static struct session {
    long id;
    const char *volatile name;
} *session;

static void *body(void *number) {
    // With this the thread has its cache, so that its next `free` is no event.
    void *volatile first = malloc(100);
    free(first);
    pthread_barrier_wait(&start);
    if (number) {
        work_up_to(10000000);
        free(session);
        work(20000000);
    }
    for (int round = 0; !number && round < 2000; round++) {
        work(20000);
        dprintf(1, "%d %c\n", round, session->name[0]);
    }
    return NULL;
}

int main(void) {
    session = malloc(sizeof *session);
    session->name = "guest";
    run_threads(2, body);
}
