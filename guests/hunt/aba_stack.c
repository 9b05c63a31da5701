// Two threads take buffers from a lock-free free list and return them. One needs a single buffer, the other two.
//
// Bug (ABA, depth 3): a pop reads the top buffer A and its successor B. If the other thread takes both and returns only
// A, the compare-and-swap succeeds and puts B, which is in use, on top. `fixed` adds a version to the top word.
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>

enum { BUFFERS = 4, END = BUFFERS, INDEX_MASK = 0xff, ONE_VERSION = 0x100 };

static atomic_uint top; // The low byte is the index of a buffer, the rest is the version.
static atomic_uint next[BUFFERS] = {1, 2, 3, END};
static unsigned contents[BUFFERS];
static bool fixed;

static unsigned new_top(unsigned old, unsigned index)
{
    return fixed ? ((old & ~INDEX_MASK) + ONE_VERSION) | index : index;
}

static unsigned pop(void)
{
    for (unsigned old = top;;) {
        unsigned successor = next[old & INDEX_MASK];
        if (atomic_compare_exchange_weak(&top, &old, new_top(old, successor)))
            return old & INDEX_MASK;
    }
}

static void push(unsigned index)
{
    unsigned old = top;
    do
        next[index] = old & INDEX_MASK;
    while (!atomic_compare_exchange_weak(&top, &old, new_top(old, index)));
}

static unsigned checksum(int bytes)
{
    unsigned sum = 0;
    for (int at = 0; at < bytes; at++)
        sum = (sum ^ at) * 16777619u;
    return sum;
}

static void *store_and_copy(void *argument)
{
    unsigned sum = checksum(200000), source = pop(), target = pop();
    contents[source] = sum;
    contents[target] = contents[source];
    push(source);
    push(target);
    return argument;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    pthread_t thread;
    pthread_create(&thread, NULL, store_and_copy, NULL);
    unsigned sum = checksum(20000), buffer = pop();
    contents[buffer] = sum;
    push(buffer);
    pthread_join(thread, NULL);
    int count = 0;
    for (unsigned at = top & INDEX_MASK; at != END && count <= BUFFERS; at = next[at])
        count++;
    return count != BUFFERS;
}
