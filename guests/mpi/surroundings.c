/* Jobs that only a trace with inputs can replay, or that strain its gaps. The argument chooses one. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define WORLD MPI_COMM_WORLD
enum { MIB = 1 << 20 };
static int rank, size;
static char block[MIB];

static long number_in(const char *path, const char *format) {
    long number;
    FILE *file = fopen(path, "r");
    if (!file || fscanf(file, format, &number) != 1) abort();
    fclose(file);
    return number;
}

static void meminfo(void) {
    long least = number_in("/proc/meminfo", "MemTotal: %*d kB MemFree: %ld");
    MPI_Allreduce(MPI_IN_PLACE, &least, 1, MPI_LONG, MPI_MIN, WORLD);
    if (rank == 0) printf("%ld kB free\n", least);
}

/* The rest of the buffer is old stack. */
__attribute__((noipa)) static void stack(void) {
    int buffer[512];
    if (rank == 0) buffer[0] = 7;
    MPI_Bcast(buffer, 512, MPI_INT, 0, WORLD);
    if (rank == 1) printf("got %d\n", buffer[0]);
}

static void files(void) {
    long sum = number_in("input", "%ld");
    MPI_File parallel;
    MPI_Allreduce(MPI_IN_PLACE, &sum, 1, MPI_LONG, MPI_SUM, WORLD);
    MPI_File_open(WORLD, "parallel", MPI_MODE_CREATE | MPI_MODE_WRONLY, MPI_INFO_NULL, &parallel);
    MPI_File_write_at(parallel, 4 * rank, &rank, 1, MPI_INT, MPI_STATUS_IGNORE);
    MPI_File_close(&parallel);
    if (rank != 0) return;
    FILE *output = fopen("output", "w");
    fprintf(output, "%ld\n", sum);
    fclose(output);
    printf("sum %ld\n", sum);
}

/* Each rank stores into the part of its neighbour. */
static void shared(void) {
    int *own, *first, unit, sum = 0;
    MPI_Aint bytes;
    MPI_Win window;
    MPI_Win_allocate_shared(sizeof(int), sizeof(int), MPI_INFO_NULL, WORLD, &own, &window);
    MPI_Win_shared_query(window, 0, &bytes, &unit, &first);
    for (int round = 0; round < 3; round++) {
        MPI_Win_fence(0, window);
        first[(rank + 1) % size] = getpid() % 1000 + round;
        MPI_Win_fence(0, window);
        for (int i = 0; i < size; i++) sum = sum * 7 + first[i];
    }
    if (rank == 0) printf("%d, %d bytes\n", sum, (int)bytes);
    MPI_Win_free(&window);
}

/* Rank 0 only flushes while rank 1 writes into its large window. A file tells it when to look. */
static void flushes(void) {
    long *cells, value = getpid();
    MPI_Win window;
    MPI_Win_allocate(MIB, sizeof(long), MPI_INFO_NULL, WORLD, &cells, &window);
    unlink("written");
    MPI_Barrier(WORLD);
    MPI_Win_lock_all(0, window);
    if (rank == 1) {
        while (access("locked", F_OK) != 0) {}
        MPI_Put(&value, 1, MPI_LONG, 0, 0, 1, MPI_LONG, window);
        MPI_Win_flush(0, window);
        rename("locked", "written");
    } else {
        fclose(fopen("locked", "w"));
        for (int found; access("written", F_OK) != 0;) MPI_Iprobe(1, 0, WORLD, &found, MPI_STATUS_IGNORE);
        MPI_Win_flush_all(window);
        printf("%ld\n", cells[0]);
    }
    MPI_Win_unlock_all(window);
    MPI_Win_free(&window);
}

/* MPICH 5 shows the other rank's part of an ordinary window. The other libraries return an error. */
static void query(void) {
    int *own, *other, unit;
    MPI_Aint bytes;
    MPI_Win window;
    MPI_Win_allocate(64, sizeof(int), MPI_INFO_NULL, WORLD, &own, &window);
    MPI_Win_set_errhandler(window, MPI_ERRORS_RETURN);
    MPI_Win_fence(0, window);
    *own = getpid();
    MPI_Win_fence(0, window);
    int is_shown = MPI_Win_shared_query(window, 1, &bytes, &unit, &other) == MPI_SUCCESS && bytes > 0;
    if (rank == 0) printf("%d\n", is_shown ? *other : 0);
    MPI_Win_free(&window);
}

