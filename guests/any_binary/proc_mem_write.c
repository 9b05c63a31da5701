// Writes to its child's memory through /proc.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

static volatile char mode = 'a';

int main(void) {
    int go[2];
    char path[64];
    pipe(go);
    pid_t worker = fork();
    if (!worker) return read(go[0], path, 1), printf("%c\n", mode), 0;
    sprintf(path, "/proc/%d/mem", worker);
    pwrite(open(path, O_WRONLY), "b", 1, (off_t)&mode);
    write(go[1], "", 1);
    wait(NULL);
}
