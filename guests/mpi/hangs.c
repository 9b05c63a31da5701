// Jobs of two ranks that hang: `hangs KIND`. Each rank prints a dot before the call in which it does.
#include <mpi.h>
#include <omp.h>
#include <pthread.h>
#include <string.h>
#include <unistd.h>

static int rank, value;

static void dot(void) {
    if (write(1, ".\n", 2) != 2) _exit(1);
}

static void receive(void) {
    dot();
    MPI_Recv(&value, 1, MPI_INT, 1 - rank, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
}

static void *send_much_later(void *unused) {
    sleep(3600);
    MPI_Send(&rank, 1, MPI_INT, 1 - rank, 0, MPI_COMM_WORLD);
    return unused;
}

static void with_threads(const char *kind) {
    pthread_t sleeper;
    // The thread level forbids its call while the main thread is in one.
    if (!strcmp(kind, "funneled")) pthread_create(&sleeper, NULL, send_much_later, NULL);
#pragma omp parallel num_threads(3)
    {
#pragma omp barrier
        if (!strcmp(kind, "region")) {
#pragma omp single
            receive();
        }
        // This job is only slow.
        if (!strcmp(kind, "busy") && omp_get_thread_num() == 0) receive();
        if (!strcmp(kind, "busy") && omp_get_thread_num() == 1) send_much_later(NULL);
    }
    receive();
}

static void with_window(const char *kind) {
    int *cell, other = 1 - rank;
    MPI_Win window;
    MPI_Group all, peer;
    MPI_Win_allocate(sizeof *cell, sizeof *cell, MPI_INFO_NULL, MPI_COMM_WORLD, &cell, &window);
    MPI_Win_get_group(window, &all);
    MPI_Group_incl(all, 1, &other, &peer);
    if (!strcmp(kind, "window-lock") && rank == 1) {
        MPI_Win_lock(MPI_LOCK_EXCLUSIVE, 1, 0, window);
        MPI_Put(&rank, 1, MPI_INT, 1, 0, 1, MPI_INT, window);
        MPI_Win_flush(1, window);
    }
    MPI_Barrier(MPI_COMM_WORLD);
    dot();
    if (rank == 0 && !strcmp(kind, "window-fence")) MPI_Win_fence(0, window);
    if (rank == 0 && !strcmp(kind, "window-free")) MPI_Win_free(&window);
    if (rank == 0 && !strcmp(kind, "window-wait")) MPI_Win_post(peer, 0, window), MPI_Win_wait(window);
    if (rank == 0 && !strcmp(kind, "window-lock")) {
        MPI_Win_lock(MPI_LOCK_SHARED, 1, 0, window);
        MPI_Get(&value, 1, MPI_INT, 1, 0, 1, MPI_INT, window);
        MPI_Win_unlock(1, window);
    }
    if (rank == 0 && !strcmp(kind, "window-create")) MPI_Win_create(&value, 4, 4, MPI_INFO_NULL, MPI_COMM_WORLD, &window);
    MPI_Recv(&value, 1, MPI_INT, other, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
}

static void with_file(void) {
    MPI_File file;
    MPI_File_open(MPI_COMM_WORLD, "file", MPI_MODE_CREATE | MPI_MODE_WRONLY, MPI_INFO_NULL, &file);
    if (rank == 0) dot(), MPI_File_set_size(file, 8);
    receive();
}

int main(int count, char **arguments) {
    const char *kind = arguments[1];
    int level = strcmp(kind, "funneled") ? MPI_THREAD_MULTIPLE : MPI_THREAD_FUNNELED;
    int has_window = !strncmp(kind, "window", 6);
    MPI_Init_thread(&count, &arguments, has_window ? MPI_THREAD_SINGLE : level, &level);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    if (has_window) with_window(kind);
    if (!strcmp(kind, "file")) with_file();
    with_threads(kind);
}
