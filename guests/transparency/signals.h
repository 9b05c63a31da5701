// What the guests about signals share. They print what they observe, and the test compares that with a native run.
#ifndef SIGNALS_H
#define SIGNALS_H

#include "../transcript.h"
#include <fcntl.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <sys/wait.h>

// Unbuffered, so that lines of handlers and children appear in their order.
#define say(...) must_be(dprintf(1, __VA_ARGS__) > 0)

static volatile sig_atomic_t handled[NSIG];

static inline void count_signal(int number)
{
    handled[number]++;
}

// Returns how often the handler has run, and starts again at 0. It makes no call, which could run a deferred handler.
static inline int take_count(int number)
{
    int count = handled[number];
    handled[number] = 0;
    return count;
}

static inline sigset_t only(int number)
{
    sigset_t set;
    sigemptyset(&set);
    if (number != 0)
        sigaddset(&set, number);
    return set;
}

// Installs a handler whose sa_mask holds `masked`, unless that is 0.
static inline void handle(int number, void (*handler)(int), int flags, int masked)
{
    struct sigaction action = {.sa_handler = handler, .sa_flags = flags, .sa_mask = only(masked)};
    must_be(sigaction(number, &action, NULL) == 0);
}

static inline void change_mask(int how, int number)
{
    sigset_t set = only(number);
    must(pthread_sigmask(how, &set, NULL));
}

// The first word of the mask has all signals.
static inline unsigned long current_mask(void)
{
    unsigned long mask;
    must_be(syscall(SYS_rt_sigprocmask, SIG_BLOCK, NULL, &mask, sizeof mask) == 0);
    return mask;
}

// A system call by an instruction of the program's own.
static inline long inline_syscall(long number, long first, long second, long third, long fourth)
{
    register long r10 __asm__("r10") = fourth;
    __asm__ volatile("syscall" : "+a"(number) : "D"(first), "S"(second), "d"(third), "r"(r10) : "rcx", "r11", "memory");
    return number;
}

// Runs `body` in a child process, and says how that ended.
static inline void in_child(const char *name, void (*body)(int), int argument)
{
    int status;
    pid_t child = fork();
    must_be(child >= 0);
    if (child == 0) {
        must_be(setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0}) == 0);
        body(argument);
        _exit(0);
    }
    must_be(waitpid(child, &status, 0) == child);
    say("%s: %s %d\n", name, WIFEXITED(status) ? "exit" : "signal", WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status));
}

static inline void *do_nothing(void *argument)
{
    return argument;
}

// The runtime orders more operations in a process that has had a second thread.
static inline void start_thread_if_asked(int argc, char **argv)
{
    pthread_t thread;
    if (argc > 1 && is(argv[1], "threaded")) {
        must(pthread_create(&thread, NULL, do_nothing, NULL));
        must(pthread_join(thread, NULL));
    }
}

#endif
