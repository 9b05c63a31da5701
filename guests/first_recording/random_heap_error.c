// Uses the heap at random, makes one error, and goes on. The argument is the seed, which also says which of these phases
// run in a thread. The exit status is 3 if a block that is in use has changed.
#include <malloc.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SLOTS = 48, STEPS = 150 };

static unsigned long state;
static char *blocks[SLOTS];
static size_t sizes[SLOTS];

static size_t below(size_t bound) {
    state = state * 6364136223846793005 + 1442695040888963407;
    return (state >> 33) % bound;
}

static void allocate(int slot) {
    static const size_t LIMITS[] = {24, 24, 64, 128, 128, 1000, 5000, 400000};
    size_t size = sizes[slot] = 8 + below(LIMITS[below(8)]);
    if (blocks[slot]) blocks[slot] = realloc(blocks[slot], size);
    else if (below(4)) blocks[slot] = malloc(size);
    else blocks[slot] = below(2) ? calloc(1, size) : memalign(64, size);
    memset(blocks[slot], slot + 1, size);
}

static void release(int slot) {
    for (size_t i = 0; blocks[slot] && i < sizes[slot]; i++)
        if (blocks[slot][i] != slot + 1) _exit(3);
    free(blocks[slot]);
    blocks[slot] = NULL;
}

static void use(int steps) {
    while (steps--) (below(5) < 3 ? allocate : release)(below(SLOTS));
}

static void make_error(void) {
    int slot = below(SLOTS), kind = below(9);
    allocate(slot);
    char *block = blocks[slot];
    size_t size = sizes[slot];
    if (kind < 5) release(slot);
    switch (kind) {
    case 0: free(block); break;
    case 1: use(below(20)), free(block); break;
    case 2: memset(block, 0x41, 1 + below(size)); break;
    case 3: state += *(volatile long *)block == 0x0101010101010101 * (slot + 1); break;
    case 4: free(realloc(block, 2 * size)); break;
    case 5: free(block + 8 * (1 + below(size / 8))); break;
    case 6: block[size] = 0; break;
    case 7: memset(block + size, below(256), 1 + below(64)); break;
    default: memset(block - 8, below(256), 1 + below(8));
    }
}

static void *prepare(void *unused) {
    use(below(STEPS));
    return unused;
}

static void *fail(void *unused) {
    make_error();
    use(STEPS);
    for (int slot = 0; slot < SLOTS; slot++) release(slot);
    return unused;
}

static void run(void *(*phase)(void *), int is_in_thread) {
    pthread_t thread;
    if (!is_in_thread) phase(NULL);
    else if (pthread_create(&thread, NULL, phase, NULL) == 0) pthread_join(thread, NULL);
}

int main(int count, char **words) {
    int seed = state = atoi(words[1]);
    // A damaged list can make the allocator loop for ever. The timer also brings the process under the serial scheduler.
    alarm(10);
    run(prepare, seed & 1);
    run(fail, seed & 2);
}
