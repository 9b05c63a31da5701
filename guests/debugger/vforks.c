// Threads take a lock in turn, and start children that make several ordered calls between vfork and exec.
#include <pthread.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

enum { THREADS = 6, ROUNDS = 4 };
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int succeeded;

static int run_child(void)
{
    pid_t child = vfork();
    if (child == 0) {
        dup2(2, 20);
        usleep(2000);
        close(20);
        execl("/nonexistent", "true", NULL);
        execl("/bin/true", "true", NULL);
        _exit(127);
    }
    int status = 1;
    waitpid(child, &status, 0);
    return status;
}

static void *work(void *unused)
{
    for (int round = 0; round < ROUNDS; round++) {
        int status = run_child();
        pthread_mutex_lock(&lock);
        succeeded += status == 0;
        pthread_mutex_unlock(&lock);
    }
    return unused;
}

int main(void)
{
    pthread_t threads[THREADS];
    for (int i = 0; i < THREADS; i++)
        pthread_create(&threads[i], NULL, work, NULL);
    for (int i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    printf("%d children succeeded\n", succeeded);
}
