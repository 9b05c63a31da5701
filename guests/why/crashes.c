// Failures for `relive why`. The argument selects one. A comment such as `// copy: stored` marks a line that the chain
// of that failure must have, with the kind of the link.
#include <assert.h>
#include <fcntl.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#define OPAQUE __attribute__((noipa))

struct node {
    long padding[4];
    int *target;
    int weights[2][3];
};

pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER, *missing_lock = &lock;
int number = 1, *shared = &number, *never_set, *table[2000], *table_copy[2000];
int *_Atomic exchanged = &number;
struct node *node;
void (*callback)(void) = abort;
long position;
volatile long counter;
volatile size_t bytes;

OPAQUE static void use(int *pointer) { number = *pointer; }
OPAQUE static void barrier(void) {}

static void in_thread(void *(*start)(void *))
{
    pthread_t thread;
    pthread_create(&thread, NULL, start, shared); // argument: read
    pthread_join(thread, NULL);
}

static void *clear(void *unused)
{
    pthread_mutex_lock(&lock);
    shared = NULL; // thread handler blocked child status distant argument: stored
    pthread_mutex_unlock(&lock);
    return NULL;
}

static void *release(void *unused)
{
    free(node); // freed twice reused unmapped: freed
    return NULL;
}

static void *use_argument(void *pointer)
{
    use(pointer);
    return NULL;
}

OPAQUE static void allocate(size_t size)
{
    node = malloc(size); // freed twice reused unmapped: allocated
    node->target = &number;
}

static void thread(void)
{
    shared = NULL;
    in_thread(clear);
    use(shared); // thread: read
}

static void argument(void)
{
    in_thread(clear);
    in_thread(use_argument);
}

static void copy(void)
{
    table[1000] = (int *)24; // copy: stored
    bytes = sizeof table;
    memcpy(table_copy, table, bytes); // copy: read
    bytes = 48;
    memcpy(table, table_copy + 999, bytes); // copy: stored
    use(table[1]);
}

static void freed(void)
{
    mallopt(M_PERTURB, 0xA5);
    allocate(2000);
    in_thread(release);
    use(node->target); // freed: read
}

static void twice(void)
{
    allocate(2000);
    in_thread(release);
    free(node);
    barrier();
}

static void reused(void)
{
    allocate(sizeof *node);
    release(NULL);
    volatile long *other = malloc(sizeof *node);
    other[4] = 7; // reused: stored
    barrier();
    use(node->target);
}

static void unmapped(void)
{
    allocate(1 << 20);
    release(NULL);
    barrier();
    use(node->target);
}

static void grown(void)
{
    allocate(sizeof *node);
    node->target = NULL; // grown: stored
    node = realloc(node, 1 << 20);
    use(node->target);
}

static void unwritten(void)
{
    node = calloc(1, sizeof *node); // unwritten: allocated
    barrier();
    use(node->target);
}

static void overflow(void)
{
    allocate(2008);
    bytes = 2016;
    memset(node, 'x', bytes); // overflow: stored
    barrier();
    release(NULL);
}

static void initial(void) { use(never_set); } // initial: read

static void input(void)
{
    if (read(open("/dev/zero", O_RDONLY), &shared, sizeof shared) > 0) // input: received
        use(shared);
}

static void divide(void)
{
    number = 0; // divide: stored
    barrier();
    counter /= number; // divide: read
}

static void jump(void)
{
    callback = NULL; // jump: stored
    barrier();
    callback(); // jump: read
}

static void subscript(void)
{
    position = 1L << 50; // subscript: stored
    barrier();
    use(table[position]); // subscript: read
}

static void intercepted(void)
{
    missing_lock = NULL; // intercepted: stored
    barrier();
    pthread_mutex_lock(missing_lock); // intercepted: read
    barrier();
}

static void exchange(void)
{
    int *expected = &number;
    atomic_compare_exchange_strong(&exchanged, &expected, NULL); // exchange: stored
    atomic_compare_exchange_strong(&exchanged, &expected, &number);
    use(exchanged);
}

static void report_crash(int signal_number)
{
    use(&number);
    abort();
}

static void handler(void)
{
    signal(SIGSEGV, report_crash);
    thread();
}

static void blocked(void)
{
    sigset_t all;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, NULL);
    thread();
}

static void child(void)
{
    int status;
    if (fork() == 0)
        thread();
    wait(&status);
    assert(status == 0);
}

static void sharing(void)
{
    if (mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0) != MAP_FAILED)
        child();
}

static void status(void)
{
    in_thread(clear);
    if (!shared) { // status: read
        puts("lost");
        exit(1);
    }
}

// With optimisation the pointer stays in a register throughout the loop.
static void distant(void)
{
    in_thread(clear);
    int *pointer = shared; // distant: read
    for (int round = 0; round < 2000000; round++)
        barrier();
    use(pointer);
}

static void busy(void)
{
    for (int round = 0; round < 5000000; round++)
        counter = round; // busy: stored
    for (int round = 0; round < 2000000; round++)
        barrier();
    use((int *)counter);
}

static void assertion(void)
{
    allocate(sizeof *node);
    node->weights[1][2] = -5; // assertion: stored
    barrier();
    int weight = node->weights[1][2];
    assert(weight >= 0);
}

OPAQUE static void recursion(void)
{
    if (number)
        recursion();
    barrier();
}

#define CASE(name) {#name, name}
struct {
    const char *name;
    void (*run)(void);
} cases[] = {
    CASE(thread),   CASE(argument), CASE(copy),      CASE(freed),     CASE(twice),       CASE(reused),
    CASE(unmapped), CASE(grown),    CASE(unwritten), CASE(overflow),  CASE(initial),     CASE(input),
    CASE(divide),   CASE(jump),     CASE(subscript), CASE(exchange),  CASE(intercepted), CASE(handler),
    CASE(distant),  CASE(busy),     CASE(assertion), CASE(recursion), CASE(blocked),   CASE(child),
    CASE(sharing),  CASE(status),
};

int main(int argc, char **argv)
{
    for (size_t index = 0; argc > 1 && index < sizeof cases / sizeof *cases; index++)
        if (strcmp(argv[1], cases[index].name) == 0)
            cases[index].run();
    int result = number + 41; // result: stored
    return result != 42;
}
