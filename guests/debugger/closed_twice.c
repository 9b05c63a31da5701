// A thread closes a descriptor twice, and may thus close that of the main thread.
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void *session(void *arg) {
    int fd = open("/dev/null", O_RDONLY);
    close(fd);
    close(fd); /* the bug */
    return NULL;
}

int main(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, session, NULL);
    int log = open("/dev/null", O_WRONLY);
    if (write(log, "x", 1) != 1) {
        perror("write");
        abort();
    }
    close(log);
    pthread_join(thread, NULL);
}
