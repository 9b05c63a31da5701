// A descendant of the rank gets the rank's own process ID in a nested PID namespace, and calls exit. Only the rank must
// run the exit handler that a plug-in of the MPI library has registered. With -DPLUGIN, this file is that plug-in.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/utsname.h>
#include <sys/wait.h>
#include <unistd.h>

#ifdef PLUGIN

int __cxa_atexit(void (*function)(void *), void *argument, void *module);

static void say_goodbye(void *text)
{
    dprintf(STDERR_FILENO, "%s\n", (char *)text);
}

void register_handler(void)
{
    __cxa_atexit(say_goodbye, "the library's exit handler", NULL);
}

#else

#include <mpi.h>

static int wants_plugin;

// The MPI library calls this in place of libc's function, so it is the library that loads the plug-in.
int gethostname(char *name, size_t size)
{
    if (wants_plugin) {
        wants_plugin = 0;
        ((void (*)(void))dlsym(dlopen("./plugin.so", RTLD_NOW), "register_handler"))();
    }
    struct utsname system;
    uname(&system);
    snprintf(name, size, "%s", system.nodename);
    return 0;
}

// Returns the child's ID in the parent, once the child has succeeded, and 0 in the child.
static pid_t fork_and_wait(void)
{
    int status = 0;
    pid_t child = fork();
    if (child < 0 || (child > 0 && (waitpid(child, &status, 0) != child || status != 0)))
        _exit(2);
    return child;
}

static void exit_with_pid(pid_t wanted)
{
    if (unshare(CLONE_NEWPID) != 0)
        _exit(3);
    if (fork_and_wait() != 0)
        _exit(0);
    for (pid_t child = 1; child < wanted;) {
        child = fork_and_wait();
        if (child == 0 && getpid() == wanted)
            exit(0);
        if (child == 0)
            _exit(0);
    }
    _exit(0);
}

int main(int argc, char **argv)
{
    wants_plugin = 1;
    MPI_Init(&argc, &argv);
    char name[MPI_MAX_PROCESSOR_NAME];
    int length;
    MPI_Get_processor_name(name, &length);
    MPI_Finalize();
    pid_t rank = getpid();
    if (fork_and_wait() == 0)
        exit_with_pid(rank);
    return 0;
}

#endif
