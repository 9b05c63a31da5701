// usage: load PATH REQUESTS PER_SECOND. The client of the servers in this folder. Exits with 1 if a reply is missing.
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { CONNECTIONS = 4, BILLION = 1000000000 };

static int connect_to_server(void)
{
    int port = 0;
    for (int attempt = 0; attempt < 6000 && port == 0; attempt++) {
        FILE *file = fopen("port", "r");
        if (!file || fscanf(file, "%d", &port) != 1)
            usleep(10000);
        if (file)
            fclose(file);
    }
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int peer = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(peer, (void *)&address, sizeof address) != 0)
        exit(1);
    return peer;
}

static void await_reply(int peer)
{
    char reply[1024];
    for (ssize_t bytes = 0; !memchr(reply, '$', bytes);)
        if ((bytes = read(peer, reply, sizeof reply)) <= 0)
            exit(1);
}

int main(int argc, char **argv)
{
    if (argc != 4)
        return 2;
    long requests = atol(argv[2]);
    int count = requests < CONNECTIONS ? 1 : CONNECTIONS;
    int peers[CONNECTIONS];
    for (int index = 0; index < count; index++)
        peers[index] = connect_to_server();
    struct timespec due;
    clock_gettime(CLOCK_MONOTONIC, &due);
    for (; requests > 0; requests -= count) {
        for (int index = 0; index < count; index++)
            dprintf(peers[index], "GET %s?item=%ld HTTP/1.1\r\nHost: localhost\r\nUser-Agent: load\r\nAccept: */*\r\nCookie: id=%lx\r\n\r\n",
                    argv[1], random() % 10000, random());
        for (int index = 0; index < count; index++)
            await_reply(peers[index]);
        due.tv_nsec += BILLION / atol(argv[3]) * count;
        due.tv_sec += due.tv_nsec / BILLION;
        due.tv_nsec %= BILLION;
        clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL);
    }
}
