/* Mappings whose contents a replay must reproduce. It leaves no file behind.
 *
 *   mapped_pages tails      reads the bytes between a mapping's length and the end of its last page
 *   mapped_pages windows    maps parts of a shared file out of order, and extends such mappings
 *   mapped_pages validated  shares memory with MAP_SHARED_VALIDATE
 *   mapped_pages sparse     maps huge files in memory that have three pages of data */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PAGE = 4096, READ_WRITE = PROT_READ | PROT_WRITE };

static void require(int holds, const char *what) {
    if (!holds) perror(what), exit(2);
}

static char *mapped(size_t length, int protection, int flags, int file, off_t offset) {
    char *start = mmap(0, length, protection, flags, file, offset);
    require(start != MAP_FAILED, "mmap");
    return start;
}

static char *remapped(char *start, size_t length, size_t new_length) {
    start = mremap(start, length, new_length, MREMAP_MAYMOVE);
    require(start != MAP_FAILED, "mremap");
    return start;
}

/* A file whose first page is full of 'a', the second of 'b', and so on. */
static int lettered(int pages) {
    int file = open("lettered", O_RDWR | O_CREAT | O_EXCL, 0600);
    require(file >= 0 && !unlink("lettered"), "lettered");
    char page[PAGE];
    for (int index = 0; index < pages; index++)
        require(write(file, memset(page, 'a' + index, PAGE), PAGE) == PAGE, "write");
    return file;
}

static void tails(void) {
    for (int flags = MAP_SHARED; flags <= MAP_PRIVATE; flags++) {
        /* The larger mapping is stored as a copy of its file. */
        for (int pages = 1; pages <= 21; pages += 20) {
            size_t whole = (size_t)pages * PAGE, length = whole - PAGE + 4;
            char *start = mapped(length, PROT_READ, flags, lettered(24), 0);
            putchar(start[whole - 1]);
            start = remapped(start, length, length + PAGE);
            printf("%c%c ", start[whole - 1], start[whole + PAGE - 1]);
        }
    }
    putchar('\n');
}

static void windows(void) {
    static const int order[] = {7, 3, 0, 5, 4, 6, 1, 2};
    int file = lettered(8);
    for (int index = 0; index < 8; index++) {
        char *page = mapped(1, READ_WRITE, MAP_SHARED, file, order[index] * PAGE);
        putchar(page[PAGE - 1]);
        page[0] = 'A' + order[index];
    }
    char *all = mapped(8 * PAGE, PROT_READ, MAP_SHARED, file, 0);
    for (int index = 0; index < 8; index++) putchar(all[index * PAGE]);
    file = lettered(4);
    char *first = mapped(PAGE, READ_WRITE, MAP_SHARED, file, 0);
    close(file);
    first = remapped(first, PAGE, 8 * PAGE);
    printf(" %c%c\n", first[PAGE], first[4 * PAGE - 1]);
}

static void validated(void) {
    enum { UNKNOWN_FLAG = 0x200000 };
    int file = memfd_create("result", 0);
    require(!ftruncate(file, PAGE), "ftruncate");
    char *result = mapped(PAGE, READ_WRITE, MAP_SHARED_VALIDATE, file, 0);
    if (fork() == 0) *result = 42, _exit(0);
    wait(0);
    int is_refused = mmap(0, PAGE, PROT_READ, MAP_SHARED_VALIDATE | UNKNOWN_FLAG, file, 0) == MAP_FAILED;
    is_refused &= errno == EOPNOTSUPP;
    char *own = mapped(PAGE, PROT_READ, MAP_SHARED_VALIDATE, open("/proc/self/exe", O_RDONLY), 0);
    printf("the child answered %d, refused %d, %.3s\n", *result, is_refused, own + 1);
}

static void sparse(void) {
    const off_t size = (off_t)256 << 30, places[] = {0, size / 3, size - 1};
    for (int round = 0; round < 3; round++) {
        int file = memfd_create("pool", 0), is_locked = round == 2;
        require(!ftruncate(file, size) && lseek(file, 5, SEEK_SET) == 5, "ftruncate");
        for (int index = 0; index < 3; index++) require(pwrite(file, &"xyz"[index], 1, places[index]) == 1, "pwrite");
        require(!is_locked || !lockf(file, F_LOCK, 0), "lockf");
        char *pool = mapped(size, PROT_READ, round == 1 ? MAP_PRIVATE : MAP_SHARED, file, 0);
        struct flock lock = {.l_type = F_WRLCK};
        require(!fcntl(file, F_OFD_GETLK, &lock), "fcntl");
        printf("%c%c%c %d at %ld, locked %d\n", pool[places[0]], pool[places[1]], pool[places[2]], pool[size / 2],
               (long)lseek(file, 0, SEEK_CUR), lock.l_type != F_UNLCK);
    }
}

int main(int argc, char **argv) {
    require(argc == 2, "arguments");
    if (!strcmp(argv[1], "tails")) tails();
    if (!strcmp(argv[1], "windows")) windows();
    if (!strcmp(argv[1], "validated")) validated();
    if (!strcmp(argv[1], "sparse")) sparse();
}
