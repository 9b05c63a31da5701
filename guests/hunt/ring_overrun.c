// A producer writes samples to a lock-free ring and drops those that don't fit. The main thread drains the ring once.
//
// Bug (off by one, depth 2): the consumer advances the tail before it copies a sample, so the producer must leave one
// slot free. Its test for a full ring is off by one, and it can overwrite the sample that is being copied. `fixed`
// leaves the slot free.
#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

enum { SLOTS = 4, SAMPLES = 6 };

struct sample {
    unsigned position, value;
};

static struct sample ring[SLOTS];
static atomic_uint head, tail;
static unsigned capacity;

static unsigned measure(unsigned value, int steps)
{
    for (int step = 0; step < steps; step++)
        value = (value ^ step) * 16777619u;
    return value;
}

static void *produce(void *argument)
{
    for (int i = 0; i < SAMPLES; i++) {
        unsigned value = measure(i, 5000), position = head;
        if (position - tail >= capacity)
            continue;
        ring[position % SLOTS] = (struct sample){position, value};
        head = position + 1;
    }
    return argument;
}

static void drain(unsigned *sum)
{
    while (tail != head) {
        unsigned position = tail++;
        struct sample sample = ring[position % SLOTS];
        assert(sample.position == position);
        *sum += sample.value;
    }
}

int main(int argc, char **argv)
{
    bool fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    capacity = fixed ? SLOTS - 1 : SLOTS;
    pthread_t producer;
    pthread_create(&producer, NULL, produce, NULL);
    unsigned sum = measure(0, 1500000);
    drain(&sum);
    pthread_join(producer, NULL);
    printf("%u samples, sum %u\n", tail, sum);
    return 0;
}
