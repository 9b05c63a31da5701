// Two threads take turns, and each polls for its own under a lock, without `pause` or a system call.
#include <omp.h>
#include <stdio.h>

int turn;

int main(void)
{
#pragma omp parallel num_threads(2)
    for (int me = omp_get_thread_num(), seen = 0; seen < 200;) {
#pragma omp critical
        seen = turn % 2 == me ? ++turn : turn;
    }
    printf("%d\n", turn);
    return 0;
}
