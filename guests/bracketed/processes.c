/* Processes draw tickets from a counter in shared memory. With `fork` they inherit an anonymous mapping. With `exec`
 * each is a new program that maps a file at an address of its own. */
#include "workers.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/wait.h>

enum { ROUNDS = 40, PAGE = 4096 };

struct counter {
    relive_object object;
    int next;
    char owners[WORKERS * ROUNDS + 1];
};

/* The address first holds a private object, so a runtime that remembers pages by address would get it wrong. */
static struct counter *map_counter(int fd, int number) {
    char *pages = (char *)mmap(NULL, WORKERS * PAGE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    assert(pages != MAP_FAILED);
    struct counter *counter = (struct counter *)(void *)(pages + number * PAGE);
    relive_write_enter(&counter->object);
    relive_write_exit(&counter->object);
    int flags = MAP_SHARED | MAP_FIXED | (fd < 0 ? MAP_ANONYMOUS : 0);
    assert(mmap(counter, PAGE, PROT_READ | PROT_WRITE, flags, fd, 0) == counter);
    return counter;
}

static int draw_tickets(struct counter *counter, int number) {
    for (int round = 0; round < ROUNDS; round++) {
        jitter();
        relive_read_enter(&counter->object);
        int seen = __atomic_load_n(&counter->next, __ATOMIC_RELAXED);
        relive_read_exit(&counter->object);
        relive_write_enter(&counter->object);
        int ticket = __atomic_fetch_add(&counter->next, 1, __ATOMIC_RELAXED);
        /* Makes other processes block on the object. */
        jitter();
        relive_write_exit(&counter->object);
        counter->owners[ticket] = (char)((ticket == seen ? 'a' : 'A') + number);
    }
    return 0;
}

int main(int count, char **arguments) {
    assert(count >= 2);
    if (count == 3) return draw_tickets(map_counter(open("counter", O_RDWR), atoi(arguments[2])), atoi(arguments[2]));
    int fd = strcmp(arguments[1], "exec") == 0 ? open("counter", O_RDWR | O_CREAT | O_TRUNC, 0600) : -1;
    assert(fd < 0 || ftruncate(fd, PAGE) == 0);
    struct counter *counter = map_counter(fd, 0);
    for (int number = 0; number < WORKERS; number++) {
        char text[] = {(char)('0' + number), 0};
        if (fork() != 0) continue;
        if (fd < 0) _exit(draw_tickets(counter, number));
        execl(arguments[0], arguments[0], "child", text, (char *)NULL);
        _exit(1);
    }
    for (int status, number = 0; number < WORKERS; number++) assert(wait(&status) > 0 && status == 0);
    assert(counter->next == WORKERS * ROUNDS);
    puts(counter->owners);
    return 0;
}
