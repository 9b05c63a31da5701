// `kill` also takes the id of a thread. With `own` a worker stops its process in that way, and otherwise the parent does.
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static int ids[2], go_on[2];

static void *work(void *stops) {
    pid_t own = gettid();
    if (stops)
        kill(own, SIGSTOP);
    write(ids[1], &own, sizeof own);
    read(go_on[0], &own, 1);
    return NULL;
}

int main(int count, char **words) {
    int status, is_own = strcmp(words[count - 1], "own") == 0;
    pid_t worker;
    pipe(ids);
    pipe(go_on);
    pid_t child = fork();
    if (child == 0) {
        pthread_t thread;
        pthread_create(&thread, NULL, work, is_own ? &thread : NULL);
        return pthread_join(thread, NULL);
    }
    if (!is_own && read(ids[0], &worker, sizeof worker) > 0)
        kill(worker, SIGSTOP);
    if (waitpid(child, &status, WUNTRACED) != child || !WIFSTOPPED(status))
        return 1;
    kill(child, SIGCONT);
    write(go_on[1], "", 1);
    waitpid(child, &status, 0);
    printf("resumed, status %d\n", status);
}
