// A thread leaves a pair unequal for longer than a slice, so even a plain recording lets the other thread see that.
#include <assert.h>
#include <pthread.h>

static volatile long first, second, work;

static void *check(void *result) {
    assert(first == second);
    return result;
}

int main(void) {
    pthread_t checker;
    pthread_create(&checker, NULL, check, NULL);
    first = 1;
    while (work < 5000) work++;
    second = 1;
    pthread_join(checker, NULL);
}
