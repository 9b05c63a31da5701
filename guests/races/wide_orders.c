// libatomic has one function for all memory orders of an operation on 16 bytes, so only the call tells them apart.
#include "twins.h"

static volatile int data, seen;
static __int128 wide;
static const char *how;

static void *produces(void *argument)
{
    data = 1; // race produce
    if (is(how, "relaxed_store"))
        __atomic_store_n(&wide, 1, __ATOMIC_RELAXED);
    else if (is(how, "relaxed_addition"))
        __atomic_fetch_add(&wide, 1, __ATOMIC_RELAXED);
    else
        __atomic_store_n(&wide, 2, __ATOMIC_RELEASE);
    return argument;
}

static void *consumes(void *argument)
{
    outlive_the_other();
    seen = __atomic_load_n(&wide, __ATOMIC_RELAXED);
    if (!is(how, "relaxed_load"))
        seen = __atomic_load_n(&wide, __ATOMIC_ACQUIRE);
    seen = data; // race consume
    return argument;
}

// usage: wide_orders released|relaxed_store|relaxed_addition|relaxed_load
int main(int argc, char **argv)
{
    how = word(argc, argv, 1, "");
    // libatomic asks for the processor's features at its first call. In the threads, that would order them.
    __atomic_fetch_add(&wide, __atomic_load_n(&wide, __ATOMIC_SEQ_CST), __ATOMIC_SEQ_CST);
    __atomic_store_n(&wide, 0, __ATOMIC_SEQ_CST);
    side_by_side(produces, consumes, NULL);
    return 0;
}
