/* Prints the first line of the file "input" in the way that its argument names. */
#include "relive.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

static relive_object object;

int main(int argc, char **argv) {
    char line[64] = "";
    const char *way = argv[argc - 1];
    relive_write_enter(&object);
    relive_write_exit(&object);
    if (!fgets(line, sizeof line, fopen("input", "r"))) return 0;
    struct iovec pieces[] = {{"got ", 4}, {line, strlen(line)}};
    if (strcmp(way, "stdio") == 0) fputs(line, stdout);
    if (strcmp(way, "stderr") == 0) fputs(line, stderr);
    if (strcmp(way, "writev") == 0) return writev(1, pieces, 2) < 0;
    if (strcmp(way, "child") == 0) return system("cat input");
    if (strcmp(way, "ids") == 0) printf("process %d: %s", getpid(), line);
    return 0;
}
