// Relies on the rule of the kernel that the argument names.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

// `execve` releases robust mutexes, unless it fails.
static void robust_exec(void) {
    pthread_mutexattr_t kind;
    pthread_mutex_t *lock = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pthread_mutexattr_init(&kind);
    pthread_mutexattr_setpshared(&kind, PTHREAD_PROCESS_SHARED);
    pthread_mutexattr_setrobust(&kind, PTHREAD_MUTEX_ROBUST);
    pthread_mutex_init(lock, &kind);
    if (fork() == 0) {
        pthread_mutex_lock(lock);
        execl("/no/such/file", "true", NULL);
        dprintf(1, "%d ", pthread_mutex_unlock(lock));
        pthread_mutex_lock(lock);
        execl("/bin/true", "true", NULL);
    }
    wait(NULL);
    printf("%d\n", pthread_mutex_lock(lock));
}

// A filter sees only the clock reads that the vDSO does not answer.
static void filtered_clock(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_clock_gettime, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EXDEV),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct timespec now;
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){sizeof rules / sizeof *rules, rules});
    printf("%d ", clock_gettime(CLOCK_MONOTONIC, &now));
    printf("%d ", clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now));
    printf("%ld\n", syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now));
}

static int has_action(unsigned *action) { return syscall(SYS_seccomp, SECCOMP_GET_ACTION_AVAIL, 0, action) ? errno : 0; }

static void actions(void) {
    printf("%d %d %d\n", has_action(&(unsigned){SECCOMP_RET_LOG}), has_action(&(unsigned){0x12340000}), has_action(NULL));
}

// `CLONE_VFORK` without `CLONE_VM` suspends the parent until the child exits, is killed or executes a program.
static void suspended(void) {
    for (int end = 0; end < 3; end++) {
        int sign[2], input[2];
        char byte;
        if (pipe2(sign, O_NONBLOCK) || pipe2(input, O_CLOEXEC)) return;
        if (syscall(SYS_clone, CLONE_VFORK | SIGCHLD, 0, 0, 0, 0) == 0) {
            execl("/no/such/file", "cat", NULL);
            usleep(20000);
            write(sign[1], "x", 1);
            dup2(input[0], 0);
            if (end == 1) kill(getpid(), SIGKILL);
            if (end == 2) execl("/bin/cat", "cat", NULL);
            _exit(0);
        }
        printf(end == 2 ? "%zd\n" : "%zd ", read(sign[0], &byte, 1));
        close(input[1]);
        wait(NULL);
    }
}

int main(int count, char **words) {
    if (!strcmp(words[1], "robust_exec")) robust_exec();
    if (!strcmp(words[1], "filtered_clock")) filtered_clock();
    if (!strcmp(words[1], "actions")) actions();
    if (!strcmp(words[1], "suspended")) suspended();
}
