// A hybrid job whose output shows which thread came first in each OpenMP construct. Without an argument it runs all
// constructs that an order trace orders. The arguments in `main` choose something else.
#include <mpi.h>
#include <omp.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include <x86intrin.h>

#define ROUNDS 300

typedef unsigned long word;

static word mixed(word hash) { return hash * 31 + omp_get_thread_num() + 1; }

// Lets other threads overtake this one, also on one processor.
static void work(int round) {
    for (volatile int spin = 0; spin < 300; spin++) {}
    if (round % 8 == 0) sched_yield();
}

static word hash_of(const word *owners) {
    word hash = 0;
    for (int i = 0; i < ROUNDS; i++) hash = hash * 31 + owners[i];
    return hash;
}

static word locks(void) {
    word plain = 0, named = 0, locked = 0, nested = 0, failures = 0;
    omp_lock_t lock;
    omp_nest_lock_t nest;
    omp_init_lock(&lock);
    omp_init_nest_lock(&nest);
#pragma omp parallel reduction(+ : failures)
    for (int i = 0; i < ROUNDS; i++) {
        work(i);
#pragma omp critical
        plain = mixed(plain); /* critical */
#pragma omp critical(other)
        named = mixed(named);
        if (!omp_test_lock(&lock)) {
            failures++;
            omp_set_lock(&lock);
        }
        work(i + 4);
        locked = mixed(locked);
        omp_unset_lock(&lock);
        omp_set_nest_lock(&nest);
        nested = mixed(nested) + omp_test_nest_lock(&nest);
        omp_unset_nest_lock(&nest);
        omp_unset_nest_lock(&nest);
    }
    return plain + 3 * named + 5 * locked + 7 * nested + failures;
}

static word atomics(void) {
    word owners[ROUNDS] = {0}, claims[ROUNDS] = {0}, value = 1;
    int next = 0, largest = 0, checked = 0;
#pragma omp parallel
    {
        for (int ticket = 0; ticket < ROUNDS;) {
#pragma omp atomic capture
            ticket = next++;
            if (ticket < ROUNDS) owners[ticket] = mixed(0);
            work(ticket);
#pragma omp atomic
            value *= 3;
#pragma omp atomic
            value += omp_get_thread_num();
        }
        for (int i = 0; i < ROUNDS; i++) {
            work(i);
            __sync_bool_compare_and_swap(&claims[i], 0, mixed(0));
        }
#pragma omp barrier
        // A load decides how many operations run, but the result is always the same.
        for (int i = 0; i < ROUNDS; i++) {
            int seen = __atomic_load_n(&largest, __ATOMIC_RELAXED);
            while (seen < i && !__atomic_compare_exchange_n(&largest, &seen, i, 0, __ATOMIC_RELAXED, __ATOMIC_RELAXED)) {}
            if (__atomic_load_n(&checked, __ATOMIC_RELAXED) < i) {
#pragma omp critical
                if (checked < i) __atomic_store_n(&checked, i, __ATOMIC_RELAXED);
            }
            work(i);
        }
    }
    return hash_of(owners) + 3 * hash_of(claims) + value + largest + checked;
}

static word reductions(void) {
    word hash = 0;
    for (int round = 0; round < 10; round++) {
        float sum = 0.1f, product = 1.1f;
#pragma omp parallel for schedule(dynamic) reduction(+ : sum)
        for (int i = 0; i < 50; i++) work(i), sum += 1.0f / (i + 1);
#pragma omp parallel for reduction(+ : sum) reduction(* : product)
        for (int i = 0; i < 50; i++) work(i), sum += 1.0f / (i + 3), product *= 1 + 0.1f / (i + 1);
        hash = hash * 31 + (word)(sum * 0x1p30) + (word)(product * 0x1p30);
    }
    return hash;
}

static word singles(void) {
    word owners[ROUNDS] = {0}, copies = 0;
#pragma omp parallel reduction(+ : copies)
    for (int i = 0; i < ROUNDS; i += 10) {
        word copied;
        work(i);
#pragma omp single nowait
        owners[i] = mixed(0);
#pragma omp single copyprivate(copied)
        copied = mixed(0);
        copies = copies * 31 + copied;
#pragma omp sections
        {
            work(0), owners[i + 1] = mixed(0);
#pragma omp section
            work(0), owners[i + 2] = mixed(0);
#pragma omp section
            owners[i + 3] = mixed(0);
        }
    }
    return hash_of(owners) + copies;
}

