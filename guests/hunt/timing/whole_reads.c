// Reads that Linux never cuts short: `whole_reads KIND`. With any other kind, a late packet may cut the read short.
#include <assert.h>
#include <netinet/in.h>
#include <poll.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

enum { BYTES = 2000 };
static char data[BYTES];
static int near, far;

// Connects the two ends, and sends the data from the far one.
static void send_over_tcp(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t length = sizeof address;
    int door = socket(AF_INET, SOCK_STREAM, 0);
    assert(!bind(door, (void *)&address, length) && !listen(door, 1) && !getsockname(door, (void *)&address, &length));
    near = socket(AF_INET, SOCK_STREAM, 0);
    assert(!connect(near, (void *)&address, length));
    far = accept(door, NULL, NULL);
    assert(write(far, data, BYTES) == BYTES);
}

static void await(short events) { assert(poll(&(struct pollfd){near, events}, 1, -1) == 1); }

static void set_low_water(int bytes) { assert(!setsockopt(near, SOL_SOCKET, SO_RCVLOWAT, &bytes, sizeof bytes)); }

int main(int count, char **words) {
    const char *kind = words[1];
    int ends[2], queued = 0;
    if (!strcmp(kind, "unix")) {
        assert(!socketpair(AF_UNIX, SOCK_STREAM, 0, ends) && write(ends[1], data, BYTES) == BYTES);
        near = ends[0];
    } else {
        send_over_tcp();
    }
    // libuv takes a short read after the hang-up for the end of the stream.
    if (!strcmp(kind, "closed")) shutdown(near, SHUT_WR), close(far), await(POLLHUP);
    if (!strcmp(kind, "half-closed")) shutdown(far, SHUT_WR), await(POLLRDHUP);
    if (!strcmp(kind, "urgent")) send(far, "!", 1, MSG_OOB), await(POLLPRI);
    if (!strcmp(kind, "low-water")) set_low_water(BYTES), await(POLLIN), set_low_water(1);
    while (!strcmp(kind, "counted") && queued < BYTES) assert(!ioctl(dup(near), FIONREAD, &queued));
    assert(read(near, data, BYTES) == BYTES);
}
