// Each rank forbids renaming files, and then tries to rename keep.txt, itself and in a child.
#include "filters.h"
#include <mpi.h>

int main(int count, char **words) {
    int renamed, all;
    MPI_Init(&count, &words);
    confine(PROGRAM(LOAD_NUMBER, RULE(SYS_rename, SECCOMP_RET_ERRNO | EPERM), RULE(SYS_renameat2, SECCOMP_RET_ERRNO | EPERM),
                    RULE(SYS_renameat, SECCOMP_RET_ERRNO | EPERM), OTHERWISE(SECCOMP_RET_ALLOW)));
    renamed = rename("keep.txt", "gone.txt") == 0 || system("mv keep.txt gone.txt 2>/dev/null") == 0;
    MPI_Allreduce(&renamed, &all, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    MPI_Finalize();
    return all;
}
