/* Two lines of one function have the same text. Only a delay at the second one makes the assertion fail. */
#include <assert.h>
#include <pthread.h>
#include <unistd.h>

static int ends[2];

static void *send_both(void *unused)
{
    // <edit>
    write(ends[1], "x", 1);

    usleep(1000);

    write(ends[1], "x", 1);
    return unused;
}

int main(void)
{
    pthread_t sender;
    char bytes[2];
    pipe(ends);
    pthread_create(&sender, 0, send_both, 0);
    read(ends[0], bytes, 1);
    usleep(40000);
    write(ends[1], "y", 1);
    read(ends[0], bytes, 1);
    assert(bytes[0] == 'x');
    pthread_join(sender, 0);
}
