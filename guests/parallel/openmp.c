/* Uses the constructs of OpenMP whose outcome depends on timing, without a data race, and prints each outcome. The
 * argument is the number of rounds. */
#include <omp.h>
#include <stdio.h>
#include <stdlib.h>

static unsigned long transcript;

static void work(int steps) {
    for (int step = 0; step < steps; step++) __asm__ volatile("");
}

static void note(int what) {
#pragma omp critical
    transcript = transcript * 31 + (unsigned long)(what * 8 + omp_get_thread_num());
}

static void loops(void) {
    double sum = 0, total = 0;
    int ticket = 0;
#pragma omp parallel num_threads(3)
    {
#pragma omp for schedule(dynamic) reduction(+ : sum) nowait
        for (int index = 1; index < 60; index++) {
            work(9000);
            sum += 1.0 / index;
#pragma omp atomic
            total += 1.0 / index;
        }
#pragma omp for schedule(guided) ordered
        for (int index = 0; index < 12; index++) {
            int own;
#pragma omp atomic capture
            own = ticket++;
#pragma omp ordered
            note(own);
        }
#pragma omp single
        note(1);
#pragma omp sections
        {
#pragma omp section
            note(2);
#pragma omp section
            note(3);
        }
    }
    printf("%a %a ", sum, total);
}

static void flags_and_locks(void) {
    int is_set = 0;
    omp_lock_t lock;
    omp_init_lock(&lock);
#pragma omp parallel num_threads(2)
    {
        int polls = 0;
        if (omp_get_thread_num() == 0) {
            work(20000);
#pragma omp atomic write
            is_set = 1;
        }
        for (int seen = 0; !seen; polls++) {
#pragma omp atomic read
            seen = is_set;
        }
        while (!omp_test_lock(&lock)) polls++;
        work(2000);
        omp_unset_lock(&lock);
        note(polls);
    }
    omp_destroy_lock(&lock);
}

static int count_leaves(int depth) {
    int left, right;
    if (depth == 0) return work(9000), note(4), 1;
#pragma omp task shared(left)
    left = count_leaves(depth - 1);
#pragma omp task shared(right) untied
    right = count_leaves(depth - 1);
#pragma omp taskwait
    return left + right;
}

static void tasks(void) {
    int cells[3] = {0};
#pragma omp parallel num_threads(3)
#pragma omp single
    {
        note(count_leaves(5));
        for (int index = 0; index < 12; index++) {
#pragma omp task depend(inout : cells[index % 3])
            work(9000), note(cells[index % 3]++);
        }
#pragma omp taskloop grainsize(2)
        for (int index = 0; index < 16; index++) work(9000), note(index);
    }
}

static void nested_teams(void) {
    omp_set_max_active_levels(2);
#pragma omp parallel num_threads(2)
#pragma omp parallel for num_threads(2) schedule(dynamic)
    for (int index = 0; index < 8; index++) work(9000), note(index);
}

int main(int count, char **arguments) {
    for (int round = count > 1 ? atoi(arguments[1]) : 1; round > 0; round--) {
        loops();
        flags_and_locks();
        tasks();
        nested_teams();
        printf("%lx\n", transcript);
    }
}
