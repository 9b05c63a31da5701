// Builds and installs small seccomp filters, and prints what a call has returned.
#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define LOAD_NUMBER BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0)
#define RULE(call, action) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, action)
#define OTHERWISE(action) BPF_STMT(BPF_RET | BPF_K, action)
#define PROGRAM(...)                                                                                                   \
    (&(struct sock_fprog){sizeof(struct sock_filter[]){__VA_ARGS__} / sizeof(struct sock_filter),                      \
                          (struct sock_filter[]){__VA_ARGS__}})
// A filter that takes an action for one call.
#define FOR_CALL(call, action) PROGRAM(LOAD_NUMBER, RULE(call, action), OTHERWISE(SECCOMP_RET_ALLOW))

static inline long install(unsigned flags, struct sock_fprog *filter) {
    return syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, filter);
}

static inline void confine(struct sock_fprog *filter) {
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, filter)) exit(2);
}

static inline void fail_call(int call, int error) { confine(FOR_CALL(call, SECCOMP_RET_ERRNO | error)); }

// Makes no other call than `write`.
static inline void say(const char *what, const char *how) {
    char line[100];
    if (write(1, line, snprintf(line, sizeof line, "%s: %s\n", what, how)) < 0) _exit(3);
}

static inline void show(const char *what, long result) { say(what, result < 0 ? strerrorname_np(errno) : "ok"); }

static inline void show_end(const char *what, pid_t child) {
    int status;
    char how[20];
    if (waitpid(child, &status, 0) != child) exit(4);
    sprintf(how, WIFEXITED(status) ? "exit %d" : "signal %d", WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status));
    say(what, how);
}
