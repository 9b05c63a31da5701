// The library of atomics.c. Its constructs call no function, so it does not depend on an OpenMP runtime.
int take_ticket(int *next) {
    int taken;
#pragma omp atomic capture
    taken = (*next)++;
    return taken;
}

void publish(int *cell, int value) {
#pragma omp atomic write
    *cell = value;
}

int look(const int *cell) {
    int seen;
#pragma omp atomic read
    seen = *cell;
    return seen;
}
