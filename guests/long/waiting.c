// Until the file `stop` exists, each thread is in the middle of another kind of synchronisation. Then it passes data through
// that alone. With the argument `racy`, two threads also race on `counter`.
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER, of_condition = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
static pthread_rwlock_t rwlock = PTHREAD_RWLOCK_INITIALIZER;
static pthread_once_t once = PTHREAD_ONCE_INIT;
static pthread_barrier_t barrier;
static sem_t semaphore;
static int by_mutex, by_condition, by_rwlock, by_once, by_barrier, by_semaphore, by_join, counter, is_racy, *block;

static void await_stop(void) {
    while (access("stop", F_OK) != 0)
        usleep(2000);
}

static void expect(int value) {
    if (value != 1)
        abort();
}

static void *locks(void *unused) {
    pthread_mutex_lock(&mutex);
    expect(by_mutex);
    free(block);
    pthread_mutex_unlock(&mutex);
    return unused;
}

static void *waits(void *unused) {
    pthread_mutex_lock(&of_condition);
    while (!by_condition)
        pthread_cond_wait(&condition, &of_condition);
    pthread_mutex_unlock(&of_condition);
    return unused;
}

static void *reads_later(void *unused) {
    await_stop();
    while (pthread_rwlock_tryrdlock(&rwlock) != 0)
        usleep(2000);
    expect(by_rwlock);
    pthread_rwlock_unlock(&rwlock);
    if (is_racy)
        counter++;
    return unused;
}

static void initialise(void) {
    await_stop();
    by_once = 1;
}

static void *calls_once(void *is_late) {
    if (is_late)
        await_stop();
    pthread_once(&once, initialise);
    expect(by_once);
    return NULL;
}

static void *arrives(void *is_late) {
    if (is_late)
        await_stop();
    for (int round = 0; round < 3; round++) {
        pthread_barrier_wait(&barrier);
        expect(by_barrier - round);
        pthread_barrier_wait(&barrier);
    }
    return NULL;
}

static void *takes(void *unused) {
    sem_wait(&semaphore);
    expect(by_semaphore);
    return unused;
}

static void *ends(void *unused) {
    await_stop();
    by_join = 1;
    if (is_racy)
        counter++;
    return unused;
}

static void *joins(void *unused) {
    pthread_t other;
    pthread_create(&other, NULL, ends, NULL);
    pthread_join(other, NULL);
    expect(by_join);
    return unused;
}

int main(int count, char **words) {
    void *(*const all[])(void *) = { calls_once, calls_once, arrives, arrives, locks, waits, reads_later, takes, joins };
    pthread_t threads[sizeof all / sizeof *all];
    is_racy = strcmp(words[count - 1], "racy") == 0;
    block = malloc(sizeof *block);
    pthread_barrier_init(&barrier, NULL, 3);
    sem_init(&semaphore, 0, 0);
    pthread_mutex_lock(&mutex);
    pthread_rwlock_wrlock(&rwlock);
    for (size_t index = 0; index < sizeof all / sizeof *all; index++)
        pthread_create(&threads[index], NULL, all[index], (void *)(index % 2));
    puts("started");
    fflush(stdout);
    await_stop();
    by_mutex = *block = 1;
    pthread_mutex_unlock(&mutex);
    pthread_mutex_lock(&of_condition);
    by_condition = 1;
    pthread_cond_signal(&condition);
    pthread_mutex_unlock(&of_condition);
    by_rwlock = 1;
    pthread_rwlock_unlock(&rwlock);
    by_semaphore = 1;
    sem_post(&semaphore);
    for (int round = 0; round < 3; round++) {
        by_barrier++;
        pthread_barrier_wait(&barrier);
        pthread_barrier_wait(&barrier);
    }
    for (size_t index = 0; index < sizeof all / sizeof *all; index++)
        pthread_join(threads[index], NULL);
}
