// A race on `weight` in sections (s) or a dynamic (d) or guided (g) loop, even if one thread runs all of it.
#include <stdio.h>
long weight;
int main(int argc, char **argv) {
    if (argv[1][0] == 's') {
#pragma omp parallel sections num_threads(4)
        {
#pragma omp section
            for (int k = 0; k < 500; k++) weight += k;
#pragma omp section
            for (int k = 0; k < 500; k++) weight -= 2 * k;
        }
    } else if (argv[1][0] == 'd') {
#pragma omp parallel for schedule(dynamic) num_threads(4)
        for (int k = 0; k < 1000; k++) weight += k;
    } else {
#pragma omp parallel for schedule(guided) num_threads(4)
        for (int k = 0; k < 1000; k++) weight += k;
    }
    printf("%ld\n", weight);
}
