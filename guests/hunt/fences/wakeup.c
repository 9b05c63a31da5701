// A lost wake-up: each side sets its flag and reads the other's. -DFIXED makes the stores sequentially consistent.
#include <assert.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdlib.h>

#ifdef FIXED
#define STORE memory_order_seq_cst
#else
#define STORE memory_order_release
#endif

enum { BATCH = 2000 };
struct mailbox {
    _Alignas(64) atomic_int has_mail;
    _Alignas(64) atomic_int asleep;
    _Alignas(64) int slept;
    _Alignas(64) int woke;
};
static struct mailbox box[BATCH];
static atomic_int arrived;
static int batches = 100;

static void meet(int count) {
    atomic_fetch_add(&arrived, 1);
    for (int spins = 0; atomic_load(&arrived) < count; spins++)
        if (spins > 20000) sched_yield();
}

static void *sender(void *unused) {
    for (int n = 0; n < batches; n++) {
        meet(4 * n + 2);
        for (struct mailbox *m = box; m < box + BATCH; m++) {
            atomic_store_explicit(&m->has_mail, 1, STORE);
            m->woke = atomic_load(&m->asleep);
        }
        meet(4 * n + 4);
    }
    return unused;
}

int main(int argc, char **argv) {
    if (argc > 1) batches = atoi(argv[1]);
    pthread_t t;
    pthread_create(&t, NULL, sender, NULL);
    for (int n = 0; n < batches; n++) {
        meet(4 * n + 2);
        for (struct mailbox *m = box; m < box + BATCH; m++) {
            atomic_store_explicit(&m->asleep, 1, STORE);
            m->slept = !atomic_load(&m->has_mail);
        }
        meet(4 * n + 4);
        for (struct mailbox *m = box; m < box + BATCH; m++) {
            assert(!m->slept || m->woke);
            atomic_store(&m->asleep, 0);
            atomic_store(&m->has_mail, 0);
        }
    }
    pthread_join(t, NULL);
}
