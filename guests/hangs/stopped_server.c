// All threads of a server wait, until its parent asks it to end.
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

static sem_t stopped;

static void stop(int signal) { sem_post(&stopped); }

static void *serve(void *unused) {
    while (sem_wait(&stopped)) {}
    return unused;
}

int main(void) {
    sem_init(&stopped, 0, 0);
    signal(SIGTERM, stop);
    pthread_t thread;
    int status, server = fork();
    if (!server) return pthread_create(&thread, NULL, serve, NULL) || pthread_join(thread, NULL);
    // This outlasts the time after which a hunt replays a run to look for a deadlock.
    sleep(3);
    kill(server, SIGTERM);
    return wait(&status) != server || status;
}
