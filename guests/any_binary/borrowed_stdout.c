// Writes through a second descriptor of its standard output.
#define _GNU_SOURCE
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

int main(void) {
    int self = syscall(SYS_pidfd_open, getpid(), 0);
    dprintf(syscall(SYS_pidfd_getfd, self, 1, 0), "first\n");
    puts("second");
}
