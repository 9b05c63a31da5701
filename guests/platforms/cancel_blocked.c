/* Cancels a thread that is blocked in the kernel. From 2.41 on, glibc does that only if the PC is in its own stub.
 *
 * cancel_blocked read|cond|sem|sleep|poll|accept|join|write|fgets|disabled */
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
static sem_t never, started;
static pthread_t first;
static int ends[2], listener, cleaned_up;
static FILE *stream;
static const char *call;

static int is(const char *name)
{
    return strcmp(call, name) == 0;
}

static void clean_up(void *unused)
{
    (void)unused;
    cleaned_up++;
}

static void block(void)
{
    static char bytes[4096];
    if (is("read"))
        printf("read %zd\n", read(ends[0], bytes, 1));
    if (is("cond"))
        for (pthread_mutex_lock(&mutex);;)
            pthread_cond_wait(&condition, &mutex);
    if (is("sem"))
        sem_wait(&never);
    if (is("sleep"))
        sleep(100);
    if (is("poll"))
        poll(&(struct pollfd){ends[0], POLLIN, 0}, 1, -1);
    if (is("accept"))
        accept(listener, NULL, NULL);
    if (is("join"))
        pthread_join(first, NULL);
    while (is("write") && write(ends[1], bytes, sizeof bytes) > 0) {}
    if (is("fgets") && fgets(bytes, sizeof bytes, stream))
        puts(bytes);
    if (is("disabled")) {
        printf("read %zd\n", read(ends[0], bytes, 1));
        pthread_setcancelstate(PTHREAD_CANCEL_ENABLE, NULL);
        pause();
    }
}

static void *blocked(void *unused)
{
    if (is("disabled"))
        pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, NULL);
    pthread_cleanup_push(clean_up, NULL);
    sem_post(&started);
    block();
    pthread_cleanup_pop(0);
    return unused;
}

int main(int count, char **arguments)
{
    /* An address without a path makes the kernel choose an abstract one. */
    struct sockaddr any = {.sa_family = AF_UNIX};
    listener = socket(AF_UNIX, SOCK_STREAM, 0);
    if (count != 2 || pipe(ends) || bind(listener, &any, sizeof any.sa_family) || listen(listener, 1))
        return 2;
    call = arguments[1];
    stream = fdopen(ends[0], "r");
    first = pthread_self();
    sem_init(&never, 0, 0);
    sem_init(&started, 0, 0);

    pthread_t thread;
    void *result;
    pthread_create(&thread, NULL, blocked, NULL);
    sem_wait(&started);
    /* Time to reach the kernel. The output is the same if the thread is slower. */
    usleep(20000);
    pthread_cancel(thread);
    if (is("disabled") && write(ends[1], "x", 1) != 1)
        return 2;
    pthread_join(thread, &result);
    printf("cancelled: %d, cleaned up: %d\n", result == PTHREAD_CANCELED, cleaned_up);
}
