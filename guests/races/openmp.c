// Each of OpenMP's constructs, used rightly or with one mistake. Every case writes `data` in one place and reads it in
// another, and whether the two race does not depend on the schedule.
#include "twins.h"
#include <omp.h>

static volatile int data, other;
static int is_right;

static __attribute__((noinline)) void produce(void)
{
    data = 1; // race produce
}

static __attribute__((noinline)) void consume(void)
{
    volatile int seen = data; // race consume
    (void)seen;
}

static void parallel(void)
{
    if (is_right)
        produce();
#pragma omp parallel num_threads(3)
    {
        if (omp_get_thread_num() == 1 && !is_right)
            produce();
        if (omp_get_thread_num() == 2)
            consume();
    }
    produce();
}

static void barrier(void)
{
#pragma omp parallel num_threads(3)
    for (int round = 0; round < 3; round++) {
        if (omp_get_thread_num() == round)
            produce();
        if (is_right) {
#pragma omp barrier
        }
        if (omp_get_thread_num() != round)
            consume();
#pragma omp barrier
    }
}

// The runtime hands out the chunks of the second loop under its own locks.
static void loop(void)
{
#pragma omp parallel num_threads(2)
    {
        if (omp_get_thread_num() == 0)
            produce();
        if (is_right) {
#pragma omp for schedule(dynamic)
            for (int at = 0; at < 8; at++)
                usleep(100);
        } else {
#pragma omp for schedule(dynamic) nowait
            for (int at = 0; at < 8; at++)
                usleep(100);
        }
        if (omp_get_thread_num() == 1)
            consume();
    }
}

static void critical(void)
{
#pragma omp parallel num_threads(2)
    if (omp_get_thread_num() == 0) {
#pragma omp critical
        produce();
#pragma omp critical(named)
        other++;
    } else if (is_right) {
#pragma omp critical(named)
        other++;
#pragma omp critical
        consume();
    } else {
#pragma omp critical(another)
        consume();
    }
}

static void locks(void)
{
    omp_lock_t lock[2];
    omp_nest_lock_t nested;
    omp_init_lock(&lock[0]);
    omp_init_lock(&lock[1]);
    omp_init_nest_lock(&nested);
#pragma omp parallel num_threads(2)
    {
        if (omp_get_thread_num() == 0) {
            omp_set_lock(&lock[0]);
            produce();
            omp_unset_lock(&lock[0]);
        } else {
            while (!omp_test_lock(&lock[!is_right]))
                usleep(100);
            consume();
            omp_unset_lock(&lock[!is_right]);
        }
#pragma omp barrier
        omp_set_nest_lock(&nested);
        omp_set_nest_lock(&nested);
        omp_unset_nest_lock(&nested);
        other++;
        omp_unset_nest_lock(&nested);
    }
}

static void ordered(void)
{
#pragma omp parallel for num_threads(2) ordered schedule(static, 1)
    for (int at = 0; at < 2; at++) {
#pragma omp ordered
        if (is_right)
            (at == 0 ? produce : consume)();
        if (!is_right)
            (at == 0 ? produce : consume)();
    }
}

// With six threads, libomp combines the values in a tree.
static void reduction(void)
{
    long sum = 0;
    double values[2] = { 0, 0 };
#pragma omp parallel num_threads(6)
    {
        if (omp_get_thread_num() == 5 && is_right)
            produce();
#pragma omp for reduction(+ : sum, values)
        for (int at = 0; at < 12; at++) {
            sum += at;
            values[at % 2] += at;
        }
        if (omp_get_thread_num() == 5 && !is_right)
            produce();
        if (omp_get_thread_num() == 1)
            consume();
        must_be(sum == 66 && values[0] == 30);
        int copied[4];
#pragma omp single copyprivate(copied)
        copied[3] = 7;
        must_be(copied[3] == 7);
    }
}

// A task comes after its creation.
static void task(void)
{
#pragma omp parallel num_threads(2)
#pragma omp single
    {
        if (is_right)
            produce();
#pragma omp task
        consume();
        if (!is_right)
            produce();
    }
    produce();
}

