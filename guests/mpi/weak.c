// Not an MPI program: build it with plain cc. It looks for MPI as libraries with
// optional MPI support do, and must find none, under relive as without it.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>

extern int MPI_Init(int *, char ***) __attribute__((weak));
extern int PMPI_Init(int *, char ***) __attribute__((weak));

int main(void)
{
    printf("weak MPI_Init: %s\n", MPI_Init ? "found" : "null");
    printf("weak PMPI_Init: %s\n", PMPI_Init ? "found" : "null");
    printf("dlsym MPI_Init: %s\n", dlsym(RTLD_DEFAULT, "MPI_Init") ? "found" : "null");
    return 0;
}
