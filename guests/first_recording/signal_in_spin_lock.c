// A signal arrives while the main thread spins on a lock that is never released.
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <unistd.h>

static pthread_spinlock_t gate;

static void watchdog(int number) {
    write(1, "stuck\n", 6);
    _exit(3);
}

static void *forgetful(void *unused) {
    pthread_spin_lock(&gate);
    return unused;
}

int main(void) {
    pthread_t thread;
    pthread_spin_init(&gate, 0);
    pthread_create(&thread, NULL, forgetful, NULL);
    pthread_join(thread, NULL);
    signal(SIGALRM, watchdog);
    ualarm(200000, 0);
    pthread_spin_lock(&gate);
}
