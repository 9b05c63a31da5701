// A destructor ends MPI. The dynamic loader calls it while the library's plug-ins are still loaded.
#include <mpi.h>
#include <stdio.h>

__attribute__((destructor)) static void finish(void) {
    int is_finalized;
    MPI_Finalized(&is_finalized);
    printf("%d at %p\n", is_finalized, (void *)&is_finalized);
    MPI_Finalize();
}

int main(void) {
    return MPI_Init(0, 0);
}
