// Jobs that end badly. After one wildcard phase, whose line varies, the
// argument chooses the end:
//
//   segv, kill, abort, exit   rank 1 crashes, sends itself SIGKILL, calls
//                             MPI_Abort with code 7, or exits with status 3,
//                             while rank 0 waits in a wildcard receive and the
//                             other ranks poll
//   error                     likewise, but rank 1 makes a call that the
//                             library's error handler ends the job for
//   deadlock                  rank 0 prints "deadlocked"; all wait for ever
//   window                    one-sided communication, and a normal end
#include "common.h"
#include <signal.h>

enum { GO = 8, NEVER = 9 };

// Not static, so that the compiler does not know that it is null.
int *nowhere;

// `order` is the hash of the order in which rank 0 got its messages.
__attribute__((noinline)) static void fail_here(const char *how, unsigned order)
{
    // Volatile, so that a debugger can print it in an optimised build.
    volatile unsigned ticket = order % 1000000;
    if (strcmp(how, "segv") == 0)
        *nowhere = (int)ticket;
    else if (strcmp(how, "kill") == 0)
        kill(getpid(), SIGKILL);
    else if (strcmp(how, "abort") == 0)
        MPI_Abort(WORLD, 7);
    else if (strcmp(how, "exit") == 0)
        exit(3);
    else if (strcmp(how, "error") == 0)
        MPI_Send(&order, 1, MPI_UNSIGNED, size, GO, WORLD);
    check(!"a known way to fail");
}

static void wait_for_ever(void)
{
    int value;
    MPI_Recv(&value, 1, MPI_INT, MPI_ANY_SOURCE, NEVER, WORLD, MPI_STATUS_IGNORE);
}

static void fail(const char *how, unsigned order)
{
    if (rank == 0) {
        MPI_Send(&order, 1, MPI_UNSIGNED, 1, GO, WORLD);
        wait_for_ever();
    } else if (rank == 1) {
        MPI_Recv(&order, 1, MPI_UNSIGNED, 0, GO, WORLD, MPI_STATUS_IGNORE);
        usleep(50000); // lets the launcher pass rank 0's output on
        fail_here(how, order);
    } else {
        for (int found = 0; !found; usleep(100))
            MPI_Iprobe(MPI_ANY_SOURCE, NEVER, WORLD, &found, MPI_STATUS_IGNORE);
    }
}

static void window(void)
{
    static int exposed[4];
    MPI_Win win;
    MPI_Win_create(exposed, sizeof exposed, sizeof(int), MPI_INFO_NULL, WORLD, &win);
    MPI_Win_fence(0, win);
    MPI_Win_free(&win);
}

int main(int argc, char **argv)
{
    start(&argc, &argv, MPI_THREAD_SINGLE);
    check(argc == 2);
    unsigned order = 0;
    if (rank == 0) {
        order = receive_bursts(MPI_ANY_TAG, WORLD);
        note("ticket=%u", order % 1000000);
    } else {
        send_burst(0, 3, WORLD);
    }
    report("order");

    if (strcmp(argv[1], "window") == 0) {
        window();
    } else if (strcmp(argv[1], "deadlock") == 0) {
        if (rank == 0) {
            printf("deadlocked\n");
            fflush(stdout);
        }
        wait_for_ever();
    } else {
        fail(argv[1], order);
    }
    MPI_Finalize();
    return 0;
}
