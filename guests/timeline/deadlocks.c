// One deadlock of each kind, and a correct twin of each: `deadlocks KIND` hangs, and `deadlocks KIND twin` ends.
// The tests find lines by the names in the comments. The program prints a dot when it has started its threads, and
// one before each wait that a spinning thread hides from an observer.
#define _GNU_SOURCE
#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

static int twin;
static pthread_mutex_t A = PTHREAD_MUTEX_INITIALIZER, B = PTHREAD_MUTEX_INITIALIZER;
static pthread_rwlock_t table = PTHREAD_RWLOCK_INITIALIZER;
static pthread_spinlock_t spin;
static pthread_barrier_t meeting;
static struct { int length; pthread_mutex_t lock; pthread_cond_t filled; } queue;
static sem_t tokens;
static pthread_t threads[3];

// Makes sure that both threads hold their first lock. A twin that takes them in one order could not get here.
static void meet(void) { if (!twin) pthread_barrier_wait(&meeting); }

static void *take_a_b(void *unused) {
    pthread_mutex_lock(&A);  // first A
    meet();
    pthread_mutex_lock(&B);  // then B
    pthread_mutex_unlock(&B);
    pthread_mutex_unlock(&A);
    return unused;
}

static void *take_b_a(void *unused) {
    if (twin) return take_a_b(unused);
    pthread_mutex_lock(&B);  // first B
    meet();
    pthread_mutex_lock(&A);  // then A
    return unused;
}

static void *read_then_spin(void *unused) {
    pthread_rwlock_rdlock(&table);  // reads the table
    meet();
    if (twin) pthread_rwlock_unlock(&table);
    write(1, ".", 1);
    pthread_spin_lock(&spin);  // spins
    pthread_spin_unlock(&spin);
    return unused;
}

static void *spin_then_write(void *unused) {
    pthread_spin_lock(&spin);
    meet();
    write(1, ".", 1);
    pthread_rwlock_wrlock(&table);  // writes the table
    pthread_rwlock_unlock(&table);
    pthread_spin_unlock(&spin);
    return unused;
}

static void *lock_twice(void *unused) {
    pthread_mutex_lock(&A);  // once
    if (twin) pthread_mutex_unlock(&A);
    pthread_mutex_lock(&A);  // twice
    pthread_mutex_unlock(&A);
    return unused;
}

static void *end_with_lock(void *unused) {
    pthread_mutex_lock(&A);  // never unlocked
    pthread_barrier_wait(&meeting);
    if (twin) pthread_mutex_unlock(&A);
    return unused;
}

static void *lock_after_meeting(void *unused) {
    pthread_barrier_wait(&meeting);
    pthread_mutex_lock(&A);  // abandoned
    pthread_mutex_unlock(&A);
    return unused;
}

// The signal comes before the wait, which has no predicate.
static void *produce(void *unused) {
    pthread_mutex_lock(&queue.lock);
    queue.length++;
    pthread_cond_signal(&queue.filled);
    pthread_mutex_unlock(&queue.lock);
    pthread_barrier_wait(&meeting);
    return unused;
}

static void *consume(void *unused) {
    pthread_barrier_wait(&meeting);
    pthread_mutex_lock(&queue.lock);
    if (!twin || queue.length == 0) pthread_cond_wait(&queue.filled, &queue.lock);  // lost wake-up
    pthread_mutex_unlock(&queue.lock);
    return unused;
}

static void *post_once(void *unused) {
    for (int posts = 0; posts <= twin; posts++) sem_post(&tokens);
    return unused;
}

static void *wait_twice(void *unused) {
    sem_wait(&tokens);
    sem_wait(&tokens);  // no token
    return unused;
}

static void *arrive(void *unused) {
    pthread_barrier_wait(&meeting);  // alone
    return unused;
}

static void *stay_away(void *unused) { return twin ? arrive(unused) : unused; }

static void *join_with_lock(void *unused) {
    pthread_mutex_lock(&A);  // held over the join
    pthread_create(&threads[2], NULL, lock_after_meeting, NULL);
    pthread_barrier_wait(&meeting);
    if (twin) pthread_mutex_unlock(&A);
    pthread_join(threads[2], NULL);  // joins
    return unused;
}

static void *nothing(void *unused) { return unused; }

// Two processes take two process-shared mutexes in opposite orders.
static int processes(void) {
    struct { pthread_mutex_t locks[2]; sem_t ready[2]; } *shared =
        mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pthread_mutexattr_t attributes;
    pthread_mutexattr_init(&attributes);
    pthread_mutexattr_setpshared(&attributes, PTHREAD_PROCESS_SHARED);
    for (int i = 0; i < 2; i++) pthread_mutex_init(&shared->locks[i], &attributes), sem_init(&shared->ready[i], 1, 0);
    int is_child = fork() == 0, first = is_child && !twin;
    if (is_child) write(1, ".", 1);
    pthread_mutex_lock(&shared->locks[first]);
    if (!twin) sem_post(&shared->ready[is_child]), sem_wait(&shared->ready[!is_child]);
    pthread_mutex_lock(&shared->locks[!first]);  // of the other process
    pthread_mutex_unlock(&shared->locks[!first]);
    pthread_mutex_unlock(&shared->locks[first]);
    if (!is_child) wait(NULL);
    return 0;
}

// A thread that is waiting for work, while another may still bring some.
static void *sleep_for_ever(void *unused) {
    pthread_barrier_wait(&meeting);
    if (!twin) pause();
    return unused;
}

static void *wait_for_work(void *unused) {
    pthread_barrier_wait(&meeting);
    if (!twin) sem_wait(&tokens);  // idle
    return unused;
}

int main(int count, char **arguments) {
    static const struct { const char *name; void *(*routines[2])(void *); } kinds[] = {
        {"mutexes", {take_a_b, take_b_a}},    {"rwlock", {read_then_spin, spin_then_write}},
        {"self", {lock_twice, nothing}},      {"abandoned", {end_with_lock, lock_after_meeting}},
        {"condition", {produce, consume}},    {"semaphore", {post_once, wait_twice}},
        {"barrier", {arrive, stay_away}},     {"join", {join_with_lock, nothing}},
        {"idle", {sleep_for_ever, wait_for_work}},
    };
    twin = count > 2;
    pthread_barrier_init(&meeting, NULL, 2);
    pthread_spin_init(&spin, PTHREAD_PROCESS_PRIVATE);
    sem_init(&tokens, 0, 0);
    if (strcmp(arguments[1], "processes") == 0) return processes();
    for (unsigned kind = 0; kind < sizeof kinds / sizeof *kinds; kind++) {
        if (strcmp(arguments[1], kinds[kind].name) != 0) continue;
        for (int i = 0; i < 2; i++) pthread_create(&threads[i], NULL, kinds[kind].routines[i], NULL);
        write(1, ".", 1);
        for (int i = 0; i < 2; i++) pthread_join(threads[i], NULL);  // main joins
        return 0;
    }
    return 2;
}
