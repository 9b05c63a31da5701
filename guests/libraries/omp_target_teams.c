// A race on `visits` between teams, which GCC's runtime runs in one thread.
//
// usage: omp_target_teams OFFSET, where OFFSET moves the variable within its cache line.
#include <alloca.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

static void visit(void) {
    int visits = 0;
#pragma omp target teams num_teams(4) map(tofrom : visits)
    visits++;
    printf("%d\n", visits);
}

int main(int argc, char **argv) {
    uintptr_t top = (uintptr_t)__builtin_frame_address(0);
    volatile char *padding = alloca(1 + top % 64 + (argc > 1 ? atoi(argv[1]) : 0));
    *padding = 0;
    visit();
}
