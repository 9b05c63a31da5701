// A job without data races whose output shows which of two threads came first in each form of `omp atomic`. The file
// "late" makes the other thread the slower one.
#include <mpi.h>
#include <omp.h>
#include <stdio.h>
#include <unistd.h>

#define STORE(cell, value) _Pragma("omp atomic write") cell = value

int take_ticket(int *next);
void publish(int *cell, int value);
int look(const int *cell);

static double weight;

int main(int count, char **arguments) {
    int rank, level, late = access("late", F_OK) == 0;
    int next = 0, finder = -1, published = -1, is_ready = 0, most = 0;
    int tickets[2], earlier[2], looked[2], replaced[2] = {0};
    long polls = 0;
    char letter = '?';
    MPI_Init_thread(&count, &arguments, MPI_THREAD_FUNNELED, &level);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
#pragma omp parallel num_threads(2)
    {
        int self = omp_get_thread_num();
// A pause before each construct, so that the order of one does not decide that of the next.
#define RACE() _Pragma("omp barrier") usleep(self == late ? 1 : 20000)
        RACE();
        tickets[self] = take_ticket(&next);
        RACE();
#pragma omp atomic read
        earlier[self] = finder;
#pragma omp atomic write
        finder = self;
        RACE();
        looked[self] = look(&published);
        publish(&published, self);
        RACE();
#pragma omp atomic write
        weight = self + 0.5;
        RACE();
        STORE(letter, 'a' + self);
#ifndef __clang__
        RACE();
#pragma omp atomic compare capture
        { replaced[self] = most; if (most < self + 1) { most = self + 1; } }
#endif
        RACE();
        if (self == 1) publish(&is_ready, 1);
        for (int seen = self; !seen; polls++) {
#pragma omp atomic read
            seen = is_ready;
        }
    }
    if (rank == 0) {
        printf("tickets %d %d, earlier %d %d, finder %d\n", tickets[0], tickets[1], earlier[0], earlier[1], finder);
        printf("looked %d %d, published %d, weight %g, letter %c\n", looked[0], looked[1], published, weight, letter);
        printf("replaced %d %d, polls %ld\n", replaced[0], replaced[1], polls);
    }
    return MPI_Finalize();
}
