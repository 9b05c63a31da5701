// A race in a region that __kmpc_fork_call_if starts. With -DRUNTIME this file is a mock of libomp, because older ones
// lack that function.
#include <pthread.h>
typedef void region(int *global, int *member, int *shared);
void __kmpc_fork_call_if(void *place, int count, region *body, int condition, int *shared);
void __kmpc_not_yet_invented(void);

#ifdef RUNTIME
static region *running;

static void *member(void *shared) {
    running(0, 0, shared);
    return 0;
}

void __kmpc_fork_call_if(void *place, int count, region *body, int condition, int *shared) {
    pthread_t worker;
    running = body;
    pthread_create(&worker, 0, member, shared);
    member(shared);
    pthread_join(worker, 0);
}

void __kmpc_not_yet_invented(void) {}
#else
int total;

static void add(int *global, int *member, int *amount) { total += *amount; }

int main(void) {
    int amount = 1;
    __kmpc_fork_call_if(0, 1, add, 1, &amount);
    __kmpc_not_yet_invented();
}
#endif
