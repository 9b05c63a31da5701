// Drops three pages, of which the second is locked. The call fails there, after it has dropped the first.
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

enum { PAGE = 4096 };

int main(void)
{
    char *pages = mmap(NULL, 3 * PAGE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    memset(pages, 7, 3 * PAGE);
    mlock(pages + PAGE, PAGE);
    for (int first = 1; first >= 0; first--) {
        int result = madvise(pages + first * PAGE, (3 - first) * PAGE, MADV_DONTNEED);
        printf("%d: %d %d %d\n", result, pages[0], pages[PAGE], pages[2 * PAGE]);
    }
}
