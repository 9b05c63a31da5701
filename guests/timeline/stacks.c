// Synchronises near the upper end of stacks whose neighbours become inaccessible, as a JVM's guard pages do: on a
// thread's stack, and on a coroutine's.
#include <pthread.h>
#include <stdio.h>
#include <sys/mman.h>
#include <ucontext.h>

enum { STACK = 64 << 10, PAGE = 4096 };
static pthread_mutex_t lock;
static char *stack;

static void synchronise(void) {
    pthread_mutex_lock(&lock);  // before
    pthread_mutex_unlock(&lock);
    mprotect(stack + STACK, 4 * PAGE, PROT_NONE);
    pthread_mutex_lock(&lock);  // after
    pthread_mutex_unlock(&lock);
}

static void *run(void *unused) { return synchronise(), unused; }

static char *new_stack(void) {
    return stack = mmap(NULL, STACK + 4 * PAGE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
}

int main(void) {
    pthread_attr_t attributes;
    pthread_t thread;
    pthread_attr_init(&attributes);
    pthread_attr_setstack(&attributes, new_stack(), STACK);
    pthread_create(&thread, &attributes, run, NULL);
    pthread_join(thread, NULL);
    ucontext_t caller, coroutine;
    getcontext(&coroutine);
    coroutine.uc_stack = (stack_t){.ss_sp = new_stack(), .ss_size = STACK};
    coroutine.uc_link = &caller;
    makecontext(&coroutine, synchronise, 0);
    swapcontext(&caller, &coroutine);
    puts("done");
    return 0;
}
