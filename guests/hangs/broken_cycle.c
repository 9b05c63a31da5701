// Two threads wait for each other's mutex, until a timer's handler makes the main thread give up: `broken_cycle SOURCE`. The program
// prints a dot shortly before that wait. The timer expires after $DELAY seconds.
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define IS(name) !strcmp(source, name)
static const char *source;
static int delay;
static pthread_mutex_t first = PTHREAD_MUTEX_INITIALIZER, second = PTHREAD_MUTEX_INITIALIZER;
static pthread_barrier_t both;
static sigjmp_buf given_up;

static void give_up(int signal) { siglongjmp(given_up, 1); }

static void *take_both(void *unused) {
    pthread_mutex_lock(&second);
    pthread_barrier_wait(&both);
    pthread_mutex_lock(&first);
    return unused;
}

static void *idle(void *unused) {
    sleep(delay);
    return unused;
}

static void start_source(void) {
    pthread_t thread;
    timer_t timer, deleted;
    struct itimerspec later = {.it_value = {delay}};
    if (IS("alarm")) alarm(delay);
    if (IS("setitimer") || IS("disarmed")) setitimer(ITIMER_REAL, &(struct itimerval){.it_value = {delay}}, NULL);
    if (IS("timer") || IS("disarmed")) timer_create(CLOCK_MONOTONIC, NULL, &timer), timer_settime(timer, 0, &later, NULL);
    if (IS("sleeper")) pthread_create(&thread, NULL, idle, NULL);
    if (IS("disarmed")) {
        setitimer(ITIMER_REAL, &(struct itimerval){0}, NULL);
        timer_settime(timer, 0, &(struct itimerspec){0}, NULL);
        timer_create(CLOCK_MONOTONIC, NULL, &deleted), timer_settime(deleted, 0, &later, NULL), timer_delete(deleted);
        // No thread uses CPU time in a deadlock.
        setitimer(ITIMER_VIRTUAL, &(struct itimerval){.it_value = {delay}}, NULL);
    }
}

int main(int count, char **words) {
    source = words[1];
    delay = atoi(getenv("DELAY"));
    if (IS("exec")) alarm(delay), execl(words[0], words[0], "inherited", NULL);
    pthread_t thread;
    pthread_barrier_init(&both, NULL, 2);
    pthread_mutex_lock(&first);
    pthread_create(&thread, NULL, take_both, NULL);
    pthread_barrier_wait(&both);
    if (!sigsetjmp(given_up, 1)) {
        signal(SIGALRM, give_up);
        start_source();
        write(1, ".", 1);
        pthread_mutex_lock(&second);
    }
    pthread_mutex_unlock(&first);
    pthread_join(thread, NULL);
}
