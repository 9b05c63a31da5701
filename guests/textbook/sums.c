// gcc computes the address of `sum` anew between the load and the `cmpxchg` of its reduction.
#include <stdio.h>
#include <stdlib.h>

__attribute__((noinline)) static float first(float *values) { return values[0]; }

int main(int argc, char **argv)
{
    float sum = 0;
    long size = 4 * argc;
#pragma omp parallel reduction(+ : sum) num_threads(2)
    {
        float *values = malloc(size);
        *values = argc;
        sum = ((float (*volatile)(float *))first)(values);
        free(values);
    }
    printf("%g\n", sum);
}
