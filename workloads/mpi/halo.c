// Jacobi iteration on a grid that is split into strips of rows. It is
// deterministic: each step exchanges halo rows with MPI_Irecv, MPI_Isend and
// MPI_Waitall, and every tenth finds the largest change with MPI_Allreduce.
// Usage: halo [SCALE]
#include "workload.h"

enum { ROWS = 128, COLUMNS = 256 };

// Rows 0 and ROWS + 1 are the halo.
typedef double grid[ROWS + 2][COLUMNS];

static void exchange(grid cells)
{
    int up = (rank + size - 1) % size, down = (rank + 1) % size;
    MPI_Request requests[4];
    MPI_Irecv(cells[0], COLUMNS, MPI_DOUBLE, up, 0, WORLD, &requests[0]);
    MPI_Irecv(cells[ROWS + 1], COLUMNS, MPI_DOUBLE, down, 1, WORLD, &requests[1]);
    MPI_Isend(cells[ROWS], COLUMNS, MPI_DOUBLE, down, 0, WORLD, &requests[2]);
    MPI_Isend(cells[1], COLUMNS, MPI_DOUBLE, up, 1, WORLD, &requests[3]);
    MPI_Waitall(4, requests, MPI_STATUSES_IGNORE);
}

// Returns the square of the largest change.
static double relax(grid from, grid to)
{
    double largest = 0;
    for (int row = 1; row <= ROWS; row++)
        for (int column = 1; column < COLUMNS - 1; column++) {
            to[row][column] =
                (from[row - 1][column] + from[row + 1][column] + from[row][column - 1] + from[row][column + 1]) / 4;
            double change = to[row][column] - from[row][column];
            if (change * change > largest)
                largest = change * change;
        }
    return largest;
}

int main(int argc, char **argv)
{
    static grid grids[2];
    start(&argc, &argv);
    long steps = scaled(argc, argv, 28000);
    for (int row = 1; row <= ROWS; row++)
        for (int column = 0; column < COLUMNS; column++) {
            uint64_t cell = (uint64_t)(rank * ROWS + row) * COLUMNS + column;
            grids[0][row][column] = grids[1][row][column] = (double)(mix(cell) % 1000);
        }

    uint64_t checksum = 0;
    for (long step = 0; step < steps; step++) {
        exchange(grids[step % 2]);
        double change = relax(grids[step % 2], grids[1 - step % 2]);
        if (step % 10 == 0) {
            MPI_Allreduce(MPI_IN_PLACE, &change, 1, MPI_DOUBLE, MPI_MAX, WORLD);
            checksum = mix(checksum + bits_of(change));
        }
    }
    for (int row = 1; row <= ROWS; row++)
        for (int column = 0; column < COLUMNS; column++)
            checksum = mix(checksum + bits_of(grids[steps % 2][row][column]));
    finish(checksum);
    return 0;
}
