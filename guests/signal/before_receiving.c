// A server tests its stop flag after the signal has arrived, and would otherwise receive for ever. With _FORTIFY_SOURCE,
// a length that is not constant selects libc's checking functions.
#include "../transcript.h"
#include <signal.h>
#include <sys/socket.h>
#include <sys/time.h>

static volatile sig_atomic_t stops;
static volatile size_t length = 8;

static void on_alarm(int number)
{
    (void)number;
    stops++;
}

static ssize_t receive(int socket, int how)
{
    char buffer[64];
    struct iovec part = {buffer, sizeof buffer};
    struct mmsghdr message = {.msg_hdr = {.msg_iov = &part, .msg_iovlen = 1}};
    if (how == 0)
        return recv(socket, buffer, length, 0);
    if (how == 1)
        return recvfrom(socket, buffer, length, 0, NULL, NULL);
    return how == 2 ? recvmsg(socket, &message.msg_hdr, 0) : recvmmsg(socket, &message, 1, 0, NULL);
}

int main(void)
{
    struct sigaction action = {.sa_handler = on_alarm};
    int sockets[2];
    must(sigaction(SIGALRM, &action, NULL));
    must(socketpair(AF_UNIX, SOCK_DGRAM, 0, sockets));
    for (int how = 0; how < 4; how++) {
        struct itimerval timer = {.it_value.tv_usec = 1000};
        must(setitimer(ITIMER_REAL, &timer, NULL));
        while (timerisset(&timer.it_value))
            must(getitimer(ITIMER_REAL, &timer));
        // getitimer rounds the last microsecond down to zero.
        for (volatile int round = 0; round < 500000; round++) {
        }
        if (stops <= how)
            must_be(receive(sockets[0], how) == -1 && errno == EINTR);
    }
    printf("stopped %d times\n", stops);
    return 0;
}
