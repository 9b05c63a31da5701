// usage: close write|close|joined. Nothing orders a descriptor's write and its close, and the named one usually comes
// first. With `joined`, the close follows the join.
#include <fcntl.h>
#include <pthread.h>
#include <unistd.h>
static int journal;
static char first;
static void *note(void *p) {
    if (first == 'c') usleep(50000);
    return (void *)write(journal, "entry\n", 6);
}
int main(int count, char **words) {
    first = words[count - 1][0];
    journal = open("/dev/null", O_WRONLY);
    pthread_t t;
    pthread_create(&t, 0, note, 0);
    if (first == 'j') pthread_join(t, 0);
    if (first == 'w') usleep(50000);
    close(journal);
    if (first != 'j') pthread_join(t, 0);
}
