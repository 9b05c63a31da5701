// Makes the heap error that the argument names.
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct order { struct order *next; const char *name; };

int main(int argc, char **argv) {
    struct order *first = calloc(1, sizeof *first), *second = calloc(1, sizeof *second);
    first->next = second;
    if (!strcmp(argv[1], "twice")) {
        free(first), free(second), free(first);
    } else if (!strcmp(argv[1], "walk")) {
        for (struct order *order = first; order; order = order->next) free(order);
    } else if (!strcmp(argv[1], "inside")) {
        free((char *)calloc(1, 64) + 16);
    } else {
        char *image = calloc(1, 1 << 20);
        free(image);
        printf("%d\n", image[9000]);
    }
    puts("survived");
}
