// One thread changes a variable and writes to a descriptor. The other reads a file and changes the variable. A write to
// standard output or error orders nothing, unless the program has redirected it to a pipe that it reads itself.
#include "twins.h"
#include <fcntl.h>

static volatile int setting;
static const char *how;
static int input;

static void *logs(void *argument)
{
    setting = 1; // race before_log
    if (is(how, "stdio"))
        must_be(fputs("changed\n", stderr) >= 0);
    else if (is(how, "syscall"))
        must_be(syscall(SYS_write, 1, "changed\n", 8) == 8);
    else
        must_be(write(is(how, "duplicate") ? dup(1) : 1, "changed\n", 8) == 8);
    return argument;
}

static void *reads(void *argument)
{
    char byte;
    outlive_the_other();
    must_be(read(input, &byte, 1) == 1);
    setting = 2; // race after_read
    return argument;
}

// usage: logging write|stdio|syscall|duplicate|redirected
int main(int argc, char **argv)
{
    int ends[2];
    how = word(argc, argv, 1, "");
    input = open("/dev/zero", O_RDONLY);
    if (is(how, "redirected")) {
        must_be(pipe(ends) == 0 && dup2(ends[1], 1) == 1);
        input = ends[0];
    }
    side_by_side(logs, reads, NULL);
    return 0;
}
