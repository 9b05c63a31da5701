// A threaded HTTP server on loopback, which writes its port to the file `port`. /retire clears a pointer that /crash follows.
#include <netinet/in.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { WORKERS = 6, SESSIONS = 10000 };
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static char *sessions[SESSIONS];
static long served;
static long *counter = &served;
static int listener;

static long handle(const char *request)
{
    pthread_mutex_lock(&lock);
    long number = ++served;
    if (strstr(request, "/retire"))
        counter = NULL; // The guilty store.
    if (strstr(request, "/crash"))
        number = *counter;
    free(sessions[number % SESSIONS]);
    sessions[number % SESSIONS] = strdup(request);
    if (number % 100 == 0)
        dprintf(1, "%ld\n", number);
    pthread_mutex_unlock(&lock);
    return number;
}

static void *work(void *unused)
{
    for (int peer; (peer = accept(listener, NULL, NULL)) >= 0; close(peer)) {
        char request[1024];
        for (ssize_t bytes; (bytes = read(peer, request, sizeof request - 1)) > 0;) {
            request[bytes] = 0;
            dprintf(peer, "HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\n%010ld$", handle(request));
        }
    }
    return unused;
}

int main(void)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof address;
    listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (void *)&address, size) || listen(listener, 16) || getsockname(listener, (void *)&address, &size))
        return 1;
    pthread_t thread;
    for (int index = 0; index < WORKERS; index++)
        pthread_create(&thread, NULL, work, NULL);
    FILE *port = fopen("port", "w");
    fprintf(port, "%d\n", ntohs(address.sin_port));
    fclose(port);
    return pthread_join(thread, NULL);
}
