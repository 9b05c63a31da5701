// A library whose constructor waits for a thread that uses libc's locale and user database.
#include <pthread.h>
#include <pwd.h>
#include <string.h>

int learnt;

static void *look_up(void *unused)
{
    struct passwd entry, *found;
    char text[2048];
    learnt = strlen(strerror(2)) + (getpwuid_r(0, &entry, text, sizeof text, &found) == 0);
    return unused;
}

__attribute__((constructor)) static void start(void)
{
    pthread_t thread;
    if (pthread_create(&thread, NULL, look_up, NULL) == 0)
        pthread_join(thread, NULL);
}
