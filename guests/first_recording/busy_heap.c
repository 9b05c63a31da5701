// Threads come and go, exchange blocks of all sizes, grow and shrink their arenas, and fork. Prints a hash of every address.
#include <malloc.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

enum { WAVES = 3, THREADS = 20, STEPS = 1500, SLOTS = 64, LARGE_BLOCKS = 700 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_key_t key;
static sem_t finished;
static void *shared[SLOTS];
static unsigned long total;

static unsigned long fill_two_heaps(void) {
    void *blocks[LARGE_BLOCKS];
    unsigned long hash = 0;
    for (int i = 0; i < LARGE_BLOCKS; i++) hash = hash * 31 + (unsigned long)(blocks[i] = malloc(100000));
    for (int i = LARGE_BLOCKS; i--;) free(blocks[i]);
    return hash;
}

static void allocate_in_child(void) {
    pid_t child = fork();
    if (child == 0) _exit(dprintf(1, "child %p\n", malloc(3000)) < 0);
    waitpid(child, NULL, 0);
}

static void *work(void *number) {
    unsigned seed = (unsigned long)number;
    unsigned long hash = seed < 2 ? fill_two_heaps() : 0;
    void *own[SLOTS] = {0};
    pthread_setspecific(key, malloc(2000));
    for (int step = 0; step < STEPS; step++) {
        int slot = rand_r(&seed) % SLOTS, kind = rand_r(&seed) % 2000;
        size_t size = 1 + rand_r(&seed) % (kind < 10 ? 1 << 20 : kind < 400 ? 4000 : 100);
        if (kind % 4) free(own[slot]), own[slot] = kind % 3 ? malloc(size) : calloc(size, 1);
        else own[slot] = realloc(own[slot], size);
        *(char *)own[slot] = 1;
        hash = hash * 31 + (unsigned long)own[slot];
        if (kind == 11) hash += mallinfo2().uordblks + malloc_trim(0) + (unsigned long)malloc(1L << 60);
        if (kind == 12 && slot < 16) allocate_in_child();
        if (kind % 50) continue;
        pthread_mutex_lock(&lock);
        void *other = shared[slot];
        shared[slot] = own[slot], own[slot] = other;
        pthread_mutex_unlock(&lock);
    }
    pthread_mutex_lock(&lock);
    total += hash;
    pthread_mutex_unlock(&lock);
    sem_post(&finished);
    return NULL;
}

int main(void) {
    pthread_key_create(&key, free);
    sem_init(&finished, 0, 0);
    for (long wave = 0; wave < WAVES; wave++) {
        pthread_t threads[THREADS];
        for (long i = 0; i < THREADS; i++) pthread_create(&threads[i], NULL, work, (void *)(wave * THREADS + i));
        for (int i = 0; i < THREADS; i++) i % 2 ? pthread_join(threads[i], NULL) : pthread_detach(threads[i]);
        for (int i = 0; i < THREADS; i++) sem_wait(&finished);
    }
    printf("%lx\n", total);
}
