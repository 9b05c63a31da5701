// Waits that are easily misjudged: `threads KIND`. The program prints a dot shortly before it hangs.
#define _GNU_SOURCE
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

#define IS(name) !strcmp(kind, name)
static const char *kind;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static pthread_rwlock_t table = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;
static pthread_once_t once = PTHREAD_ONCE_INIT;
static sem_t started, rung;
static int ends[2];

static void ring(int signal) { sem_post(&rung); }

static void initialise(void) {
    sem_post(&started);
    pthread_mutex_lock(&mutex);
}

static void *work(void *unused) {
    if (IS("once")) pthread_once(&once, initialise);
    if (IS("woken")) pthread_mutex_lock(&mutex);
    sem_post(&started);
    if (IS("woken")) pthread_cond_wait(&changed, &mutex);
    if (IS("pipe")) read(ends[0], &unused, 1);
    if (IS("writer")) pthread_rwlock_wrlock(&table);
    return unused;
}

int main(int count, char **words) {
    pthread_t thread;
    kind = words[1];
    sem_init(&started, 0, 0);
    sem_init(&rung, 0, 0);
    pipe(ends);
    if (IS("once")) pthread_mutex_lock(&mutex);
    pthread_rwlock_rdlock(&table);
    pthread_create(&thread, NULL, work, NULL);
    sem_wait(&started);
    while (IS("writer") && !pthread_rwlock_tryrdlock(&table)) pthread_rwlock_unlock(&table), usleep(1000);
    write(1, ".", 1);
    if (IS("writer")) pthread_rwlock_rdlock(&table);
    if (IS("once")) pthread_once(&once, initialise);
    if (IS("woken")) pthread_mutex_lock(&mutex), pthread_cond_signal(&changed);
    if (IS("alarm") || IS("no-alarm")) {
        signal(SIGALRM, ring);
        alarm(IS("alarm") ? 3 : 0);
        while (sem_wait(&rung)) {}
    }
    pthread_join(thread, NULL);
}
