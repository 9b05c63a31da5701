// A race on `visits` between teams, which GCC's runtime runs in one thread.
#include <stdio.h>

int main(void) {
    int visits = 0;
#pragma omp target teams num_teams(4) map(tofrom : visits)
    visits++;
    printf("%d\n", visits);
}
