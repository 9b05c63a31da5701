// Two jobs nest two mutexes in opposite orders. Either worker may take either job, but the first one takes both.
#include <pthread.h>

static pthread_mutex_t queue, account[2];
static int next;

static void *work(void *unused) {
    for (;;) {
        pthread_mutex_lock(&queue);
        int job = next++;
        pthread_mutex_unlock(&queue);
        if (job > 1) return unused;
        pthread_mutex_lock(&account[job]);      // outer
        pthread_mutex_lock(&account[1 - job]);  // inner
        pthread_mutex_unlock(&account[1 - job]);
        pthread_mutex_unlock(&account[job]);
    }
}

int main(void) {
    pthread_t late;
    work(NULL);
    pthread_create(&late, NULL, work, NULL);
    return pthread_join(late, NULL);
}
