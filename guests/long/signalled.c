// usage: signalled [daemon]. Prints the number of each signal that it gets, and exits with 3 after SIGTERM.
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

int main(int argc, char **argv)
{
    sigset_t all;
    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, NULL);
    pid_t first = getpid();
    if (argc > 1 && fork() != 0)
        return 0;
    while (argc > 1 && kill(first, 0) == 0)
        usleep(2000);
    dprintf(1, "ready\n");
    for (int number = 0; number != SIGTERM;) {
        number = sigtimedwait(&all, NULL, &(struct timespec){.tv_nsec = 2000000});
        if (number > 0)
            dprintf(1, "%d\n", number);
    }
    return 3;
}
