// Exits with 0 if the call that the argument names works as it does without relive.
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static int can_trace(void) {
    int status;
    if (!fork()) _exit(ptrace(PTRACE_TRACEME, 0, 0, 0) < 0);
    return wait(&status) > 0 && status == 0;
}

static int can_filter(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_chdir, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){4, rules});
    return chdir("/") < 0;
}

static int has_no_high_descriptor(void) {
    struct stat file;
    for (int fd = 900; fd < 1024; fd++)
        if (fcntl(fd, F_GETFD) >= 0 || fstat(fd, &file) == 0 || dup(fd) >= 0) return 0;
    return 1;
}

int main(int argc, char **argv) {
    if (argc < 2) return 2;
    if (!strcmp(argv[1], "trace")) return !can_trace();
    if (!strcmp(argv[1], "filter")) return !can_filter();
    if (!strcmp(argv[1], "descriptors")) return !has_no_high_descriptor();
    // Like libuv, this does without io_uring. It fails the first time, as a flaky test may.
    syscall(SYS_io_uring_setup, 0, NULL);
    return open("has-run", O_CREAT | O_EXCL | O_WRONLY, 0600) >= 0;
}
