// A SIGCHLD is lost between a test and a wait. Neither process has threads.
#include <signal.h>
#include <stdio.h>
#include <sys/select.h>
#include <sys/wait.h>
#include <unistd.h>

static volatile sig_atomic_t ended;
static void on_child(int signal) { ended = 1; }

int main(void) {
    signal(SIGCHLD, on_child);
    if (fork() == 0) {
        usleep(2000);
        _exit(0);
    }
    while (!ended) {
        dprintf(1, "waiting\n");
        usleep(100000); /* a signal that comes here is lost */
        select(0, NULL, NULL, NULL, NULL);
    }
    wait(NULL);
}
