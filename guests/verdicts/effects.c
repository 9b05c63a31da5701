/* Has each kind of effect on the folder "work" and on the socket "listener", and then aborts. With -DRANKS it is an MPI
 * program whose rank 0 does that. */
#include "relive.h"
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>
#ifdef RANKS
#include <mpi.h>
#endif

static relive_object account;

static void *pay(void *unused) {
    struct sockaddr_un listener = {AF_UNIX, "listener"};
    relive_write_enter(&account);
    sendto(socket(AF_UNIX, SOCK_DGRAM, 0), "pay", 3, MSG_DONTWAIT, (struct sockaddr *)&listener, sizeof listener);
    relive_write_exit(&account);
    return unused;
}

static void put(const char *path, const char *mode) {
    FILE *file = fopen(path, mode);
    fputs("program\n", file);
    fclose(file);
}

static void have_effects(void) {
    pthread_t thread;
    put("work/replaced", "w");
    put("work/appended", "a");
    put("work/new", "w");
    rename("work/new", "work/renamed");
    chmod("work/replaced", 0600);
    if (system("rm -f work/scratch/*") != 0) exit(1);
    pthread_create(&thread, NULL, pay, NULL);
    pthread_join(thread, NULL);
    puts("done");
    fflush(stdout);
}

int main(void) {
    int rank = 0;
#ifdef RANKS
    MPI_Init(NULL, NULL);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
#endif
    if (rank == 0) have_effects();
#ifdef RANKS
    MPI_Finalize();
#endif
    if (rank == 0) abort();
}
