// The constructs that move data have dependences, even without a device. No race, unless there is an argument: then
// the creator reads `value` after a construct that does not wait.
#include <stdio.h>

int value, token;

int main(int argc, char **argv) {
    (void)argv;
#pragma omp parallel num_threads(2)
#pragma omp single
    {
#pragma omp task depend(out : value)
        value = 1;
#pragma omp target update to(value) depend(in : value)
        value++;
#pragma omp task depend(out : value)
        value++;
#pragma omp target enter data map(to : value) depend(in : value)
        value++;
#pragma omp task depend(out : value)
        value++;
#pragma omp target exit data map(from : value) depend(in : value) depend(out : token) nowait
        if (argc > 1)
            printf("%d\n", value);
#pragma omp task depend(in : token)
        value++;
    }
    return value != 6;
}
