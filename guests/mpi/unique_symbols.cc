// With -DSTATICS=N, a module with that many unique symbols. Otherwise a rank that loads one before MPI_Init and one after it, so that
// the dynamic loader outgrows its table of them. It prints where its next blocks are.
#ifdef STATICS
template <int N> struct Table {
    static int entry;
    static int sum() { return entry + Table<N - 1>::sum(); }
};
template <> struct Table<0> {
    static int sum() { return 0; }
};
template <int N> int Table<N>::entry = N;
extern "C" int sum() { return Table<STATICS>::sum(); }
#else
#include <dlfcn.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>

int main()
{
    if (!dlopen("./small.so", RTLD_NOW) || MPI_Init(0, 0) || !dlopen("./large.so", RTLD_NOW))
        return 1;
    for (int bytes = 16; bytes <= 16384; bytes += 16)
        printf("%p\n", malloc(bytes));
    MPI_Finalize();
}
#endif
