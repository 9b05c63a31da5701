// A child that shares its parent's memory dies in the way that the argument names.
#define _GNU_SOURCE
#include <linux/futex.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static char stack[1 << 16] __attribute__((aligned(16)));
static volatile int has_started, exit_word = 1, may_end;
static const char *how;
static int child_id, pidfd = -1, is_spinning[2];

static int is(const char *name) { return !strcmp(how, name); }
static int is_killed_from_outside(void) { return is("outside_spinning") || is("outside_translating"); }

// Each call needs a new translation, so a kill is likely to come while the translator holds its lock.
static void run_changing_code(void) {
    unsigned char *code = mmap(NULL, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    const unsigned char add_to_eax = 0x05, ret = 0xC3;
    for (int at = 0; at < 200; at += 5) code[at] = add_to_eax;
    code[200] = ret;
    for (;;) {
        code[1]++;
        ((void (*)(void))code)();
    }
}

static int child(void *null) {
    has_started = 1;
    if (is("fault")) return *(volatile int *)null;
    if (is("own_kill")) kill(getpid(), SIGKILL);
    if (is("own_term")) kill(getpid(), SIGTERM);
    if (is_killed_from_outside()) {
        // The parent soon waits, so the kill comes in the middle of a run.
        write(is_spinning[1], "x", 1);
        if (is("outside_translating")) run_changing_code();
        for (;;) {}
    }
    while (!may_end)
        if (!is("kill_spinning")) usleep(1000);
    return 3;
}

static void *create(void *unused) {
    int flags = CLONE_VM | CLONE_PIDFD | CLONE_CHILD_CLEARTID | SIGCHLD;
    child_id = clone(child, stack + sizeof stack, flags, NULL, &pidfd, NULL, &exit_word);
    return unused;
}

int main(int count, char **words) {
    int status;
    pthread_t creator;
    how = words[1];
    pipe(is_spinning);
    if (is("creator_ends")) pthread_create(&creator, NULL, create, NULL), pthread_join(creator, NULL);
    else create(NULL);
    while (!has_started && !is("kill_early")) sched_yield();
    if (is("kill") || is("kill_early") || is("kill_spinning")) kill(child_id, SIGKILL);
    if (is("term")) kill(child_id, SIGTERM);
    if (is("pidfd")) syscall(SYS_pidfd_send_signal, pidfd, SIGKILL, NULL, 0);
    if (is_killed_from_outside() && fork() == 0) {
        read(is_spinning[0], &status, 1);
        usleep(200000);
        _exit(kill(child_id, SIGKILL));
    }
    if (is("stop")) {
        kill(child_id, SIGSTOP);
        waitpid(child_id, &status, WUNTRACED);
        usleep(1000);
        kill(child_id, SIGCONT);
    }
    if (is("outlive")) return 0;
    may_end = is("creator_ends") || is("stop");
    while (exit_word) syscall(SYS_futex, &exit_word, FUTEX_WAIT, 1, NULL);
    waitpid(child_id, &status, 0);
    printf(WIFSIGNALED(status) ? "signal %d\n" : "exit %d\n", WIFSIGNALED(status) ? WTERMSIG(status) : WEXITSTATUS(status));
    wait(NULL);
}
