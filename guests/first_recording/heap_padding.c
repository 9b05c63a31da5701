// Writes one byte past a block, into glibc's padding.
#define _GNU_SOURCE
#include <malloc.h>
#include <stdio.h>
#include <string.h>

int main(void) {
    const char *name = "sixteen letters!";
    char *copy = malloc(strlen(name)); /* The program's bug: one byte short. */
    char *next = malloc(16);
    strcpy(next, "intact");
    strcpy(copy, name);
    printf("usable %zu, neighbour '%s'\n", malloc_usable_size(copy), next);
}
