// One thread stores a value and writes to a descriptor. The other waits for a descriptor and loads the value. That is
// ordered only if data can pass from the first descriptor to the second.
#include "twins.h"
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <spawn.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/select.h>
#include <sys/socket.h>
#include <sys/wait.h>

static volatile long value;
static const char *way;
static const long one = 1;
static int output, input, poller;
static FILE *stream;

static void *writes(void *argument)
{
    value = 1; // race produce
    if (is(way, "syscall"))
        must_be(syscall(SYS_write, output, &one, sizeof one) == sizeof one);
    else
        must_be(write(output, &one, sizeof one) == sizeof one);
    return argument;
}

static void *reads(void *argument)
{
    long received;
    fd_set ready;
    FD_ZERO(&ready);
    FD_SET(input, &ready);
    // The write comes first, so that a detector that connects all descriptors misses the race.
    pause_for(30000000);
    if (is(way, "poll"))
        must_be(poll(&(struct pollfd){.fd = input, .events = POLLIN}, 1, -1) == 1);
    else if (is(way, "select"))
        must_be(select(input + 1, &ready, NULL, NULL, NULL) == 1);
    else if (is(way, "epoll"))
        must_be(epoll_wait(poller, &(struct epoll_event){0}, 1, -1) == 1);
    else if (is(way, "stdio"))
        must_be(fread(&received, sizeof received, 1, stream) == 1);
    else
        must_be(read(input, &received, sizeof received) == sizeof received);
    received = value; // race consume
    return argument;
}

// Creates a channel: ends[0] to read from, and ends[1] to write to.
static void create(const char *kind, int ends[2])
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof address;
    if (is(kind, "pipe"))
        must_be(pipe(ends) == 0);
    else if (is(kind, "pair"))
        must_be(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0);
    else if (is(kind, "eventfd"))
        ends[0] = ends[1] = eventfd(0, 0);
    else if (is(kind, "file"))
        ends[0] = ends[1] = open("/dev/null", O_RDWR);
    else {
        // The socket sends to itself.
        ends[0] = ends[1] = socket(AF_INET, SOCK_DGRAM, 0);
        must_be(bind(ends[0], (struct sockaddr *)&address, length) == 0);
        must_be(getsockname(ends[0], (struct sockaddr *)&address, &length) == 0);
        must_be(connect(ends[0], (struct sockaddr *)&address, length) == 0);
    }
}

// Starts a process that copies one word from one descriptor to another.
static void relay(const char *how, int from, int to)
{
    long word;
    posix_spawn_file_actions_t actions;
    if (is(how, "spawned")) {
        must(posix_spawn_file_actions_init(&actions));
        must(posix_spawn_file_actions_adddup2(&actions, from, 0));
        must(posix_spawn_file_actions_adddup2(&actions, to, 1));
        must(posix_spawnp(&(pid_t){0}, "head", &actions, NULL, (char *[]){"head", "-c8", NULL}, environ));
    } else if (fork() == 0)
        _exit(read(from, &word, sizeof word) != sizeof word || write(to, &word, sizeof word) != sizeof word);
}

// usage: descriptors pipe|pair|eventfd|file|socket read|poll|select|epoll|stdio|syscall
//                    same|other|duplicate|reopened|forked|spawned
int main(int argc, char **argv)
{
    const char *relation = word(argc, argv, 3, "same");
    int first[2], second[2];
    char path[32];
    way = word(argc, argv, 2, "read");
    create(word(argc, argv, 1, "pipe"), first);
    create("pipe", second);
    output = first[1];
    input = second[0];
    snprintf(path, sizeof path, "/proc/self/fd/%d", first[0]);
    if (is(relation, "same"))
        input = first[0];
    else if (is(relation, "duplicate"))
        input = dup(first[0]);
    else if (is(relation, "reopened"))
        input = open(path, O_RDONLY);
    else if (is(relation, "other"))
        must_be(write(second[1], &one, sizeof one) == sizeof one);
    else
        relay(relation, first[0], second[1]);
    must_be((stream = fdopen(input, "r")) != NULL && (poller = epoll_create1(0)) >= 0);
    must_be(epoll_ctl(poller, EPOLL_CTL_ADD, input, &(struct epoll_event){.events = EPOLLIN}) == 0);
    side_by_side(writes, reads, NULL);
    while (wait(NULL) > 0) {
    }
    return 0;
}
