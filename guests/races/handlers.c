// One thread installs a signal handler that another thread runs. The handler comes after the installation.
#include "twins.h"
#include <signal.h>

static volatile int setting, seen;
static int is_late, is_other;

static void handle(int number)
{
    (void)number;
    seen = setting; // race handler
}

static void *installs(void *argument)
{
    if (!is_late)
        setting = 1; // race early
    must_be(signal(is_other ? SIGUSR2 : SIGUSR1, handle) != SIG_ERR);
    if (is_late)
        setting = 1; // race late
    return argument;
}

static void *raises(void *argument)
{
    outlive_the_other();
    must_be(raise(SIGUSR1) == 0);
    return argument;
}

// usage: handlers early|late|other_signal
int main(int argc, char **argv)
{
    is_late = is(word(argc, argv, 1, ""), "late");
    is_other = is(word(argc, argv, 1, ""), "other_signal");
    if (is_other)
        must_be(signal(SIGUSR1, handle) != SIG_ERR);
    side_by_side(installs, raises, NULL);
    return 0;
}
