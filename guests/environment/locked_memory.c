/* mlockall without CAP_IPC_LOCK, under a limit of 8 MiB. */
#include <errno.h>
#include <linux/capability.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/shm.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PAGE = 4096, MIB = 1 << 20 };

static char key[PAGE];

/* MS_INVALIDATE is refused for locked pages. */
static int is_locked(const void *address) {
    return msync((void *)((size_t)address & -(size_t)PAGE), PAGE, MS_INVALIDATE) && errno == EBUSY;
}

static char *fresh(size_t length) { return mmap(0, length, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0); }

static void *segment(size_t length) {
    int id = shmget(IPC_PRIVATE, length, 0600);
    void *start = shmat(id, NULL, 0);
    shmctl(id, IPC_RMID, NULL);
    return start;
}

static int error_of(int flags) { return mlockall(flags) ? errno : 0; }

static void future(int flags) {
    int error = error_of(flags);
    unsigned char is_present;
    char *small = fresh(PAGE), *more = sbrk(2 * PAGE);
    mincore(small, PAGE, &is_present);
    printf("future %d: mapping %d, present %d, break %d, ", error, is_locked(small), is_present & 1, is_locked(more + PAGE));
    printf("too much %d", fresh(16 * MIB) == MAP_FAILED && errno == EAGAIN);
    printf(" %d, ", sbrk(16 * MIB) == (void *)-1);
    printf("segment %d %d, ", is_locked(segment(PAGE)), segment(16 * MIB) == (void *)-1);
    int status;
    if (fork() == 0) _exit(is_locked(fresh(PAGE)));
    wait(&status);
    munlockall();
    printf("child %d, afterwards %d\n", WEXITSTATUS(status), is_locked(small) + is_locked(fresh(PAGE)));
}

int main(void) {
    struct __user_cap_header_struct header = {_LINUX_CAPABILITY_VERSION_3, 0};
    struct __user_cap_data_struct capabilities[2];
    syscall(SYS_capget, &header, capabilities);
    capabilities[0].effective &= ~CAP_TO_MASK(CAP_IPC_LOCK);
    if (syscall(SYS_capset, &header, capabilities) || setrlimit(RLIMIT_MEMLOCK, &(struct rlimit){8 * MIB, 8 * MIB}))
        return perror("limit"), 2;
    char *large = fresh(16 * MIB), *block = malloc(100);
    int error = error_of(MCL_CURRENT);
    printf("too large %d, locked %d\n", error == ENOMEM, is_locked(key));
    munmap(large, 16 * MIB);
    error = error_of(MCL_CURRENT);
    printf("current %d: data %d, heap %d, stack %d, later %d\n", error, is_locked(key), is_locked(block),
           is_locked(&header), is_locked(fresh(PAGE)));
    future(MCL_CURRENT | MCL_FUTURE);
    future(MCL_FUTURE | MCL_ONFAULT);
    setrlimit(RLIMIT_MEMLOCK, &(struct rlimit){0, 0});
    printf("forbidden %d, invalid %d\n", error_of(MCL_FUTURE) == EPERM, error_of(MCL_ONFAULT) == EINVAL);
}
