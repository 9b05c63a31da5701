// Two to four threads that share data without pthread synchronisation. The output depends on where they were switched.
//
// usage: racy lost|stack|flag|generated
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

enum { THREADS = 4, NODES = 16 };

static volatile uint64_t result;

static void fold(uint64_t value)
{
    result = result * 31 + value;
}

// Updates are lost between the load and the store.
static void *lost(void *who)
{
    for (int round = 0; round < 300000; round++)
        result = result + 1 + (uintptr_t)who;
    return NULL;
}

// The low byte of `top` is a node's index plus one. The rest counts changes, which prevents ABA.
static _Atomic uint64_t top;
static volatile uint8_t next[NODES];

static void push(int node)
{
    uint64_t seen = top;
    do
        next[node] = seen & 0xff;
    while (!atomic_compare_exchange_weak(&top, &seen, (seen | 0xff) + 2 + node));
}

static int pop(void)
{
    uint64_t seen = top;
    while (!atomic_compare_exchange_weak(&top, &seen, (seen | 0xff) + 1 + next[(seen & 0xff) - 1]))
        continue;
    return (seen & 0xff) - 1;
}

static void *stack(void *who)
{
    for (int round = 0; round < 50000; round++) {
        int node = pop();
        fold(node * THREADS + (uintptr_t)who);
        push(node);
    }
    return NULL;
}

// The threads pass a turn round through a plain variable, and count how long they spin.
static volatile uintptr_t turn;

static void *flag(void *who)
{
    for (int round = 0; round < 5; round++) {
        uint64_t spins = 0;
        while (turn != (uintptr_t)who)
            spins++;
        fold(spins);
        turn = (turn + 1) % THREADS;
    }
    return NULL;
}

// Code that no file holds reads the time stamp counter, the processor's id and a random number.
static uint32_t (*sample)(void);

static void generate(void)
{
    static const uint8_t code[] = {
        0x53,                         // push rbx
        0x0f, 0x31, 0x89, 0xc6,       // rdtsc; mov esi, eax
        0xb8, 1, 0, 0, 0, 0x0f, 0xa2, // mov eax, 1; cpuid
        0x31, 0xde,                   // xor esi, ebx
        0x0f, 0xba, 0xe1, 30,         // bt ecx, 30
        0x73, 3, 0x0f, 0xc7, 0xf0,    // jnc over the next; rdrand eax
        0x31, 0xf0, 0x5b, 0xc3,       // xor eax, esi; pop rbx; ret
    };
    void *page = mmap(NULL, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    sample = (uint32_t (*)(void))memcpy(page, code, sizeof code);
    fold(sample());
}

static void *generated(void *who)
{
    for (int round = 0; round < 100; round++)
        fold(sample());
    return who;
}

int main(int argc, char **argv)
{
    const char *kind = argc > 1 ? argv[1] : "lost";
    void *(*work)(void *) = !strcmp(kind, "stack") ? stack : !strcmp(kind, "flag") ? flag : lost;
    if (!strcmp(kind, "generated")) {
        generate();
        work = generated;
    }
    for (int node = 0; node < NODES; node++)
        push(node);
    pthread_t threads[THREADS];
    for (uintptr_t who = 0; who < THREADS; who++)
        pthread_create(&threads[who], NULL, work, (void *)who);
    for (int who = 0; who < THREADS; who++)
        pthread_join(threads[who], NULL);
    printf("%llu\n", (unsigned long long)result);
    return 0;
}
