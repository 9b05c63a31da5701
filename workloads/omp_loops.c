/* Many short OpenMP loops over two arrays, which change hands at each loop's
 * barrier. It has no race, but a detector that does not know OpenMP's barriers
 * takes all of the arrays for racing. It ignores its arguments. */
#include <stdio.h>

enum { POINTS = 200000, STEPS = 60 };
static double u[POINTS], v[POINTS];

int main(void)
{
	u[POINTS / 2] = 1;
	for (int step = 0; step < STEPS; step++) {
#pragma omp parallel for num_threads(4)
		for (int i = 1; i < POINTS - 1; i++)
			v[i] = (u[i - 1] + u[i + 1]) / 2;
#pragma omp parallel for num_threads(4)
		for (int i = 1; i < POINTS - 1; i++)
			u[i] = v[POINTS - 1 - i];
	}
	printf("%g\n", u[POINTS / 2]);
	return 0;
}
