// Prints what the functions that the preloaded runtime implements itself do in their corners. A recording must print what a native run
// does. The argument is the path of waiting_plugin.c's library.
#define _GNU_SOURCE
#include <aio.h>
#include <dlfcn.h>
#include <errno.h>
#include <error.h>
#include <link.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#pragma GCC diagnostic ignored "-Wdeprecated-declarations"

enum { OPENERS = 4, ROUNDS = 10 };

sem_t asked, answered;
static pthread_barrier_t opened;

static void *nothing(void *unused) { return unused; }
static void on_signal(int number) { (void)number; }
static int count(struct dl_phdr_info *info, size_t size, void *data) { return (void)info, (void)size, !data; }

static long in_thread(void *(*routine)(void *))
{
    pthread_t thread;
    void *result;
    pthread_create(&thread, NULL, routine, NULL);
    pthread_join(thread, &result);
    return (long)result;
}

// The thread is older than the `dlopen` whose constructor and destructor wait for it.
static void *serve(void *unused)
{
    for (int call = 0; call < 2; call++) {
        sem_wait(&asked);
        printf("served: %s %ld %d\n", strerror(ENOENT), in_thread(nothing), dl_iterate_phdr(count, NULL));
        sem_post(&answered);
    }
    return unused;
}

static void loader(const char *path)
{
    pthread_t server;
    pthread_create(&server, NULL, serve, NULL);
    printf("dlclose: %d\n", dlclose(dlopen(path, RTLD_NOW)));
    pthread_join(server, NULL);
}

// A shell that has inherited another call's pipe has a descriptor that its own shell does not need.
static void *open_together(void *unused)
{
    long inherited = 0;
    for (int round = 0; round < ROUNDS; round++) {
        pthread_barrier_wait(&opened);
        FILE *shell = popen("for fd in /proc/$$/fd/[3-9] /proc/$$/fd/??; do test -p $fd && echo; done", "r");
        inherited += fgetc(shell) != EOF;
        pthread_barrier_wait(&opened);
        pclose(shell);
    }
    return (char *)unused + inherited;
}

static void pipes(void)
{
    pthread_t threads[OPENERS];
    long inherited = 0;
    pthread_barrier_init(&opened, NULL, OPENERS);
    for (int index = 0; index < OPENERS; index++)
        pthread_create(&threads[index], NULL, open_together, NULL);
    for (int index = 0; index < OPENERS; index++) {
        void *result;
        pthread_join(threads[index], &result);
        inherited += (long)result;
    }
    printf("inherited pipes: %ld\n", inherited);

    FILE *shell = popen("true", "rb");
    printf("unknown letter: %d\n", shell == NULL && errno == EINVAL);

    shell = popen("cat >/dev/null", "w");
    fputs("pending", shell);
    fflush(NULL);
    printf("left by fflush(NULL): %td\n", shell->_IO_write_ptr - shell->_IO_write_base);
    printf("pclose: %d\n", pclose(shell));

    signal(SIGPIPE, SIG_IGN);
    shell = popen("exit 0", "w");
    while (write(fileno(shell), "x", 1) == 1) {
    }
    fputs("pending", shell);
    printf("pclose after a failed flush: %d\n", pclose(shell));
}

static void *cancelled(void *unused)
{
    pthread_cancel(pthread_self());
    error(0, ENOENT, "no cancellation point");
    pclose(popen("true", "r"));
    sem_post(&answered);
    pthread_testcancel();
    return unused;
}

int main(int argc, char **argv)
{
    sem_init(&asked, 0, 0);
    sem_init(&answered, 0, 0);
    closefrom(3);
    loader(argv[argc - 1]);
    pipes();

    fflush(stdout);
    long result = in_thread(cancelled);
    printf("cancelled: %ld, after both calls: %d\n", result, sem_trywait(&answered) == 0);

    struct sigaction action;
    for (int interrupts = 1; interrupts >= 0; interrupts--) {
        siginterrupt(SIGUSR1, interrupts);
        signal(SIGUSR1, on_signal);
        sigaction(SIGUSR1, NULL, &action);
        printf("siginterrupt %d restarts: %d\n", interrupts, !!(action.sa_flags & SA_RESTART));
    }

    struct aiocb request = {.aio_fildes = 1, .aio_reqprio = -1, .aio_sigevent.sigev_notify = SIGEV_NONE};
    int submitted = aio_write(&request);
    printf("invalid priority: %d %d\n", submitted, aio_error(&request) == EINVAL);
    return 0;
}
