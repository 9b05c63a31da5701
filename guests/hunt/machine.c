// Stands for a virtual machine, by what it exports. Its script expects two look-ups of files to finish in their order.
#include <pthread.h>
#include <sys/stat.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static const char *last;

void node_module_register(void) {}

static void *look_up(void *path) {
    struct stat status;
    stat(path, &status);
    pthread_mutex_lock(&lock);
    last = path;
    pthread_mutex_unlock(&lock);
    return NULL;
}

int main(void) {
    pthread_t other;
    look_up("script");
    pthread_create(&other, NULL, look_up, "/in/a/folder/second");
    look_up("first");
    pthread_join(other, NULL);
    return last[0] != '/';
}
