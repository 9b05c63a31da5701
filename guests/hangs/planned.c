// Threads that wait for each other as their arguments say; crates/cli/tests/cli/timeline/random.rs describes those.
#include <pthread.h>
#include <semaphore.h>
#include <unistd.h>

enum { MOST = 8 };
enum { STYLE, RELEASER, ACTION, TARGET };

static struct worker {
    pthread_t thread;
    pthread_mutex_t mutex;
    pthread_rwlock_t rwlock;
    sem_t token, done;
    int is_done;
} workers[MOST];
static char **plan;
static int count;
static pthread_barrier_t ready;
static pthread_mutex_t state = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;

static void dot(void) {
    if (write(1, ".", 1) != 1) _exit(1);
}

static void take(int index, int is_first) {
    struct worker *worker = &workers[index];
    if (plan[index][STYLE] == 'h') sem_wait(&worker->token);
    else if (plan[index][STYLE] != 'r') pthread_mutex_lock(&worker->mutex);
    else if (is_first) pthread_rwlock_rdlock(&worker->rwlock);
    else pthread_rwlock_wrlock(&worker->rwlock);
}

static void release(int index) {
    if (plan[index][STYLE] == 'h') sem_post(&workers[index].token);
    else if (plan[index][STYLE] == 'r') pthread_rwlock_unlock(&workers[index].rwlock);
    else pthread_mutex_unlock(&workers[index].mutex);
}

static void act(char action, int target) {
    if (action == 's') sleep(3600);
    if (action == 'l') take(target, 0), release(target);
    if (action == 'a') sem_wait(&workers[target].done), sem_post(&workers[target].done);
    if (action == 'b') {
        pthread_mutex_lock(&state);
        while (!workers[target].is_done) pthread_cond_wait(&changed, &state);
        pthread_mutex_unlock(&state);
    }
}

static void *work(void *argument) {
    int own = (struct worker *)argument - workers;
    take(own, 1);
    pthread_barrier_wait(&ready);
    dot();
    act(plan[own][ACTION], plan[own][TARGET] - '0');
    for (int index = 0; index < count; index++)
        if (plan[index][RELEASER] - '0' == own) release(index);
    sem_post(&workers[own].done);
    pthread_mutex_lock(&state);
    workers[own].is_done = 1;
    pthread_cond_broadcast(&changed);
    pthread_mutex_unlock(&state);
    dot();
    return NULL;
}

int main(int words, char **arguments) {
    count = words - 1;
    plan = arguments + 1;
    pthread_barrier_init(&ready, NULL, count);
    for (int index = 0; index < count; index++) sem_init(&workers[index].token, 0, 1), sem_init(&workers[index].done, 0, 0);
    for (int index = 1; index < count; index++) pthread_create(&workers[index].thread, NULL, work, &workers[index]);
    work(workers);
    for (int index = 1; index < count; index++) pthread_join(workers[index].thread, NULL);
}
