// The program of the golden trace order14: threads print in the order in which they take a mutex, a vfork child executes
// the program again, and the process crashes unless the file `no-crash` exists.
#include <pthread.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static void *work(void *letter)
{
    for (int round = 0; round < 16; round++) {
        pthread_mutex_lock(&mutex);
        putchar(*(char *)letter);
        pthread_mutex_unlock(&mutex);
        usleep(10);
    }
    return NULL;
}

int main(int count, char **arguments)
{
    if (count > 1)
        return puts(arguments[1]) < 0;
    pthread_t threads[4];
    for (int index = 0; index < 4; index++)
        pthread_create(threads + index, NULL, work, "abcd" + index);
    for (int index = 0; index < 4; index++)
        pthread_join(threads[index], NULL);
    fflush(stdout);
    if (vfork() == 0)
        _exit(execl("/proc/self/exe", "order14", " child", NULL));
    wait(NULL);
    return access("no-crash", F_OK) == 0 ? 0 : *(volatile int *)8;
}
