// What looks like a constant and is none: a pointer that is jumped through as a PLT's is, and a variable that is
// read-only from the loader's time until its reader has run once.
#include "twins.h"
#include <sys/mman.h>

work hook = idle;
static struct {
    _Alignas(4096) volatile long value;
} page __attribute__((section(".data.rel.ro"))) = {1};

__attribute__((aligned(16))) static void *jumps(void *argument)
{
    return hook(argument); // race jumps
}

static void *hooks(void *argument)
{
    *(volatile work *)&hook = idle; // race hooks
    return argument;
}

static void *reads(void *argument)
{
    (void)page.value; // race reads
    return argument;
}

static void *writes(void *argument)
{
    page.value = 2; // race writes
    return argument;
}

int main(int argc, char **argv)
{
    static const struct twins cases[] = {{"hook", jumps, hooks}, {"protected", reads, writes}, {"kept", reads, reads}};
    side_by_side(reads, reads, NULL);
    if (is(word(argc, argv, 1, ""), "protected"))
        must_be(mprotect(&page, sizeof page, PROT_READ | PROT_WRITE) == 0);
    run_chosen(cases);
    return 0;
}
