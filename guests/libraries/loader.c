// No race: the loader's lock orders a walk over the loaded libraries and dlclose.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <link.h>
#include <pthread.h>
#include <unistd.h>
static int absolute;
static int tally(struct dl_phdr_info *module, size_t size, void *p) {
    absolute += module->dlpi_name[0] == '/';
    return 0;
}
static void *census(void *p) {
    dl_iterate_phdr(tally, 0);
    return p;
}
int main(void) {
    void *plugin = dlopen("libresolv.so.2", RTLD_LAZY);
    pthread_t t;
    pthread_create(&t, 0, census, 0);
    usleep(100000);
    for (volatile int k = 0; k < 20000000; k++) {}
    dlclose(plugin);
    pthread_join(t, 0);
}
