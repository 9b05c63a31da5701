// Like LeakSanitizer, a clone that shares memory stops the main thread with ptrace. Both keep running new code meanwhile.
#define _GNU_SOURCE
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define TIMES_8(code) code code code code code code code code
#define TIMES_64(code) TIMES_8(TIMES_8(code))
// Each call begins another block of code.
#define NEW_CODE TIMES_64(nothing();)

static char stack[1 << 18];
static atomic_int may_attach;
static pid_t target;

static void nothing(void) {}
static void *worker(void *argument) { return argument; }

static void stop(void)
{
    if (syscall(SYS_ptrace, PTRACE_ATTACH, target, 0, 0) == 0)
        syscall(SYS_wait4, target, 0, __WALL, 0);
}

static int tracer(void *argument)
{
    while (!may_attach) {}
    TIMES_64(stop(); NEW_CODE syscall(SYS_ptrace, PTRACE_DETACH, target, 0, 0); NEW_CODE)
    return 0;
}

int main(void)
{
    pthread_t thread;
    pthread_create(&thread, NULL, worker, NULL);
    pthread_join(thread, NULL);
    target = getpid();
    pid_t child = clone(tracer, stack + sizeof stack, CLONE_VM | CLONE_FS | CLONE_FILES | CLONE_UNTRACED, NULL);
    prctl(PR_SET_PTRACER, child, 0, 0, 0);
    may_attach = 1;
    TIMES_64(NEW_CODE NEW_CODE NEW_CODE NEW_CODE)
    waitpid(child, NULL, __WALL);
    puts("done");
}
