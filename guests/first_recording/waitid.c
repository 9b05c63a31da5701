// Kills the owner of a robust mutex, and reaps it with waitid.
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

int main(void) {
    pthread_mutex_t *lock = mmap(0, sizeof *lock, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pthread_mutexattr_t kind;
    pthread_mutexattr_init(&kind);
    pthread_mutexattr_setpshared(&kind, PTHREAD_PROCESS_SHARED);
    pthread_mutexattr_setrobust(&kind, PTHREAD_MUTEX_ROBUST);
    pthread_mutex_init(lock, &kind);
    int locked[2];
    pipe(locked);
    pid_t child = fork();
    if (child == 0) {
        pthread_mutex_lock(lock);
        write(locked[1], "", 1);
        pause();
    }
    read(locked[0], &(char){0}, 1);
    kill(child, SIGKILL);
    siginfo_t how;
    waitid(P_PID, child, &how, WEXITED);
    printf("owner died: %d\n", pthread_mutex_lock(lock) == EOWNERDEAD);
}
