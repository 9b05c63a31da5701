// Grows the mapping of a library with mremap.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

int main(void) {
    int file = open("/bin/cat", O_RDONLY);
    size_t size = lseek(file, 0, SEEK_END) + 8192;
    char *view = mmap(NULL, size, PROT_READ, MAP_PRIVATE, file, 0);
    mmap(view, 4096, PROT_READ, MAP_PRIVATE | MAP_FIXED, file, 0);
    view = mremap(view, size, 2 * size, MREMAP_MAYMOVE);
    printf("%.3s\n", view + 1);
}