static word loops(void) {
    word dynamic[ROUNDS], guided[ROUNDS], in_order = 0;
#pragma omp parallel
    {
        // More loops without a barrier than libomp has buffers for.
        for (int start = 0; start < ROUNDS; start += 10) {
#pragma omp for schedule(dynamic) nowait
            for (int i = start; i < start + 10; i++) work(i), dynamic[i] = mixed(0);
        }
#pragma omp for schedule(guided)
        for (word i = 0; i < ROUNDS; i++) work(i), guided[i] = mixed(0);
#pragma omp for schedule(dynamic, 3) ordered
        for (int i = 0; i < 60; i++) {
            work(i);
            if (i % 5 == 0) {
#pragma omp ordered
                in_order = mixed(in_order);
            }
        }
    }
    return hash_of(dynamic) + 3 * hash_of(guided) + in_order;
}

// Calls of libc are events, whose order must agree with that of the constructs.
static word streams(void) {
    char text[ROUNDS * 4] = "";
    FILE *stream = fmemopen(text, sizeof text, "w");
#pragma omp parallel
    for (int i = 0; i < 10; i++) {
#pragma omp master
        for (int j = 0; j < 20; j++) fflush(stdout);
#pragma omp barrier
        fputc('a' + omp_get_thread_num(), stream);
#pragma omp critical
        fputc('A' + omp_get_thread_num(), stream);
    }
    fclose(stream);
    word hash = 0;
    for (char *letter = text; *letter; letter++) hash = hash * 31 + *letter;
    return hash;
}

static word clocks(void) {
    word sum = 0;
#pragma omp parallel reduction(+ : sum)
    {
        unsigned processor;
        sum += __rdtsc() + __rdtscp(&processor) + (word)(omp_get_wtime() * 1e6);
    }
    return sum;
}

static word tasks(void) {
    word hash = 0;
#pragma omp parallel
#pragma omp single
    for (int i = 0; i < ROUNDS; i++) {
#pragma omp task
        {
            work(i);
#pragma omp critical
            hash = mixed(hash) + i;
        }
    }
    return hash;
}

static volatile word unguarded;

static word race(void) {
#pragma omp parallel
    for (int i = 0; i < ROUNDS; i++) work(i), unguarded = mixed(unguarded); /* race */
    return unguarded;
}

static word *volatile missing;

static word crash(void) {
    word hash = 0;
#pragma omp parallel for schedule(dynamic)
    for (int i = 0; i < ROUNDS; i++) {
        work(i);
#pragma omp critical
        {
            hash = mixed(hash);
            if (i == ROUNDS / 2) printf("hash=%lu\n", hash), fflush(stdout), __sync_bool_compare_and_swap(missing, 0, 1);
        }
    }
    return hash;
}

static word deadlock(void) {
    omp_lock_t two[2];
    omp_init_lock(&two[0]);
    omp_init_lock(&two[1]);
#pragma omp parallel num_threads(2)
    {
        omp_set_lock(&two[omp_get_thread_num()]);
#pragma omp barrier
        if (write(1, "locked\n", 7) != 7) perror("write");
        omp_set_lock(&two[1 - omp_get_thread_num()]); /* deadlock */
    }
    return 0;
}

static int rank;

static void report(const char *name, word own) {
    word all;
    MPI_Allreduce(&own, &all, 1, MPI_UNSIGNED_LONG, MPI_SUM, MPI_COMM_WORLD);
    if (rank == 0) printf("%s %lx\n", name, all);
}

#define RUN(function) report(#function, function())

int main(int argc, char **argv) {
    int level;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_FUNNELED, &level);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    if (argc == 1) RUN(locks), RUN(atomics), RUN(reductions), RUN(singles), RUN(loops), RUN(streams), RUN(clocks);
    for (int i = 1; i < argc; i++) {
        if (!strcmp(argv[i], "tasks")) RUN(tasks);
        if (!strcmp(argv[i], "deadlock")) RUN(deadlock);
        if (!strcmp(argv[i], "race")) RUN(race);
        if (!strcmp(argv[i], "unread-race")) race();
        if (!strcmp(argv[i], "crash")) report("crash", rank == 0 ? crash() : loops());
    }
    return MPI_Finalize();
}
