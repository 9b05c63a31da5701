// Maps a sparse file of 5 GiB, shared and then private.
#define _GNU_SOURCE
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

int main(void) {
    int file = fileno(tmpfile());
    ftruncate(file, 5L << 30);
    char *table = mmap(NULL, 5L << 30, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    printf("%d\n", ++table[100]);
    char *copy = mmap(NULL, 5L << 30, PROT_READ, MAP_PRIVATE, file, 0);
    printf("%d %d\n", copy[100], copy[9L << 29]);
}
