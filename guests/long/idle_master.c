// A master that shares memory with its worker, and sleeps until the worker has seen the file `stop`.
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

int main(void) {
    int *steps = mmap(0, sizeof *steps, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    int ends[2];
    char byte = 0;
    socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    if (fork() == 0) {
        while (access("stop", F_OK) != 0) {
            dprintf(1, "step %d\n", ++*steps);
            usleep(10000);
        }
        return write(ends[0], &byte, 1) != 1 || read(ends[0], &byte, 1) != 1;
    }
    if (read(ends[1], &byte, 1) != 1 || write(ends[1], &byte, 1) != 1) return 1;
    wait(0);
    return creat("stopped", 0600) < 0;
}
