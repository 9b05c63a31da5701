// A mapped page past the end of its file raises SIGBUS, for as long as the file is that short.
//
// usage: past_eof private|shared|fatal

#include "signals.h"
#include <setjmp.h>
#include <sys/mman.h>

enum { PAGE = 4096, PAGES = 4 };

static volatile char *mapped;
static __thread sigjmp_buf before_access;
static __thread long fault_offset, fault_code;
static int file, extends;

static void on_bus_error(int number, siginfo_t *info, void *context)
{
    (void)number, (void)context;
    fault_offset = (char *)info->si_addr - mapped;
    fault_code = info->si_code;
    if (!extends)
        siglongjmp(before_access, 1);
    must_be(ftruncate(file, PAGES * PAGE) == 0);
}

// Reads a byte of each page, and returns their sum; a page that faults counts 1000.
static void *read_pages(void *unused)
{
    volatile long sum = 0;
    (void)unused;
    for (volatile int page = 0; page < PAGES; page++)
        if (sigsetjmp(before_access, 1) == 0)
            sum += mapped[page * PAGE + 1];
        else
            sum += 1000;
    return (void *)sum;
}

static void show_pages(const char *when)
{
    long sum = (long)read_pages(NULL);
    say("%s: sum %ld, last fault at %ld with code %ld\n", when, sum, fault_offset, fault_code);
}

int main(int argc, char **argv)
{
    struct sigaction action = {.sa_sigaction = on_bus_error, .sa_flags = SA_SIGINFO};
    pthread_t threads[2];
    void *sum;
    must_be(argc == 2 && setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0}) == 0);
    file = fileno(tmpfile());
    must_be(write(file, "short", 5) == 5);
    mapped = mmap(NULL, PAGES * PAGE, PROT_READ | PROT_WRITE, is(argv[1], "shared") ? MAP_SHARED : MAP_PRIVATE, file, 0);
    must_be(mapped != MAP_FAILED);
    if (!is(argv[1], "fatal"))
        must_be(sigaction(SIGBUS, &action, NULL) == 0);
    say("first byte: %c\n", mapped[0]);
    show_pages("short");
    for (int i = 0; i < 2; i++)
        must(pthread_create(&threads[i], NULL, read_pages, NULL));
    for (int i = 0; i < 2; i++) {
        must(pthread_join(threads[i], &sum));
        say("thread: sum %ld\n", (long)sum);
    }
    must_be(pwrite(file, "!", 1, 2 * PAGE + 1) == 1);
    show_pages("extended");
    must_be(ftruncate(file, PAGE) == 0);
    show_pages("truncated");
    extends = 1;
    mapped[3 * PAGE] = 'x';
    say("stored after the handler: %c\n", mapped[3 * PAGE]);
    // The mapping must still be one piece.
    must_be(mremap((void *)mapped, PAGES * PAGE, 100 * PAGE, MREMAP_MAYMOVE) != MAP_FAILED);
    return 0;
}
