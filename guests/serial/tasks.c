// Computes a Fibonacci number with OpenMP tasks, and prints how many leaves each thread has run.
#include <omp.h>
#include <stdio.h>

static int leaves[4];

static long fibonacci(int n)
{
    long first, second;
    if (n < 2) {
        leaves[omp_get_thread_num()]++;
        return n;
    }
#pragma omp task shared(first)
    first = fibonacci(n - 1);
#pragma omp task shared(second)
    second = fibonacci(n - 2);
#pragma omp taskwait
    return first + second;
}

int main(void)
{
    long result;
#pragma omp parallel num_threads(4)
#pragma omp single
    result = fibonacci(20);
    printf("%ld: %d %d %d %d\n", result, leaves[0], leaves[1], leaves[2], leaves[3]);
    return 0;
}