/* Rank 1 polls a flag in a large window through fetches, and then reads the data directly. */
static void flag(void) {
    long *cells, value = getpid(), seen = 0, one = 1;
    MPI_Win window;
    MPI_Win_allocate(MIB, sizeof(long), MPI_INFO_NULL, WORLD, &cells, &window);
    memset(cells, 0, MIB);
    MPI_Barrier(WORLD);
    MPI_Win_lock_all(0, window);
    for (int i = 1; rank == 0 && i <= 200; i++) {
        MPI_Put(&value, 1, MPI_LONG, 1, i * 600, 1, MPI_LONG, window);
        MPI_Win_flush(1, window);
    }
    if (rank == 0) MPI_Accumulate(&one, 1, MPI_LONG, 1, 0, 1, MPI_LONG, MPI_SUM, window), MPI_Win_flush(1, window);
    while (rank == 1 && !seen) {
        MPI_Fetch_and_op(&one, &seen, MPI_LONG, 1, 0, MPI_NO_OP, window);
        MPI_Win_flush(1, window);
        MPI_Iprobe(0, 0, WORLD, &(int){0}, MPI_STATUS_IGNORE);
    }
    if (rank == 1) printf("%ld\n", cells[200 * 600]);
    MPI_Win_unlock_all(window);
    MPI_Win_free(&window);
}

/* Rank 1 computes much more than rank 0, which receives nothing. */
static void stream(void) {
    volatile unsigned sum = 0;
    for (int i = 0; i < 400; i++) {
        memcpy(block, &i, sizeof i);
        if (rank == 0) MPI_Send(block, MIB, MPI_CHAR, 1, 0, WORLD);
        if (rank == 1) MPI_Recv(block, MIB, MPI_CHAR, 0, 0, WORLD, MPI_STATUS_IGNORE);
        for (int at = 0; rank == 1 && at < 4 * MIB; at++) sum += block[at % MIB];
    }
}

/* Rank 1 takes the 40 MiB of rank 0 only after a later message of that rank has come through rank 2. */
static void detour(void) {
    MPI_Request requests[40];
    int token = getpid();
    for (int i = 0; rank == 0 && i < 40; i++) MPI_Isend(block, MIB, MPI_CHAR, 1, 0, WORLD, &requests[i]);
    if (rank != 0) MPI_Recv(&token, 1, MPI_INT, (rank + 1) % 3, 1, WORLD, MPI_STATUS_IGNORE);
    if (rank != 1) MPI_Send(&token, 1, MPI_INT, (rank + 2) % 3, 1, WORLD);
    for (int i = 0; rank == 1 && i < 40; i++) MPI_Recv(block, MIB, MPI_CHAR, 0, 0, WORLD, MPI_STATUS_IGNORE);
    if (rank == 0) MPI_Waitall(40, requests, MPI_STATUSES_IGNORE);
    if (rank == 1) printf("%d\n", token);
}

/* The recording of rank 0 ends before its send. */
static void refused(void) {
    MPI_File file;
    if (rank == 0) {
        MPI_File_open(MPI_COMM_SELF, "file", MPI_MODE_CREATE | MPI_MODE_WRONLY, MPI_INFO_NULL, &file);
        MPI_File_write_shared(file, block, 1, MPI_CHAR, MPI_STATUS_IGNORE);
        MPI_File_close(&file);
        MPI_Send(block, MIB, MPI_CHAR, 1, 0, WORLD);
    } else {
        MPI_Recv(block, MIB, MPI_CHAR, 0, 0, WORLD, MPI_STATUS_IGNORE);
    }
}

/* Rank 0 reads much, which makes its trace grow. */
static void many(void) {
    FILE *random = fopen("/dev/urandom", "r");
    for (int i = 0; i < 16; i++) {
        if (rank == 0 && fread(block, MIB, 1, random) == 1) MPI_Send(block, 1000, MPI_CHAR, 1, 0, WORLD);
        if (rank == 1) MPI_Recv(block, 1000, MPI_CHAR, 0, 0, WORLD, MPI_STATUS_IGNORE);
    }
}

/* The exchange of rank 0 never returns. */
static void aborts(void) {
    int token = getpid();
    if (rank == 0) MPI_Sendrecv(&token, 1, MPI_INT, 1, 0, block, 1, MPI_CHAR, 1, 0, WORLD, MPI_STATUS_IGNORE);
    MPI_Recv(&token, 1, MPI_INT, 0, 0, WORLD, MPI_STATUS_IGNORE);
    printf("%d\n", token);
    fflush(stdout);
    usleep(200000);
    MPI_Abort(WORLD, 5);
}

int main(int argc, char **argv) {
    const struct {
        const char *name;
        void (*run)(void);
    } jobs[] = {{"meminfo", meminfo}, {"stack", stack},   {"files", files},     {"shared", shared}, {"flag", flag},
                {"stream", stream},   {"detour", detour}, {"refused", refused}, {"abort", aborts},  {"many", many},
                {"flushes", flushes}, {"query", query}};
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(WORLD, &rank);
    MPI_Comm_size(WORLD, &size);
    for (unsigned i = 0; i < sizeof jobs / sizeof *jobs; i++)
        if (strcmp(argv[1], jobs[i].name) == 0) jobs[i].run();
    MPI_Finalize();
}
