// One thread calls getenv while another adds variables, for which glibc 2.36 frees the old array.

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

static void *read_settings(void *arg) {
    long found = 0;
    for (int i = 0; i < 200; i++) found += getenv("DEMO_VERBOSE") != NULL;
    return (void *)found;
}

int main(void) {
    pthread_t reader;
    setenv("DEMO_FIRST", "1", 1);
    pthread_create(&reader, NULL, read_settings, NULL);
    for (int i = 0; i < 40; i++) {
        char name[32];
        snprintf(name, sizeof name, "DEMO_OPTION_%d", i);
        setenv(name, "1", 1);
    }
    pthread_join(reader, NULL);
}
