// SIGSYS is sent to threads that block it, while they start and while their system calls trap. The runtime gets a
// SIGSYS for each trapped call, and the kernel keeps only one of the two.
#include "../transcript.h"
#include <signal.h>
#include <sys/mman.h>

enum { ROUNDS = 300, CALLS = 20 };

// mov $SYS_getppid, %eax; syscall; ret. The runtime does not patch generated code, so this call always traps.
static const unsigned char CODE[] = {0xb8, 110, 0, 0, 0, 0x0f, 0x05, 0xc3};
static long (*trapped_getppid)(void);
static sigset_t set;

static void *receive(void *parent)
{
    siginfo_t info;
    for (int call = 0; call < CALLS; call++)
        must_be(trapped_getppid() == (long)parent);
    must_be(sigtimedwait(&set, &info, &(struct timespec){.tv_sec = 30}) == SIGSYS);
    must_be(info.si_pid == getpid() && info.si_uid == getuid());
    return NULL;
}

int main(void)
{
    void *page = mmap(NULL, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    must_be(page != MAP_FAILED);
    trapped_getppid = memcpy(page, CODE, sizeof CODE);
    must_be(sigaddset(&set, SIGSYS) == 0 && sigprocmask(SIG_BLOCK, &set, NULL) == 0);
    for (int round = 0; round < ROUNDS; round++) {
        pthread_t thread;
        must(pthread_create(&thread, NULL, receive, (void *)(long)getppid()));
        for (int call = 0; call < round % (3 * CALLS); call++)
            trapped_getppid();
        must(pthread_kill(thread, SIGSYS) || pthread_join(thread, NULL));
    }
    printf("%d signals taken\n", ROUNDS);
    return 0;
}
