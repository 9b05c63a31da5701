// With -DPLUG_IN, a module that uses iostreams. Otherwise a program whose MPI library opens that module in MPI_Init, and
// that then opens the module which its argument names.
#include <iostream>

#ifdef PLUG_IN
static int uses;

extern "C" int use() { return ++uses; }
#else
#define MPICH_SKIP_MPICXX
#include <dlfcn.h>
#include <mpi.h>

static int use(const char *path) { return ((int (*)())dlsym(dlopen(path, RTLD_NOW), "use"))(); }

// The library calls this.
extern "C" int hwloc_topology_load(void *topology) {
    static int is_loaded = use("./plug_in.so");
    return is_loaded ? ((int (*)(void *))dlsym(RTLD_NEXT, __func__))(topology) : -1;
}

int main(int argc, char **argv) {
    // Only the end of the streams' last user flushes them then.
    std::ios::sync_with_stdio(false);
    MPI_Init(&argc, &argv);
    std::cout << "use " << use(argv[1]) << "\n";
    MPI_Finalize();
}
#endif
