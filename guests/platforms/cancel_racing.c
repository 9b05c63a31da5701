/* Cancels readers at any point of a loop of reads. None may stay blocked, and from glibc 2.41 on a read that has taken a
 * byte returns it.
 *
 * cancel_racing ROUNDS */
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <unistd.h>

static sem_t started;
static int ends[2];
static long received;

static void *reader(void *unused)
{
    char byte;
    sem_post(&started);
    while (read(ends[0], &byte, 1) == 1)
        received++;
    return unused;
}

int main(int count, char **arguments)
{
    static const char bytes[16];
    long sent = 0;
    int cancelled = 0, left = 0;
    if (count != 2 || pipe(ends))
        return 2;
    sem_init(&started, 0, 0);
    for (int round = 0; round < atoi(arguments[1]); round++) {
        pthread_t thread;
        void *result;
        pthread_create(&thread, NULL, reader, NULL);
        sem_wait(&started);
        if (left == 0)
            sent += write(ends[1], bytes, round % sizeof bytes);
        for (volatile int delay = round * 97 % 10000; delay > 0; delay--) {}
        pthread_cancel(thread);
        pthread_join(thread, &result);
        cancelled += result == PTHREAD_CANCELED;
        ioctl(ends[0], FIONREAD, &left);
    }
    printf("cancelled: %d, bytes lost: %ld\n", cancelled, sent - received - left);
}
