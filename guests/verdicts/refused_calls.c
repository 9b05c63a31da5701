// Exits with 0 if the call that the argument names works as it does without relive.
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ptrace.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static int can_trace(void) {
    int status;
    if (!fork()) _exit(ptrace(PTRACE_TRACEME, 0, 0, 0) < 0);
    return wait(&status) > 0 && status == 0;
}

static int set_up_ring(void) { return syscall(SYS_io_uring_setup, 4, (char[120]){0}); }

// Ends in one of three ways if there is no ring. It has an epoll instance too, as many users of io_uring do.
static int needs_ring(const char *end) {
    epoll_create1(0);
    if (set_up_ring() >= 0) return 0;
    if (!strcmp(end, "complain")) perror("no ring");
    if (!strcmp(end, "crash")) *(volatile int *)NULL = 0;
    return 1;
}

// Like libuv, this builds its event loop whether or not there is a ring.
static int probes(const char *end) {
    set_up_ring();
    epoll_create1(0);
    return !strcmp(end, "fail");
}

static int has_no_high_descriptor(void) {
    struct stat file;
    for (int fd = 900; fd < 1024; fd++)
        if (fcntl(fd, F_GETFD) >= 0 || fstat(fd, &file) == 0 || dup(fd) >= 0) return 0;
    return 1;
}

int main(int argc, char **argv) {
    if (argc < 2) return 2;
    if (!strcmp(argv[1], "trace")) return !can_trace();
    if (!strcmp(argv[1], "ring")) return needs_ring(argv[2]);
    if (!strcmp(argv[1], "probe")) return probes(argv[2]);
    if (!strcmp(argv[1], "descriptors")) return !has_no_high_descriptor();
    // This does without io_uring, though it turns to no substitute. It fails the first time, as a flaky test may.
    syscall(SYS_io_uring_setup, 0, NULL);
    return open("has-run", O_CREAT | O_EXCL | O_WRONLY, 0600) >= 0;
}
