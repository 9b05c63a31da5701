// Reads, allocates, locks and prints, with a place for an added print between any two operations.
// Its last line says how many such places it has passed. The argument: how many further threads.
#include "added.h"
#include <cstdio>
#include <cstdlib>
#include <ctime>
#include <iostream>
#include <pthread.h>
#include <unistd.h>

static thread_local long places;
#define ADDED do { places++; PRINT; } while (0)

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static FILE *journal;
static unsigned long order;

static void *work(void *name)
{
	for (int round = 0; round < 150; round++) {
		timespec now;
		ADDED;
		clock_gettime(CLOCK_REALTIME, &now);
		ADDED;
		if (pthread_mutex_trylock(&lock) != 0) {
			ADDED;
			pthread_mutex_lock(&lock);
		}
		order = order * 31 + (long)name;
		void *block = malloc(round * 40);
		ADDED;
		printf("%lx %ld %p\n", order, now.tv_nsec, block);
		ADDED;
		fprintf(journal, "%lx\n", order);
		ADDED;
		pthread_mutex_unlock(&lock);
		if (round % 10 == 0) {
			ADDED;
			fprintf(stderr, "%ld at %d\n", (long)name, round);
			ADDED;
			if (write(2, "plain\n", 6) != 6)
				abort();
			ADDED;
			fflush(round % 20 ? stdout : journal);
		}
	}
	return (void *)places;
}

int main(int, char **arguments)
{
	char line[32];
	pthread_t threads[8];
	long count = atol(arguments[1]);
	ADDED;
	FILE *input = fopen("input", "r");
	journal = fopen("log", "w");
	ADDED;
	while (fgets(line, sizeof line, input)) {
		ADDED;
		fputs(line, stderr);
	}
	for (long i = 0; i < count; i++)
		pthread_create(&threads[i], nullptr, work, (void *)(i + 1));
	work(nullptr);
	for (long i = 0; i < count; i++) {
		void *theirs;
		ADDED;
		pthread_join(threads[i], &theirs);
		places += (long)theirs;
	}
	printf("%ld\n", places + 1);
	ADDED;
	return 7;
}