// The other thread sleeps, so the first one runs both tasks. An undeferred task ends before the next is created.
static void siblings(void)
{
#pragma omp parallel num_threads(2)
    if (omp_get_thread_num() == 0) {
#pragma omp task if (!is_right)
        produce();
#pragma omp task
        consume();
#pragma omp taskwait
    } else {
        usleep(50000);
    }
}

// It waits for children, and not for theirs.
static void taskwait(void)
{
#pragma omp parallel num_threads(2)
#pragma omp single
    {
#pragma omp task
        {
#pragma omp task
            produce();
            if (is_right) {
#pragma omp taskwait
            }
        }
#pragma omp taskwait
        consume();
    }
}

static void taskgroup(void)
{
#pragma omp parallel num_threads(2)
#pragma omp single
    {
        if (!is_right) {
#pragma omp task
            produce();
        }
#pragma omp taskgroup
        {
#pragma omp task
            if (is_right) {
#pragma omp task
                produce();
            }
        }
        consume();
    }
}

static void depend(void)
{
    static int items[2];
    (void)items;
#pragma omp parallel num_threads(2)
#pragma omp single
    {
#pragma omp task depend(out : items[0])
        produce();
#pragma omp task depend(in : items[!is_right])
        consume();
#pragma omp task depend(inout : items[0], items[1])
        produce();
#pragma omp taskwait depend(in : items[0])
        consume();
    }
}

static void taskloop(void)
{
#pragma omp parallel num_threads(2)
#pragma omp single
    {
#pragma omp taskloop grainsize(1)
        for (int at = 0; at < 4; at++) {
            if (at == 0)
                produce();
            if (at == 3 && !is_right)
                consume();
        }
        consume();
    }
}

// Both tasks are untied. With one of each kind, libomp 14 deadlocks natively once in about 40 runs on a busy machine.
static int fibonacci(int n)
{
    int a, b;
    if (n < 2)
        return n;
#pragma omp task shared(a) untied
    a = fibonacci(n - 1);
#pragma omp task shared(b) untied final(n < 5)
    b = fibonacci(n - 2);
#pragma omp taskwait
    return a + b;
}

// Tasks that one thread runs share its stack, its thread-local variables, and what the program keeps for each thread.
static void reuse(void)
{
    static __thread volatile int own;
    static long counts[3];
    long sum = 0;
#pragma omp parallel num_threads(3)
#pragma omp single
    {
        for (int at = 0; at < 400; at++) {
            char name[16] = "task";
#pragma omp task firstprivate(at, name)
            {
                snprintf(name, sizeof name, "%d", at);
                own = own + name[0];
                free(strdup(name));
                if (at % 50 == 0)
                    counts[omp_get_thread_num()]++;
            }
        }
        must_be(fibonacci(10) == 55);
#pragma omp taskgroup task_reduction(+ : sum)
        for (int at = 0; at < 10; at++) {
#pragma omp task in_reduction(+ : sum)
            sum += at;
        }
    }
    must_be(sum == 45 && counts[0] + counts[1] + counts[2] == 8);
}

// The inner teams have barriers of their own, whether they have one thread or two.
static void nested(void)
{
    omp_set_max_active_levels(2);
#pragma omp parallel num_threads(2)
    {
        int outer = omp_get_thread_num();
#pragma omp parallel num_threads(2) if (outer == 0)
        {
            if (outer == 0 && omp_get_thread_num() == 1)
                produce();
#pragma omp barrier
        }
        if (is_right) {
#pragma omp barrier
        }
        if (outer == 1)
            consume();
    }
}

// usage: openmp CONSTRUCT right|wrong
int main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(void);
    } all[] = {
        { "parallel", parallel }, { "barrier", barrier },     { "loop", loop },           { "critical", critical },
        { "locks", locks },       { "ordered", ordered },     { "reduction", reduction }, { "task", task },
        { "siblings", siblings }, { "taskwait", taskwait },   { "taskgroup", taskgroup }, { "depend", depend },
        { "taskloop", taskloop }, { "reuse", reuse },         { "nested", nested },
    };
    is_right = is(word(argc, argv, 2, ""), "right");
    for (size_t at = 0; at < sizeof all / sizeof *all; at++)
        if (is(all[at].name, word(argc, argv, 1, ""))) {
            all[at].run();
            return 0;
        }
    return 98;
}
