// Sets an attribute through the Fortran binding. C then sees a pointer to an integer of the library.
#include <mpi.h>
#include <stdio.h>

void mpi_comm_set_attr_(MPI_Fint *comm, MPI_Fint *key, MPI_Aint *value, MPI_Fint *error);

int main(void) {
    int rank, key, found, error;
    MPI_Aint value = 41, *seen;
    MPI_Init(0, 0);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Fint world = MPI_Comm_c2f(MPI_COMM_WORLD);
    MPI_Comm_create_keyval(MPI_COMM_NULL_COPY_FN, MPI_COMM_NULL_DELETE_FN, &key, 0);
    mpi_comm_set_attr_(&world, &key, &value, &error);
    MPI_Comm_get_attr(MPI_COMM_WORLD, key, &seen, &found);
    if (rank == 0) printf("%ld\n", (long)*seen);
    return MPI_Finalize();
}
