// What atomic operations order and what they do not, and a plain update beside an atomic one.
#include "twins.h"
#include <stdatomic.h>

#define LOAD_ATOMIC(variable) __atomic_load_n(&variable, __ATOMIC_ACQUIRE)
#define STORE_ATOMIC(variable, value) __atomic_store_n(&variable, value, __ATOMIC_RELEASE)

static volatile int data, seen;
static volatile long hits;
static atomic_int count, ready;
static int flag;
static const char *how;

static void *produces(void *argument)
{
    data = 1; // race produce
    if (is(how, "relaxed"))
        atomic_fetch_add_explicit(&count, 1, memory_order_relaxed);
    if (is(how, "released"))
        atomic_fetch_add_explicit(&count, 1, memory_order_release);
    if (is(how, "relaxed_store"))
        atomic_store_explicit(&ready, 1, memory_order_relaxed);
    if (is(how, "builtin"))
        __atomic_store_n(&flag, 1, __ATOMIC_RELEASE);
    if (is(how, "macro"))
        STORE_ATOMIC(flag, 1); // race macro_store
    return argument;
}

static void *consumes(void *argument)
{
    outlive_the_other();
    if (is(how, "relaxed") || is(how, "released"))
        atomic_fetch_add_explicit(&count, 1, memory_order_acquire);
    if (is(how, "relaxed_store"))
        seen = atomic_load_explicit(&ready, memory_order_acquire);
    if (is(how, "builtin"))
        seen = __atomic_load_n(&flag, __ATOMIC_ACQUIRE);
    if (is(how, "macro"))
        seen = LOAD_ATOMIC(flag); // race macro_load
    seen = data;                  // race consume
    return argument;
}

static void *counts(void *argument)
{
    if (is(how, "update_first"))
        outlive_the_other();
    __atomic_fetch_add(&hits, 1, __ATOMIC_SEQ_CST); // race atomic_count
    return argument;
}

static void *miscounts(void *argument)
{
    if (!is(how, "update_first"))
        outlive_the_other();
    if (is(how, "update_at_once"))
        __asm__ volatile("incq %0" : "+m"(hits)); // race single_count
    else if (is(how, "update_by_atomics"))
        __atomic_store_n(&hits, __atomic_load_n(&hits, __ATOMIC_SEQ_CST) + 1, __ATOMIC_RELEASE);
    else
        hits++; // race plain_count
    return argument;
}

// usage: orders relaxed|released|relaxed_store|builtin|macro|update_first|update_last|update_at_once|update_by_atomics
int main(int argc, char **argv)
{
    how = word(argc, argv, 1, "");
    if (is(how, "update_first"))
        side_by_side(miscounts, counts, NULL);
    else if (strncmp(how, "update", 6) == 0)
        side_by_side(counts, miscounts, NULL);
    else
        side_by_side(produces, consumes, NULL);
    return 0;
}
