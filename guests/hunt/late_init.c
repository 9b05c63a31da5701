// A server starts a timer thread that flushes the log on every second tick, and opens the log.
//
// Bug (order, depth 1): the thread is started before the log is opened. If the first flush comes first, it dereferences
// a null pointer. `fixed` opens the log before it starts the thread.
#include <pthread.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TICKS = 2, TICK_US = 2000 };

struct log {
    pthread_mutex_t lock;
    int buffered, written;
};

static struct log *server_log;

static void open_log(void)
{
    struct log *log = calloc(1, sizeof *log);
    pthread_mutex_init(&log->lock, NULL);
    server_log = log;
}

static void flush_log(void)
{
    pthread_mutex_lock(&server_log->lock);
    server_log->written += server_log->buffered;
    server_log->buffered = 0;
    pthread_mutex_unlock(&server_log->lock);
}

static void *run_timer(void *argument)
{
    for (int tick = 1; tick <= TICKS; tick++) {
        usleep(TICK_US);
        if (tick % 2 == 0)
            flush_log();
    }
    return argument;
}

int main(int argc, char **argv)
{
    bool fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    pthread_t timer;
    if (fixed)
        open_log();
    pthread_create(&timer, NULL, run_timer, NULL);
    if (!fixed)
        open_log();
    pthread_mutex_lock(&server_log->lock);
    server_log->buffered++;
    pthread_mutex_unlock(&server_log->lock);
    pthread_join(timer, NULL);
    flush_log();
    return server_log->written != 1;
}
