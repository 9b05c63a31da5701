// Loses an update, and then exits with a status from random bytes and the clock. With an argument it fails only once.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <sys/random.h>
#include <time.h>

static atomic_int hits;

static void *count(void *unused)
{
    hits = hits + 1;
    return unused;
}

int main(int arguments, char **words)
{
    unsigned char byte = 0;
    struct timespec now;
    getrandom(&byte, 1, 0);
    clock_gettime(CLOCK_REALTIME, &now);
    pthread_t other;
    pthread_create(&other, NULL, count, words);
    count(NULL);
    pthread_join(other, NULL);
    if (arguments > 1) {
        // Only the first run that gets here finds the file empty.
        FILE *file = fopen(words[1], "a+");
        int is_first = hits != 2 && fgetc(file) == EOF;
        return is_first && fputc('x', file) == 'x' && fclose(file) == 0;
    }
    int status = 1 + ((byte ^ *(unsigned char *)getauxval(AT_RANDOM)) + now.tv_nsec / 1000) % 100;
    return hits == 2 ? 0 : status;
}
