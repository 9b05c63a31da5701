/* Scans a thread's whole stack as V8's garbage collector does, with a lock for each word that is not zero. The stack
   holds the thread-local storage, a mutex in use, and the remains of another. */
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <time.h>

static pthread_mutex_t table = PTHREAD_MUTEX_INITIALIZER;

__attribute__((noinline)) static void use(pthread_mutex_t *mutex) {
    pthread_mutex_lock(mutex);
    pthread_mutex_unlock(mutex);
}

__attribute__((noinline)) static void leave_mutex_behind(void) {
    /* The padding keeps the mutex below the frames of the calls that follow. */
    struct {
        pthread_mutex_t mutex;
        char padding[2048];
    } frame = {PTHREAD_MUTEX_INITIALIZER, {0}};
    use(&frame.mutex);
}

static void *scan(void *name) {
    pthread_attr_t attributes;
    void *base;
    size_t size;
    pthread_getattr_np(pthread_self(), &attributes);
    pthread_attr_getstack(&attributes, &base, &size);
    pthread_attr_destroy(&attributes);
    pthread_mutex_t live = PTHREAD_MUTEX_INITIALIZER;
    use(&live);
    leave_mutex_behind();
    long words = 0, addresses = 0;
    volatile uint64_t *end = (uint64_t *)((char *)base + size);
    for (volatile uint64_t *at = (uint64_t *)((uintptr_t)&live - 4096); at < end; at++) {
        uint64_t word = *at;
        if (word)
            use(&table);
        words += word != 0;
        addresses += word >> 40 && !(word >> 47);
    }
    printf("%s: %ld words, %ld like addresses\n", (char *)name, words, addresses);
    return NULL;
}

int main(void) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    printf("%ld\n", now.tv_nsec);
    pthread_t thread;
    pthread_create(&thread, NULL, scan, "second");
    pthread_join(thread, NULL);
    scan("first");
    return 0;
}
