// What the programs for the race detector share: two threads that do one thing
// each, chosen by the first argument.
//
// These programs race on purpose. A line whose access races ends in a comment
// `race TAG`; which of them race in which case stands in expected.toml, next to
// the ordered twin of the case, which has no pair at all. So that each run has the
// same pairs, however its threads were scheduled:
//
// - a racing location is accessed in one place by each of the two threads, and
//   else only where the other one has not been created or was joined;
// - no recorded event depends on a value that races;
// - where an edge in one direction would hide the race in the other, a semaphore
//   behind or before the access (never between the two) makes the direction fixed.
#ifndef TWINS_H
#define TWINS_H

#include "../transcript.h"
#include <semaphore.h>
#include <sys/stat.h>

// The cases that run with musl use none of these extensions of glibc.
#ifndef __GLIBC__
static inline int lacking(int first, ...)
{
    exit(first);
}
#define pthread_clockjoin_np(...) lacking(98, __VA_ARGS__)
#define pthread_cond_clockwait(...) lacking(98, __VA_ARGS__)
#define pthread_mutex_clocklock(...) lacking(98, __VA_ARGS__)
#define pthread_rwlock_clockrdlock(...) lacking(98, __VA_ARGS__)
#define pthread_rwlock_clockwrlock(...) lacking(98, __VA_ARGS__)
#define sem_clockwait(...) lacking(98, __VA_ARGS__)
#define PTHREAD_MUTEX_ADAPTIVE_NP PTHREAD_MUTEX_NORMAL
#define mallopt(option, value) abs(value)
#endif

typedef void *(*work)(void *);

struct twins {
    const char *name;
    work one, other;
};

static inline void *idle(void *argument)
{
    return argument;
}

static inline pthread_t started(work how)
{
    pthread_t thread;
    must(pthread_create(&thread, NULL, how, NULL));
    return thread;
}

static inline void ended(pthread_t thread)
{
    must(pthread_join(thread, NULL));
}

// A second thread runs `other` while the first one runs `one`, neither of them main's.
static inline void side_by_side(work one, work other, void *argument)
{
    pthread_t first, second;
    must(pthread_create(&first, NULL, one, argument));
    must(pthread_create(&second, NULL, other, argument));
    must(pthread_join(first, NULL));
    must(pthread_join(second, NULL));
}

static inline const struct twins *chosen(const struct twins *all, size_t count, const char *name)
{
    for (size_t at = 0; at < count; at++)
        if (is(all[at].name, name))
            return &all[at];
    fprintf(stderr, "no case is called %s\n", name);
    exit(98);
}

// The whole of a main that does nothing else.
#define run_chosen(all)                                                                              \
    do {                                                                                             \
        const struct twins *it_ = chosen(all, sizeof(all) / sizeof *(all), word(argc, argv, 1, "")); \
        side_by_side(it_->one, it_->other, NULL);                                                    \
        printf("%s\n", it_->name);                                                                   \
    } while (0)

// Once a thread has waited with a mutex, the detector ends a segment at each unlock of it, needed or not.
static inline void each_unlock_counts(pthread_mutex_t *mutex)
{
    static pthread_cond_t never = PTHREAD_COND_INITIALIZER;
    const struct timespec long_ago = { 0, 0 };
    must(pthread_mutex_lock(mutex));
    must_be(pthread_cond_timedwait(&never, mutex, &long_ago) == ETIMEDOUT);
    must(pthread_mutex_unlock(mutex));
}

// The benchmark also runs these programs under ThreadSanitizer.
#ifndef __has_feature
#define __has_feature(name) 0
#endif
#if defined(__SANITIZE_THREAD__) || __has_feature(thread_sanitizer)
#define UNDER_TSAN 1
#else
#define UNDER_TSAN 0
#endif

// In one of two threads beside the main thread, waits until the other has ended, by nothing that orders the two. A fixed
// sleep is too short on a busy machine. The caller must be the later thread, or the other may not exist yet.
// The folder has two links and one for each thread, and ThreadSanitizer has a thread of its own.
// The last sleep lets a replay catch up with the other thread's end.
static inline void outlive_the_other(void)
{
    struct stat threads;
    do {
        must_be(stat("/proc/self/task", &threads) == 0);
        usleep(5000);
    } while (threads.st_nlink > 4 + UNDER_TSAN);
}

static inline void post(sem_t *semaphore)
{
    must_be(sem_post(semaphore) == 0);
}

static inline void await(sem_t *semaphore)
{
    while (sem_wait(semaphore) != 0)
        must_be(errno == EINTR);
}

#endif
