/* Two threads compute for ROUNDS rounds, and then the program crashes. `cargo xtask bench --debugger` runs it too. */
#include <pthread.h>
#include <stdlib.h>

enum { CELLS = 1 << 20 };

pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
unsigned cells[2][CELLS];
long rounds;        /* written once, at the start */
long finished;      /* written in every round */
long never_written;
int *nowhere;

void *work(void *own)
{
    unsigned *cell = own, state = 1;
    for (long round = 0; round < rounds; round++) {
        for (int index = 0; index < CELLS; index += 16) {
            state = state * 1103515245 + 12345;
            cell[index] += state;
        }
        pthread_mutex_lock(&mutex);
        finished++;
        pthread_mutex_unlock(&mutex);
    }
    return NULL;
}

int main(int count, char **arguments)
{
    pthread_t other;
    rounds = count > 1 ? atol(arguments[1]) : 1;
    pthread_create(&other, NULL, work, cells[1]);
    work(cells[0]);
    pthread_join(other, NULL);
    long sum = cells[0][0];
    sum += cells[1][0];
    sum += finished;
    *nowhere = (int)sum;
}
