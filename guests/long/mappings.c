// Makes mappings whose state a fork or /proc does not show. Uses them when the file `stop` exists.
// A feature that the kernel lacks leaves ordinary memory.
#define _GNU_SOURCE
#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/shm.h>
#include <unistd.h>

enum { PAGE = 4096, BYTES = 3 * PAGE, LAST = 2 * PAGE };
enum { DROPPABLE = 8, PAGEOUT = 21, GUARD_INSTALL = 102, MEMFD_SECRET = 447, MSEAL = 462 };

static char data[BYTES] __attribute__((aligned(PAGE))) = {1};
static sigjmp_buf recovery;

static char *map(int flags, int file)
{
    char *memory = mmap(NULL, BYTES, PROT_READ | PROT_WRITE, flags | (file < 0 ? MAP_ANONYMOUS : 0), file, 0);
    if (memory == MAP_FAILED)
        return map(MAP_PRIVATE, -1);
    memory[LAST] = 7;
    return memory;
}

static void on_fault(int number)
{
    siglongjmp(recovery, number);
}

static void show(const char *name, volatile char *place)
{
    if (sigsetjmp(recovery, 1) == 0)
        printf("%s %d\n", name, *place);
    else
        printf("%s faults\n", name);
}

int main(void)
{
    int file = syscall(MEMFD_SECRET, 0);
    char *secret = map(MAP_SHARED, ftruncate(file, BYTES) == 0 ? file : -1);
    char *droppable = map(DROPPABLE, -1);
    char *sealed = map(MAP_PRIVATE, -1);
    syscall(MSEAL, sealed, (long)BYTES, 0L);
    char *swapped = map(MAP_PRIVATE, -1);
    char *regrown = mremap(map(MAP_SHARED, -1), BYTES, PAGE, 0);
    data[LAST] = 7;
    madvise(data + PAGE, PAGE, GUARD_INSTALL);
    char *moved = map(MAP_PRIVATE, -1);
    madvise(moved + PAGE, PAGE, GUARD_INSTALL);
    moved = mremap(moved, BYTES, 400 * PAGE, MREMAP_MAYMOVE);
    int id = shmget(IPC_PRIVATE, PAGE, 0600);
    char *segment = shmat(id, NULL, 0);
    *segment = 7;
    shmdt(segment);
    char *holey = map(MAP_PRIVATE, -1);
    munmap(holey + PAGE, PAGE);
    madvise(holey, BYTES, MADV_DONTFORK);
    signal(SIGSEGV, on_fault);

    for (dprintf(1, "ready\n"); access("stop", F_OK) != 0; usleep(2000))
        madvise(swapped, BYTES, PAGEOUT);

    show("segment", shmat(id, NULL, 0));
    shmctl(id, IPC_RMID, NULL);
    show("secret", secret + LAST);
    show("swapped", swapped + LAST);
    show("regrown", (char *)mremap(regrown, PAGE, BYTES, MREMAP_MAYMOVE) + LAST);
    show("after a guard", data + LAST);
    show("after a hole", holey + LAST);
    show("droppable", droppable + LAST);
    mprotect(sealed, BYTES, PROT_NONE);
    show("sealed", sealed + LAST);
    show("moved guard", moved + PAGE);
}
