// Workers race on three kinds of shared memory and are replaced now and then, until the file `stop` exists.
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/shm.h>
#include <sys/wait.h>
#include <unistd.h>

enum { WORKERS = 3, KINDS = 3, WORDS = 8192, BYTES = WORDS * sizeof(long) };
static volatile unsigned long *shared[KINDS];

static void start_worker(void)
{
    if (fork() != 0)
        return;
    for (int round = 0; round < 40; round++, usleep(1000))
        for (int kind = 0; kind < KINDS; kind++)
            shared[kind][0] = shared[kind][0] * 31 + getpid() + shared[kind][shared[kind][0] % WORDS]++;
    _exit(0);
}

int main(void)
{
    int file = open("shared", O_RDWR | O_CREAT, 0600);
    int segment = shmget(IPC_PRIVATE, BYTES, 0600);
    shared[0] = mmap(NULL, BYTES, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    shared[1] = shmat(segment, NULL, 0);
    if (shmctl(segment, IPC_RMID, NULL) != 0 || ftruncate(file, BYTES) != 0)
        return 1;
    shared[2] = mmap(NULL, BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    for (int index = 0; index < WORKERS; index++)
        start_worker();
    while (wait(NULL) > 0) {
        dprintf(1, "%lx %lx %lx\n", shared[0][0], shared[1][0], shared[2][0]);
        if (access("stop", F_OK) != 0)
            start_worker();
    }
}
