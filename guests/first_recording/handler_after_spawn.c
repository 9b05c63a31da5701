// Children that share their parent's memory reset a handler that the parent still needs.
#include <signal.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static void on_signal(int number) { write(1, "handled\n", 8); }

int main(void) {
    signal(SIGUSR1, on_signal);
    mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    system("true");
    raise(SIGUSR1);
    if (vfork() == 0) {
        signal(SIGUSR1, SIG_DFL);
        _exit(0);
    }
    raise(SIGUSR1);
}
