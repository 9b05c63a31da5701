// An OpenMP program that has one more print if it is built with -DMORE.
#include <stdio.h>

int a[64];

int main(void) {
#pragma omp parallel for num_threads(2)
    for (int i = 0; i < 64; i++) a[i] = i;
    printf("%d\n", a[63]);
#ifdef MORE
    fprintf(stderr, "added %d\n", a[5]);
#endif
}
