// Stores an AVX register into a page that has contents but no access.
#include <immintrin.h>
#include <string.h>
#include <sys/mman.h>

char *vault, *shared_vault;

static char *sealed(int flags, const char *text) {
    char *page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, flags | MAP_ANONYMOUS, -1, 0);
    strcpy(page, text);
    mprotect(page, 4096, PROT_NONE);
    return page;
}

__attribute__((noipa)) void put(__m256i lanes, __m256i *into) { *into = lanes; }

int main(void) {
    vault = sealed(MAP_PRIVATE, "private");
    shared_vault = sealed(MAP_SHARED, "shared");
    put(_mm256_set_epi64x(4, 3, 2, 1), (__m256i *)vault);
}
