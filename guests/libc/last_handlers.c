// Threads register handlers while exit runs the destructors, and behind that: which of them run, in which order, and who is
// told that it is too late. A stream that exit flushes at its very end tells.
#include "../transcript.h"

#include <semaphore.h>

static struct transcript ran;
static sem_t ending, begun;
static pthread_t workers[MOST_THREADS];
static int threads;

static void with_status(int status, void *argument)
{
    (void)status;
    note(&ran, (uintptr_t)argument);
}

static void of_this_module(void)
{
    note(&ran, MOST_THREADS);
}

// Returns how many it has registered.
static void *worker(void *argument)
{
    must_be(sem_wait(&ending) == 0);
    must_be(atexit(of_this_module) == 0);
    must_be(sem_post(&begun) == 0);
    intptr_t registered = 1;
    for (; registered < 200 && (registered % 2 ? on_exit(with_status, argument) : atexit(of_this_module)) == 0; registered++)
        jitter();
    return (void *)registered;
}

__attribute__((destructor)) static void let_go(void)
{
    for (int who = 0; who < threads; who++)
        must_be(sem_post(&ending) == 0);
    for (int who = 0; who < threads; who++)
        must_be(sem_wait(&begun) == 0);
}

static ssize_t flushed(void *cookie, const char *bytes, size_t length)
{
    (void)cookie, (void)bytes;
    unsigned long registered = 0;
    for (int who = 0; who < threads; who++) {
        void *count;
        must(pthread_join(workers[who], &count));
        registered += (uintptr_t)count;
    }
    must_be(ran.effects == registered);
    show("ran", &ran);
    return length;
}

// THREADS
int main(int argc, char **argv)
{
    threads = number(argc, argv, 1, 4);
    must_be(sem_init(&ending, 0, 0) == 0 && sem_init(&begun, 0, 0) == 0);
    FILE *last = fopencookie(NULL, "w", (cookie_io_functions_t){.write = flushed});
    must_be(last && fputc('.', last) != EOF);
    for (intptr_t who = 0; who < threads; who++)
        must(pthread_create(&workers[who], NULL, worker, (void *)who));
    return 5;
}
