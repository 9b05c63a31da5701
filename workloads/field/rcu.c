// Two threads read a setting that the main thread replaces and retires. The argument is the number of versions.
#define _LGPL_SOURCE
#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <urcu/urcu-memb.h>

static long *setting;
static long versions;

static void *read_all(void *unused)
{
    urcu_memb_register_thread();
    for (long round = 0; round < 100 * versions; round++) {
        urcu_memb_read_lock();
        assert(*rcu_dereference(setting) >= 0);
        urcu_memb_read_unlock();
    }
    urcu_memb_unregister_thread();
    return unused;
}

int main(int argc, char **argv)
{
    pthread_t readers[2];
    versions = atol(argv[1]);
    long *all = calloc(versions + 1, sizeof *all);
    setting = all;
    for (int n = 0; n < 2; n++)
        pthread_create(&readers[n], NULL, read_all, NULL);
    for (long version = 1; version <= versions; version++) {
        all[version] = version;
        long *old = rcu_xchg_pointer(&setting, &all[version]);
        urcu_memb_synchronize_rcu();
        *old = -1;
    }
    for (int n = 0; n < 2; n++)
        pthread_join(readers[n], NULL);
    printf("%ld\n", *setting);
}
