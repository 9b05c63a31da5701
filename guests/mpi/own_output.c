/* Keeps a backup if its log exists, as GROMACS does. So the first replay meets the log of the recording. */
#include <mpi.h>
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static void say(const char *text) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    puts(text);
    pthread_mutex_unlock(&lock);
}

int main(int argc, char **argv) {
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    if (rank == 0) {
        if (access("run.log", F_OK) == 0 && rename("run.log", "run.log.1") == 0) say("kept the old log");
        fclose(fopen("run.log", "w"));
        say("started");
    }
    return MPI_Finalize();
}
