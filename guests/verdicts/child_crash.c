// A thread of a forked child crashes in a signal handler, while the child's main thread may still be in pthread_create.
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

static int news[2];

static void report_and_crash(int number)
{
    if (write(news[1], "c", 1) == 1)
        *(volatile int *)8 = number;
}

static void *work(void *unused)
{
    raise(SIGSEGV);
    return unused;
}

int main(void)
{
    int status;
    if (pipe(news))
        return 1;
    if (fork() == 0) {
        pthread_t thread;
        signal(SIGSEGV, report_and_crash);
        pthread_create(&thread, NULL, work, NULL);
        return sleep(60);
    }
    if (read(news[0], &status, 1) != 1 || wait(&status) < 0)
        return 1;
    printf("signal %d\n", WTERMSIG(status));
    return 0;
}
