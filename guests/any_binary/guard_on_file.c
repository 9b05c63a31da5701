// Installs and removes a guard region on a mapping of the named file. Exits with 77 before Linux 6.15.
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>

enum { GUARD_INSTALL = 102, GUARD_REMOVE = 103 };

int main(int count, char **words) {
    char *page = mmap(0, 4096, PROT_READ, MAP_PRIVATE, open(words[1], O_RDONLY), 0);
    if (madvise(page, 4096, GUARD_INSTALL) || madvise(page, 4096, GUARD_REMOVE)) return 77;
    printf("%d\n", page[0]);
}
