// Correct tests that mostly sleep. The first argument says what two runs of one would share.
#include <arpa/inet.h>
#include <assert.h>
#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static struct sockaddr_in address;

static void serve(void) {
    int server = socket(AF_INET, SOCK_STREAM, 0), one = 1;
    setsockopt(server, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    assert(!bind(server, (void *)&address, sizeof address) && !listen(server, 1));
    assert(!getsockname(server, (void *)&address, &(socklen_t){sizeof address}));
}

static void call(void) {
    assert(!connect(socket(AF_INET, SOCK_STREAM, 0), (void *)&address, sizeof address));
}

static int count_entries(const char *path) {
    int count = 0;
    for (DIR *folder = opendir(path); readdir(folder);) count++;
    return count - 2;
}

// Stands for a limit that the load of another run breaks. relive would notice a listing of /proc.
static int has_company(void) {
    char own[4096] = "", other[4096];
    assert(readlink("/proc/self/cwd", own, sizeof own) > 0);
    int count = 0;
    for (int pid = getpid() - 200; pid < getpid() + 200; pid++) {
        char path[64], name[32] = "";
        if (pid <= 0 || kill(pid, 0)) continue;
        snprintf(path, sizeof path, "/proc/%d/comm", pid);
        int fd = open(path, O_RDONLY);
        if (read(fd, name, sizeof name - 1) < 0) name[0] = 0;
        close(fd);
        snprintf(path, sizeof path, "/proc/%d/cwd", pid);
        memset(other, 0, sizeof other);
        count += !strcmp(name, "program\n") && readlink(path, other, sizeof other) > 0 && !strcmp(own, other);
    }
    return count > 1;
}

int main(int argc, char **argv) {
    const char *kind = argv[1];
    char name[] = "spool/XXXXXX", *file = name + 6;
    address = (struct sockaddr_in){AF_INET, htons(argc > 2 ? atoi(argv[2]) : 0), {htonl(INADDR_LOOPBACK)}};
    if (!strcmp(kind, "own")) serve(), call(), assert(mkstemp(file) >= 0);
    if (!strcmp(kind, "port")) serve(), call();
    if (!strcmp(kind, "client")) call();
    if (!strcmp(kind, "file")) dprintf(creat("data", 0600), "%d", getpid());
    if (!strcmp(kind, "spool")) assert(mkstemp(file = name) >= 0);
    usleep(200000);
    int written = 0;
    if (!strcmp(kind, "file")) assert(fscanf(fopen("data", "r"), "%d", &written) == 1 && written == getpid());
    if (!strcmp(kind, "spool")) assert(count_entries("spool") == 1);
    if (!strcmp(kind, "own") || !strcmp(kind, "spool")) unlink(file);
    return !strcmp(kind, "crowded") && has_company();
}
