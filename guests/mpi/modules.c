/* Two threads walk the list of loaded modules, which is longer in a recording, until the scheduler has switched inside it. */
#define _GNU_SOURCE
#include <link.h>
#include <mpi.h>
#include <pthread.h>
#include <stdio.h>

static int count(struct dl_phdr_info *module, size_t size, void *left) {
    return --*(int *)left == 0 ? -7 : 0;
}

static void *walk(void *unused) {
    for (int i = 0; i < 20000; i++) dl_iterate_phdr(count, &(int){-1});
    return unused;
}

int main(int argc, char **argv) {
    pthread_t other;
    MPI_Init(&argc, &argv);
    pthread_create(&other, 0, walk, 0);
    walk(0);
    pthread_join(other, 0);
    int whole = dl_iterate_phdr(count, &(int){-1}), stopped = dl_iterate_phdr(count, &(int){2});
    printf("whole %d, stopped %d\n", whole, stopped);
    MPI_Finalize();
}
