// Prints the thread id that libc stores in a locked mutex.
#include <pthread.h>
#include <stdio.h>
int main() {
    pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&m);
    printf("%d\n", m.__data.__owner);
}
