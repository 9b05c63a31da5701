// The argument selects a program. `poison` and `nested` have a bug, and the others are correct.
#include <pthread.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER, outer = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static const char *mode;
static int *handed;
static volatile int shared;

static int is(const char *name) { return strcmp(mode, name) == 0; }

static void pass(pthread_mutex_t *mutex) {
    pthread_mutex_lock(mutex);
    pthread_mutex_unlock(mutex);
}

static void run_child(void) {
    char *words[] = {"/bin/true", NULL};
    pid_t child;
    int status;
    if (!is("vfork")) posix_spawn(&child, words[0], NULL, NULL, words, words + 1);
    else if ((child = vfork()) == 0) _exit(execv(words[0], words));
    if (waitpid(child, &status, 0) != child || status != 0) abort();
}

static void *work(void *unused) {
    if (is("queue")) {
        int *item = malloc(sizeof *item);
        *item = 7;
        pthread_mutex_lock(&lock);
        handed = item;
        pthread_mutex_unlock(&lock);
        pthread_cond_signal(&changed);
    } else if (is("nested")) { // The main thread gets ahead only if this one waits before the lock.
        pthread_mutex_lock(&outer);
        shared = 1;
        pthread_mutex_unlock(&outer);
    } else {
        run_child();
    }
    return unused;
}

int main(int argc, char **argv) {
    mode = argv[argc - 1];
    if (is("poison")) { // glibc leaves this word of a freed block alone.
        volatile long *volatile block = malloc(64);
        block[5] = 7;
        free((void *)block);
        return block[5] != 7;
    }
    pthread_t thread;
    pthread_create(&thread, NULL, work, NULL);
    if (is("queue")) {
        pthread_mutex_lock(&lock);
        while (!handed) pthread_cond_wait(&changed, &lock);
        pthread_mutex_unlock(&lock);
        if (*handed != 7) abort();
    } else if (is("nested")) {
        usleep(100000);
        pass(&outer);
        shared = 2;
    } else if (is("leave")) { // The process may end while the other thread's child is before its exec.
        pass(&lock);
        return 0;
    } else {
        run_child();
    }
    return pthread_join(thread, NULL);
}
