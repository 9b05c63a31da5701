// Runs more generated code than the code cache holds, while other threads wait, read and compute. Prints the number of runs.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { BYTES = 1 << 20, ROUNDS = 300 };
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static atomic_int is_done;
static int ends[2];

static void *wait_for_lock(void *unused)
{
    pthread_mutex_lock(&lock);
    return unused;
}

static void *read_pipe(void *unused)
{
    char byte;
    return read(ends[0], &byte, 1) == 1 ? unused : ends;
}

static void *poll_flag(void *unused)
{
    while (!is_done)
        usleep(1000);
    return unused;
}

int main(void)
{
    void *(*routines[])(void *) = {wait_for_lock, read_pipe, poll_flag};
    pthread_t threads[3];
    pthread_mutex_lock(&lock);
    if (pipe(ends) != 0)
        return 1;
    for (int index = 0; index < 3; index++)
        pthread_create(&threads[index], NULL, routines[index], NULL);
    int right = 0;
    for (long round = 0; round < ROUNDS; round++) {
        unsigned char *code = mmap(NULL, BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        int at = 0;
        for (; at + 10 < BYTES; at += 10) {
            memcpy(code + at, "\x48\xB8", 2); // movabs rax
            memcpy(code + at + 2, &round, 8);
        }
        code[at] = 0xC3;
        mprotect(code, BYTES, PROT_READ | PROT_EXEC);
        right += ((long (*)(void))code)() == round;
        munmap(code, BYTES);
    }
    is_done = 1;
    pthread_mutex_unlock(&lock);
    close(ends[1]);
    for (int index = 0; index < 3; index++)
        pthread_join(threads[index], NULL);
    printf("%d\n", right);
}
