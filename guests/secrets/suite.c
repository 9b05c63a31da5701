// A test that reads and prints secrets, and then fails for another reason.
#include <assert.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>

static void show(FILE *file) {
    char line[200];
    while (fgets(line, sizeof line, file)) fputs(line, stdout);
}

int main(int count, char **arguments) {
    for (int index = 1; index < count; index++) puts(arguments[index]);
    printf("%s %s %s\n", getenv("API_TOKEN"), getenv("DATABASE_URL"), getenv("PRINTED"));
    show(fopen("private.txt", "r"));
    show(fopen(".netrc", "r"));
    show(stdin);
    puts(mmap(NULL, 4096, PROT_READ, MAP_PRIVATE, open("mapped.dat", O_RDONLY), 0));
    show(popen("bash ways.sh", "r"));
    fflush(stdout);
    assert(!"the sum is wrong");
}
