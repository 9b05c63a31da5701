// No race: the dependences of a target region order it.
#include <unistd.h>

int value;

int main(void) {
#pragma omp parallel num_threads(2)
#pragma omp single
    {
#pragma omp task depend(out : value)
        value = 1;
        usleep(50000);
#pragma omp target depend(inout : value) map(value)
        value++;
    }
    return value != 2;
}
