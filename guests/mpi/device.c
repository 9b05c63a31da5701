// Rank 1 makes an ioctl whose structure has a pointer, as those of a GPU's driver do. The job then goes on.
#include <fcntl.h>
#include <mpi.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/ioctl.h>

// The kernel's FS_IOC_RESVSP, which every file system with fallocate has.
struct reservation {
    int64_t kind, start, length, owner;
    void *padding[2];
};

int main(int argc, char **argv) {
    int rank, failed = 0, failures;
    struct reservation wanted = {.length = 1, .padding = {&wanted}};
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    if (rank == 1) failed = ioctl(creat("reserved", 0600), _IOW('X', 40, struct reservation), &wanted);
    MPI_Allreduce(&failed, &failures, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    if (rank == 0) printf("%d\n", failures);
    return MPI_Finalize();
}
