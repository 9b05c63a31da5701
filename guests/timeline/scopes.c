// Mutexes in different scopes of one function, which the compiler puts into one stack slot.
#include <pthread.h>

int main(void) {
    {
        pthread_mutex_t early = PTHREAD_MUTEX_INITIALIZER;
        pthread_mutex_lock(&early);  // early
        pthread_mutex_unlock(&early);
    }
    {
        pthread_mutex_t late = PTHREAD_MUTEX_INITIALIZER;
        pthread_mutex_lock(&late);  // late
        pthread_mutex_unlock(&late);
    }
    return 0;
}
