/* One thread writes memory that a function of libc accesses in another. glibc 2.38 added or renamed these functions.
 *
 * isoc23_race strtol|atoi|sscanf|fscanf|strlcpy|strlcat|binary|all [joined]
 * With `joined` there is no race. */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

char text[16] = "123", binary[16] = "0b101", copy[16];
int scanned;
volatile long sink;
static const char *function;

static int is(const char *name)
{
    return strcmp(function, name) == 0 || strcmp(function, "all") == 0;
}

static void *change(void *unused)
{
    if (is("fscanf"))
        scanned = 5;
    else if (is("binary"))
        binary[4] = '1';
    else
        text[1] = '2';
    return unused;
}

int main(int count, char **arguments)
{
    FILE *stream = fmemopen("7", 1, "r");
    pthread_t thread;
    int number;
    function = arguments[1];
    pthread_create(&thread, NULL, change, NULL);
    if (count == 3)
        pthread_join(thread, NULL);
    if (is("strtol"))
        sink = strtol(text, NULL, 10);
    if (is("atoi"))
        sink = atoi(text);
    if (is("sscanf"))
        sink = sscanf(text, "%d", &number);
    if (is("fscanf"))
        sink = fscanf(stream, "%d", &scanned);
#if __GLIBC_PREREQ(2, 38)
    if (is("strlcpy"))
        sink = strlcpy(copy, text, sizeof copy);
    if (is("strlcat"))
        sink = strlcat(copy, text, sizeof copy);
    if (is("binary"))
        sink = strtol(binary, NULL, 0);
#endif
    if (count != 3)
        pthread_join(thread, NULL);
}
