// No race among 400,000 tasks.
#include <stdio.h>
static long add(long from, long to) {
    if (to - from == 1) return from;
    long low, high, middle = (from + to) / 2;
#pragma omp task shared(low)
    low = add(from, middle);
#pragma omp task shared(high)
    high = add(middle, to);
#pragma omp taskwait
    return low + high;
}
int main(void) {
#pragma omp parallel num_threads(4)
#pragma omp single
    printf("%ld\n", add(0, 200000));
}
