// Prints what `relive log` must list. Each comment `log:` has the names for its line, or other options.
// log: --calls mix --calls scaled --calls split --writes table
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

enum colour { RED, GREEN };
struct entry {
    const char *key;
    int size;
    int level : 5;
    enum colour colour;
    struct entry *next;
};
struct pair {
    int whole;
    double rest;
};

volatile struct { int uses; } table[4];
__thread int rounds;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

__attribute__((noinline)) int mix(int seed, int depth)
{
    printf("call mix(seed = %d, depth = %d)\n", seed, depth);
    int result = depth == 0 ? seed : (mix(seed + 7, depth - 1) * 31 + 5) % 1009;
    printf("return from mix: result = %d\n", result);
    return result;
}

__attribute__((noinline)) double halved(double value)
{
    printf("return from scaled: result = %.1f\n", value / 2);
    return value / 2;
}

// The optimiser makes a tail call of this.
__attribute__((noinline)) double scaled(double value)
{
    printf("call scaled(value = %.1f)\n", value);
    return halved(value * 3);
}

__attribute__((noinline)) struct pair split(int number)
{
    printf("call split(number = %d)\nreturn from split: result = {whole = %d, rest = 0.5}\n", number, number / 2);
    return (struct pair){number / 2, 0.5};
}

static inline int inlined(int seed)
{
    printf("seed = %d\n", seed); // log: seed
    return seed + 1;
}

__attribute__((noinline)) void show(struct entry *entry, int (*grid)[3], int row)
{
    printf("entry->key = \"%s\", entry->next->level = %d\n", entry->key, entry->next->level); // log: entry->key,entry->next->level
    printf("entry->colour = GREEN (%d), grid[row][2] = %d\n", entry->colour, grid[row][2]); // log: entry->colour,grid[row][2]
    printf("*grid = [%d, %d, %d], rounds = %d\n", grid[0][0], grid[0][1], grid[0][2], rounds); // log: *grid,rounds
}

static void *work(void *argument)
{
    int seed = *(int *)argument;
    for (rounds = 0; rounds < 3; rounds++) {
        pthread_mutex_lock(&lock);
        seed = mix(seed, 2);
        seed += split(seed).whole;
        double weight = scaled(seed);
        printf("weight = %.1f\n", weight); // log: weight
        seed = inlined(inlined(seed) * 2);
        for (int step = 0; step < 3; step++) {
            int sum = seed + step * step;
            printf("sum = %d\n", sum); // log: sum
        }
        int old = table[seed % 4].uses;
        printf("write table[%d].uses = %d (was %d)\n", seed % 4, old + seed, old);
        table[seed % 4].uses = old + seed;
        struct entry last = {.level = -(seed % 9)};
        struct entry first = {seed % 3 ? "pear" : "plum", seed, 1, GREEN, &last};
        show(&first, (int[2][3]){{1, seed, 3}, {4, 5, -seed}}, rounds % 2);
        pthread_mutex_unlock(&lock);
    }
    return NULL;
}

int main(int argc, char **argv)
{
    int seeds[2] = {atoi(argv[argc - 1]), 5};
    pthread_t other;
    pthread_create(&other, NULL, work, &seeds[1]);
    work(&seeds[0]);
    return pthread_join(other, NULL);
}
