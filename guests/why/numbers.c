// Bad numbers that reach a check through arithmetic. The argument selects one, and the comments are as in crashes.c.
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define OPAQUE __attribute__((noinline))
#define CELLS 256
#define TERMS 100000

double cells[CELLS], next[CELLS], terms[TERMS], weight = 0.25, result;
float narrow[CELLS];
int counts[TERMS], width = 3, total;

OPAQUE void barrier(void) { __asm__ volatile("" ::: "memory"); }

OPAQUE void fill(void)
{
    for (int i = 0; i < TERMS; i++) {
        counts[i] = 1 + (i & 7);
        terms[i] = counts[i];
    }
    memcpy(cells, terms, sizeof cells);
}

OPAQUE void check(double limit)
{
    if (!(fabs(result) < limit))
        abort();
}

OPAQUE void smooth(double *restrict to, const double *restrict from)
{
    for (int i = 1; i < CELLS - 1; i++)
        to[i] = from[i] + weight * (from[i - 1] - 2 * from[i] + from[i + 1]);
}

OPAQUE void evolve(int steps)
{
    for (int step = 0; step < steps; step++) {
        smooth(next, cells);
        smooth(cells, next);
    }
}

OPAQUE void add_up(void)
{
    double sum = 0;
    for (int i = 0; i < TERMS; i++)
        sum += terms[i] * weight; // gradual: computed
    result = sum;
}

OPAQUE void sum(void)
{
    terms[777] = 4e12; // sum: stored
    add_up();
    check(1e6);
}

OPAQUE void gradual(void)
{
    add_up();
    check(1e5);
}

OPAQUE void spreading(void)
{
    evolve(20);
    result = -4; // spreading: stored
    barrier();
    cells[30] = sqrt(result); // spreading: computed
    evolve(500);
    result = cells[200];
    check(100);
}

OPAQUE void diffusing(void)
{
    evolve(20);
    cells[30] = 1e15; // diffusing: stored
    evolve(500);
    result = cells[40];
    check(100);
}

OPAQUE void lanes(void)
{
    cells[13] = 1e-9; // lanes: stored
    barrier();
    for (int i = 0; i < CELLS; i++)
        narrow[CELLS - 1 - i] = terms[i] / cells[i];
    barrier();
    for (int i = 0; i < CELLS; i++)
        next[i] = counts[i] > 2 ? -narrow[i] : terms[i];
    barrier();
    result = next[CELLS - 1 - 13];
    check(100);
}

OPAQUE void library(void)
{
    cells[5] = -3; // library: stored
    barrier();
    result = pow(cells[2], logf(fmin(cells[4], cells[5]) * weight)); // library: computed
    check(100);
}

OPAQUE void minimum(void)
{
    terms[4321] = 0; // minimum: stored
    barrier();
    double least = 100;
    for (int i = 0; i < TERMS; i++)
        least = terms[i] < least ? terms[i] : least;
    result = weight / least;
    check(100);
}

OPAQUE void integers(void)
{
    counts[5555] = 70000000; // integers: stored
    barrier();
    int most = 0;
    for (int i = 0; i < TERMS; i++)
        most = counts[i] > most ? counts[i] : most;
    total = (most * width + counts[1]) / 7;
    barrier();
    result = total;
    check(100);
}

OPAQUE void even(void)
{
    cells[0] = 60; // first: stored
    barrier();
    cells[1] = 70; // second: stored
    barrier();
    result = cells[0] + cells[1]; // even: computed
    check(100);
}

OPAQUE void coefficient(void)
{
    next[7] = 1e30; // coefficient: stored
    barrier();
    for (int i = 0; i < 60; i++) {
        cells[0] *= terms[7];
        barrier();
    }
    result = cells[0] * next[7];
    check(100);
}

OPAQUE void offset(void)
{
    counts[0] = -900000000; // offset: stored
    counts[1] = -50000000;
    barrier();
    result = terms[counts[0] + counts[1]];
}

OPAQUE double *element(double **array, int index) { return array[index]; }

OPAQUE void stray(void)
{
    double **array = calloc(2, sizeof *array);
    char *volatile neighbour = calloc(1, 4000);
    free(neighbour);
    counts[0] = 200; // stray: stored
    barrier();
    result = *element(array, counts[0]);
}

#define CASE(name) if (strcmp(argv[1], #name) == 0) name()

int main(int argc, char **argv)
{
    fill();
    CASE(sum);
    CASE(gradual);
    CASE(spreading);
    CASE(diffusing);
    CASE(lanes);
    CASE(library);
    CASE(minimum);
    CASE(integers);
    CASE(even);
    CASE(coefficient);
    CASE(offset);
    CASE(stray);
}
