/* The cost of one atomic operation.
 *
 *   atomicmicro own|read|shared THREADS OPERATIONS
 *
 * own:    each thread adds to a counter in a cache line of its own.
 * read:   all threads load one flag, which none of them changes, between steps
 *         of their own. Without those the loop would count as a spin loop.
 * shared: all threads add to one counter.
 *
 * Prints the processor time of one operation in one thread, so that the figure
 * stays the same with more threads unless they slow each other down. */
#include "kernel.h"
#include <stdatomic.h>
#include <string.h>
#include <time.h>

/* Processors fetch cache lines in pairs. */
static struct {
	_Alignas(2 * CACHE_LINE) atomic_long value;
	long steps;
	double seconds;
} slots[KERNEL_THREADS_MAX + 1];

static const char *mode;
static long operations;
static pthread_barrier_t barrier;

static double thread_seconds(void)
{
	struct timespec now;
	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
	return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

static void *work(void *argument)
{
	uintptr_t self = (uintptr_t)argument;
	atomic_long *value = &slots[strcmp(mode, "own") ? KERNEL_THREADS_MAX : self].value;
	long count = operations;
	kernel_barrier(&barrier);
	double started = thread_seconds();
	if (strcmp(mode, "read") == 0)
		for (long i = 0; i < count && !atomic_load(value); i++)
			slots[self].steps++;
	else
		for (long i = 0; i < count; i++)
			atomic_fetch_add(value, 1);
	slots[self].seconds = thread_seconds() - started;
	return NULL;
}

int main(int argc, char **argv)
{
	pthread_t handles[KERNEL_THREADS_MAX];
	double seconds = 0;
	if (argc != 4)
		kernel_fail(2, "usage: atomicmicro own|read|shared threads operations");
	mode = argv[1];
	int threads = (int)kernel_number("atomicmicro", argv[2], 1, KERNEL_THREADS_MAX);
	operations = kernel_number("atomicmicro", argv[3], 1, 1L << 40);
	KERNEL_DO(pthread_barrier_init(&barrier, NULL, (unsigned)threads));
	for (int t = 0; t < threads; t++)
		KERNEL_DO(pthread_create(&handles[t], NULL, work, (void *)(uintptr_t)t));
	for (int t = 0; t < threads; t++) {
		KERNEL_DO(pthread_join(handles[t], NULL));
		seconds += slots[t].seconds;
	}
	printf("atomicmicro ns_per_op=%.2f\n", seconds * 1e9 / (double)operations / threads);
	return 0;
}
