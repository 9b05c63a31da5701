// Two threads open and close streams of each kind, so that a preemption is likely to fall inside those calls.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

static void *open_and_close(void *result) {
    for (int round = 0; round < 2000; round++) {
        char buffer[8];
        FILE *streams[] = {
            fopencookie(NULL, "w", (cookie_io_functions_t){0}),
            fmemopen(buffer, sizeof buffer, "w"),
            round % 50 ? NULL : fopen("/dev/null", "w"),
        };
        for (size_t index = 0; index < sizeof streams / sizeof *streams; index++) {
            if (streams[index] && fclose(streams[index])) abort();
        }
    }
    return result;
}

int main(void) {
    pthread_t other;
    pthread_create(&other, NULL, open_and_close, NULL);
    open_and_close(NULL);
    pthread_join(other, NULL);
    puts("done");
}
