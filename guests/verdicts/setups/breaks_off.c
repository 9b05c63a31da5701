// Runs two threads, which race if the first argument is "race". The second argument says what follows:
// "gate" is a call that ends every recording, "read" takes in 64 MiB, "share" writes to a shared mapping,
// and "kill" kills the recorder.
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static volatile int shared;

static void *work(void *races)
{
    if (races)
        shared = 1;
    return NULL;
}

int main(int argc, char **argv)
{
    static char buffer[1 << 20];
    if (argc != 3)
        return 2;
    pthread_t threads[2];
    for (int at = 0; at < 2; at++)
        pthread_create(&threads[at], NULL, work, strcmp(argv[1], "race") ? NULL : argv);
    for (int at = 0; at < 2; at++)
        pthread_join(threads[at], NULL);
    if (!strcmp(argv[2], "gate")) {
        unsigned number = 20;
        __asm__ volatile("int $0x80" : "+a"(number) : : "memory");
    }
    if (!strcmp(argv[2], "share")) {
        int file = memfd_create("shared", 0);
        if (ftruncate(file, 4096) == 0)
            ++*(volatile char *)mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    }
    if (!strcmp(argv[2], "kill"))
        kill(getppid(), SIGKILL);
    for (int zero = open("/dev/zero", O_RDONLY), at = 0; !strcmp(argv[2], "read") && at < 64; at++)
        if (read(zero, buffer, sizeof buffer) < 0)
            return 1;
    puts("done");
    return 0;
}
