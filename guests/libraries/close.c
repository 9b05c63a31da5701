// A descriptor is closed without any order after its use. With an argument, the close follows the join.
#include <fcntl.h>
#include <pthread.h>
#include <unistd.h>
static int journal;
static void *note(void *p) { return (void *)write(journal, "entry\n", 6); }
int main(int count, char **words) {
    journal = open("/dev/null", O_WRONLY);
    pthread_t t;
    pthread_create(&t, 0, note, 0);
    if (count > 1) pthread_join(t, 0);
    else usleep(50000);
    close(journal);
    if (count == 1) pthread_join(t, 0);
}
