/* aio_cancel cancels the requests that wait behind another one, and notifies of them. */
#include <aio.h>
#include <errno.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

enum { COUNT = 5 };

static struct aiocb reads[COUNT];
static char bytes[COUNT];
static sem_t notified;

static void notify(union sigval value) { sem_post(value.sival_ptr); }

static void cancel(int file, struct aiocb *request) {
    int result = aio_cancel(file, request);
    printf("%s:", result == AIO_CANCELED ? "cancelled" : result == AIO_NOTCANCELED ? "not cancelled" : "all done");
    for (int index = 0; index < COUNT; index++) {
        int error = aio_error(&reads[index]);
        printf(" %s", error == EINPROGRESS ? "-" : error == ECANCELED ? "x" : (char[]){bytes[index], 0});
    }
    putchar('\n');
}

static void await(int count) {
    while (count--) sem_wait(&notified);
}

int main(void) {
    int ends[2];
    if (pipe(ends) || sem_init(&notified, 0, 0)) return 2;
    for (int index = 0; index < COUNT; index++) {
        reads[index] = (struct aiocb){.aio_fildes = ends[0], .aio_buf = &bytes[index], .aio_nbytes = 1};
        reads[index].aio_sigevent = (struct sigevent){
            .sigev_notify = SIGEV_THREAD, .sigev_notify_function = notify, .sigev_value.sival_ptr = &notified};
        aio_read(&reads[index]);
    }
    cancel(ends[0], &reads[0]);
    cancel(ends[0], &reads[1]);
    await(1);
    if (write(ends[1], "a", 1) != 1) return 2;
    await(1);
    cancel(ends[0], &reads[0]);
    cancel(ends[0], NULL);
    await(2);
    if (write(ends[1], "b", 1) != 1) return 2;
    await(1);
    cancel(ends[0], NULL);
    printf("a cancelled request returns %zd\n", aio_return(&reads[1]));
}
