// A reader dereferences a pointer that the main thread clears. No synchronisation orders the two, so a replay may or may not
// fault.
#include <pthread.h>
#include <unistd.h>

static int seven = 7;
static int *volatile value = &seven;
static volatile int is_alive = 1;
static volatile long sum;

static void *reader(void *unused)
{
    while (is_alive) {
        for (volatile int count = 0; count < 20; count++)
            continue;
        sum += *value;
    }
    return unused;
}

int main(void)
{
    pthread_t thread;
    pthread_create(&thread, NULL, reader, NULL);
    usleep(2000);
    is_alive = 0;
    value = NULL;
    return pthread_join(thread, NULL);
}
