// Two threads with different rights use a page with a protection key, until the file `stop` exists. Without keys, both may read.
#define _GNU_SOURCE
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

static volatile long *page;
static int key;
static sigjmp_buf denied;

static void on_fault(int signal)
{
    siglongjmp(denied, signal);
}

static void *intrude(void *unused)
{
    for (;; usleep(1000))
        if (!sigsetjmp(denied, 1))
            (void)*page;
    return unused;
}

int main(void)
{
    page = mmap(NULL, 4096, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    key = pkey_alloc(0, PKEY_DISABLE_ACCESS);
    pkey_mprotect((void *)page, 4096, PROT_READ | PROT_WRITE, key);
    signal(SIGSEGV, on_fault);
    pthread_t thread;
    pthread_create(&thread, NULL, intrude, NULL);
    if (key > 0)
        pkey_set(key, 0);
    for (; access("stop", F_OK) != 0; usleep(5000)) {
        dprintf(1, "%ld\n", ++*page);
        pkey_mprotect((void *)page, 4096, PROT_READ | PROT_WRITE, key);
    }
}
