/* Uses everything for which libc needs a thread's id, after a point from which the debugger goes on with new threads. */
#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>

pthread_mutex_t recursive = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP, robust;
sem_t ready, go;
volatile sig_atomic_t signalled;

void on_signal(int number) { signalled = number; }
void milestone(void) {}

void *work(void *none)
{
    pthread_mutex_lock(&robust);
    pthread_mutex_lock(&recursive);
    sem_post(&ready);
    while (sem_wait(&go) != 0) {}
    printf("again %d\n", pthread_mutex_trylock(&recursive));
    return none;
}

int main(void)
{
    pthread_t other;
    pthread_mutexattr_t attributes;
    pthread_mutexattr_init(&attributes);
    pthread_mutexattr_setrobust(&attributes, PTHREAD_MUTEX_ROBUST);
    pthread_mutex_init(&robust, &attributes);
    signal(SIGUSR1, on_signal);
    sem_init(&ready, 0, 0);
    sem_init(&go, 0, 0);
    pthread_create(&other, NULL, work, NULL);
    sem_wait(&ready);
    milestone();
    pthread_kill(other, SIGUSR1);
    sem_post(&go);
    pthread_join(other, NULL);
    printf("dead %d, signal %d\n", pthread_mutex_lock(&robust) == EOWNERDEAD, signalled);
}
