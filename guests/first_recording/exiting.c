/* Sends signals to threads that are about to exit. They have no destructors, so only libc runs after their routine. */
#include <pthread.h>
#include <signal.h>

enum { ROUNDS = 400, THREADS = 4, SIGNALS = 10 };

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static void on_signal(int number)
{
    (void)number;
}

static void *run(void *argument)
{
    pthread_mutex_lock(&mutex);
    pthread_mutex_unlock(&mutex);
    return argument;
}

int main(void)
{
    signal(SIGUSR1, on_signal);
    for (int round = 0; round < ROUNDS; round++) {
        pthread_t threads[THREADS];
        for (int which = 0; which < THREADS; which++)
            pthread_create(&threads[which], NULL, run, NULL);
        for (int sent = 0; sent < SIGNALS * THREADS; sent++)
            pthread_kill(threads[sent % THREADS], SIGUSR1);
        for (int which = 0; which < THREADS; which++)
            pthread_join(threads[which], NULL);
    }
}
