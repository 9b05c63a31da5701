// Code that can't be translated runs natively, up to the thread's next operation.
// What comes before and behind it counts, and so do the edges that its thread makes.
#include "twins.h"
#include <sys/mman.h>

static volatile int before, behind, ordered;
static pthread_mutex_t own = PTHREAD_MUTEX_INITIALIZER;
static sem_t done;

// Where gs points is the translator's.
static unsigned long base_of_gs(void)
{
    unsigned long base;
    __asm__ volatile("rdgsbase %0" : "=r"(base));
    return base;
}

// A `ret` that may be executed and not read, if that is what the case is about.
static void (*unreadable)(void);

static void make_unreadable(void)
{
    unsigned char *page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    must_be(page != MAP_FAILED);
    *page = 0xC3;
    must_be(mprotect(page, 4096, PROT_EXEC) == 0);
    unreadable = (void (*)(void))page;
}

static void leave_translation(void)
{
    if (unreadable != NULL)
        unreadable();
    else
        must_be(base_of_gs() != 1);
}

static void *untranslated(void *argument)
{
    before = 1; // race before_it
    leave_translation();
    must(pthread_mutex_lock(&own));
    behind = 1; // race behind_it
    must(pthread_mutex_unlock(&own));
    ordered = 1;
    leave_translation();
    post(&done);
    return argument;
}

static void *beside(void *argument)
{
    before = 2; // race beside_it
    behind = 2; // race beside_it_all
    await(&done);
    ordered = 2;
    return argument;
}

int main(int argc, char **argv)
{
    must_be(sem_init(&done, 0, 0) == 0);
    if (is(word(argc, argv, 1, ""), "gs_alone"))
        must_be(base_of_gs() != 1);
    if (is(word(argc, argv, 1, ""), "unreadable"))
        make_unreadable();
    side_by_side(untranslated, beside, NULL);
    return 0;
}
