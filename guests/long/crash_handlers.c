// usage: crash_handlers WAY. Crashes, and its handler goes on as WAY says.
#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static const char *way;
static sigjmp_buf recovery;
static volatile int *volatile nowhere;

static int is(const char *name)
{
    return strcmp(way, name) == 0;
}

static void on_fault(int number)
{
    if (is("jump") || is("recover"))
        siglongjmp(recovery, 1);
    // Long enough for the ring to lose the fault, unless it is kept.
    for (int i = 0; i < 30 && is("slow"); i++)
        usleep(20000);
    if (is("exit") || is("slow"))
        _exit(0);
    if (is("exec"))
        execl("/bin/true", "true", NULL);
    signal(number, SIG_DFL);
    kill(getpid(), is("sigkill") ? SIGKILL : number);
}

int main(int argc, char **argv)
{
    way = argv[argc - 1];
    signal(SIGSEGV, on_fault);
    dprintf(1, "crash and %s\n", way);
    if (sigsetjmp(recovery, 1) == 0)
        *nowhere = 1;
    return is("jump");
}
