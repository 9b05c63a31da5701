// Executes a program from a file that exists only in memory.
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <unistd.h>

int main(void) {
    int image = memfd_create("tool", 0);
    sendfile(image, open("/bin/echo", O_RDONLY), NULL, 1 << 30);
    fexecve(image, (char *[]){"echo", "unpacked", NULL}, environ);
    return 1;
}
