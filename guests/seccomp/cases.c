// Runs each case in a process of its own, or the one that the argument names. The output must be that of a native run.
#include "filters.h"
#include <aio.h>
#include <fcntl.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <spawn.h>
#include <sys/resource.h>
#include <time.h>
#include <ucontext.h>

extern char **environ;
static char *own_path;
static pthread_barrier_t barrier;
static sigjmp_buf escape;

static void errors(void) {
    char byte;
    struct timespec now;
    confine(PROGRAM(LOAD_NUMBER, RULE(SYS_chdir, SECCOMP_RET_ERRNO | EXDEV), RULE(SYS_read, SECCOMP_RET_ERRNO | EDOM),
                    RULE(SYS_fchdir, SECCOMP_RET_ERRNO), RULE(SYS_dup, SECCOMP_RET_LOG), RULE(SYS_dup2, SECCOMP_RET_TRACE),
                    RULE(SYS_dup3, SECCOMP_RET_USER_NOTIF), RULE(SYS_clock_gettime, SECCOMP_RET_ERRNO | EDOM),
                    RULE(SYS_rt_sigaction, SECCOMP_RET_ERRNO | EDOM), OTHERWISE(SECCOMP_RET_ALLOW)));
    show("chdir", chdir("/"));
    show("by number", syscall(SYS_chdir, "/"));
    show("cancellation point", read(-1, &byte, 1));
    show("errno 0", fchdir(-1));
    show("logged", dup(1));
    show("no tracer", dup2(1, 9));
    show("no listener", dup3(1, 9, 0));
    show("past the vDSO", clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now));
    show("sigaction", sigaction(SIGUSR1, &(struct sigaction){.sa_handler = SIG_IGN}, NULL));
}

static void stacked(void) {
    fail_call(SYS_chdir, EXDEV);
    fail_call(SYS_chdir, EDOM);
    confine(FOR_CALL(SYS_chdir, SECCOMP_RET_ALLOW));
    show("chdir", chdir("/"));
    say("mode", prctl(PR_GET_SECCOMP) == SECCOMP_MODE_FILTER ? "filter" : "other");
    show("strict", prctl(PR_SET_SECCOMP, SECCOMP_MODE_STRICT, 0));
    show("no return", install(0, PROGRAM(LOAD_NUMBER)));
    show("no filter", install(SECCOMP_FILTER_FLAG_NEW_LISTENER, NULL));
    show("unknown flag", install(1 << 20, NULL));
    fail_call(SYS_seccomp, EPERM);
    show("further filter", install(0, FOR_CALL(SYS_chdir, SECCOMP_RET_ALLOW)));
}

static void answer(int number, siginfo_t *info, void *context) {
    greg_t *registers = ((ucontext_t *)context)->uc_mcontext.gregs;
    int is_described = info->si_code == 1 && info->si_syscall == registers[REG_RAX] && registers[REG_RDI] == 77
        && (greg_t)info->si_call_addr == registers[REG_RIP];
    say("handler", is_described ? "has the call" : "lacks the call");
    if (info->si_syscall == SYS_dup) siglongjmp(escape, 1);
    registers[REG_RAX] = -info->si_errno;
}

static void trapped(void) {
    char byte;
    sigset_t all;
    sigaction(SIGSYS, &(struct sigaction){.sa_sigaction = answer, .sa_flags = SA_SIGINFO}, NULL);
    confine(PROGRAM(LOAD_NUMBER, RULE(SYS_fchdir, SECCOMP_RET_TRAP | EXDEV), RULE(SYS_read, SECCOMP_RET_TRAP | EDOM),
                    RULE(SYS_dup, SECCOMP_RET_TRAP), OTHERWISE(SECCOMP_RET_ALLOW)));
    show("fchdir", fchdir(77));
    show("by number", syscall(SYS_fchdir, 77));
    show("read", read(77, &byte, 1));
    if (!sigsetjmp(escape, 1)) show("dup", dup(77));
    show("after a jump", fchdir(77));
    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, NULL);
    show("blocked", fchdir(77));
}

static void unhandled(void) {
    confine(FOR_CALL(SYS_chdir, SECCOMP_RET_TRAP));
    show("chdir", chdir("/"));
}

static void *try_chdir(void *name) {
    show(name, chdir("."));
    return NULL;
}

static void *try_chdir_later(void *name) {
    pthread_barrier_wait(&barrier);
    return try_chdir(name);
}

static pthread_t start(void *(*routine)(void *), char *name) {
    pthread_t thread;
    if (pthread_create(&thread, NULL, routine, name)) exit(5);
    return thread;
}

static void killed(void) {
    signal(SIGSYS, SIG_IGN);
    start(try_chdir_later, "never");
    confine(FOR_CALL(SYS_chdir, SECCOMP_RET_KILL_PROCESS));
    pthread_join(start(try_chdir, "thread"), NULL);
}

static void killed_thread(void) {
    confine(FOR_CALL(SYS_chdir, SECCOMP_RET_KILL_THREAD));
    pthread_join(start(try_chdir, "thread"), NULL);
    say("main", "goes on");
    try_chdir("last thread");
}

static void strict(void) {
    show("strict", prctl(PR_SET_SECCOMP, SECCOMP_MODE_STRICT, 0));
    try_chdir("chdir");
}

static void threads(void) {
    pthread_t earlier = start(try_chdir_later, "earlier");
    fail_call(SYS_chdir, EXDEV);
    pthread_join(start(try_chdir, "later"), NULL);
    pthread_barrier_wait(&barrier);
    pthread_join(earlier, NULL);
    earlier = start(try_chdir_later, "synchronised");
    show("TSYNC", install(SECCOMP_FILTER_FLAG_TSYNC, FOR_CALL(SYS_chdir, SECCOMP_RET_ERRNO | EDOM)));
    pthread_barrier_wait(&barrier);
    pthread_join(earlier, NULL);
}

static void *diverge(void *name) {
    fail_call(SYS_chdir, EXDEV);
    pthread_barrier_wait(&barrier);
    return try_chdir_later(name);
}

static void diverged(void) {
    pthread_t other = start(diverge, "other");
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    pthread_barrier_wait(&barrier);
    struct sock_fprog *filter = FOR_CALL(SYS_chdir, SECCOMP_RET_ERRNO | EDOM);
    say("TSYNC", install(SECCOMP_FILTER_FLAG_TSYNC, filter) > 0 ? "names a thread" : "names none");
    show("TSYNC_ESRCH", install(SECCOMP_FILTER_FLAG_TSYNC | SECCOMP_FILTER_FLAG_TSYNC_ESRCH, filter));
    try_chdir("main");
    pthread_barrier_wait(&barrier);
    pthread_join(other, NULL);
}

static void children(void) {
    char *words[] = {own_path, "image", NULL};
    pid_t child = vfork();
    if (child == 0) {
        fail_call(SYS_chdir, EDOM);
        _exit(execv(own_path, words));
    }
    show_end("vfork", child);
    try_chdir("parent");
    fail_call(SYS_chdir, EXDEV);
    if ((child = fork()) == 0) _exit(try_chdir("child") != NULL);
    show_end("fork", child);
    if (posix_spawn(&child, own_path, NULL, NULL, words, environ) == 0) show_end("posix_spawn", child);
    show("missing file", execl("/no/such/file", "file", NULL));
    show("folder", execl("/", "folder", NULL));
    fail_call(SYS_vfork, EDOM);
    if ((child = vfork()) == 0) _exit(0);
    show("vfork", child);
    fail_call(SYS_execve, EDOM);
    show("execve", execv(own_path, words));
    errno = posix_spawn(&child, own_path, NULL, NULL, words, environ);
    show("posix_spawn", -errno);
}

// Only these calls are allowed, so none of relive's may count.
static void allowed(void) {
    static char large[1 << 16];
    int zero = open("/dev/zero", O_RDONLY);
    confine(PROGRAM(LOAD_NUMBER, RULE(SYS_read, SECCOMP_RET_ALLOW), RULE(SYS_write, SECCOMP_RET_ALLOW),
                    RULE(SYS_exit_group, SECCOMP_RET_ALLOW), OTHERWISE(SECCOMP_RET_KILL_PROCESS)));
    for (int round = 0; round < 5000; round++)
        if (read(zero, large, round % 500 ? 400 : sizeof large) < 0) exit(5);
}

// A recording makes libc call `clone` and `sysinfo` here.
static void first_thread(void) {
    confine(PROGRAM(LOAD_NUMBER, RULE(SYS_clone, SECCOMP_RET_KILL_PROCESS), RULE(SYS_sysinfo, SECCOMP_RET_KILL_PROCESS),
                    OTHERWISE(SECCOMP_RET_ALLOW)));
    pthread_join(start(try_chdir, "thread"), NULL);
}

// A recording makes these calls in place of libc.
static void intercepted(void) {
    char byte;
    struct aiocb request = {.aio_fildes = open(own_path, O_RDONLY), .aio_buf = &byte, .aio_nbytes = 1};
    fail_call(SYS_pread64, EXDEV);
    fail_call(SYS_setuid, EDOM);
    show("setuid", setuid(getuid()));
    aio_read(&request);
    while (aio_error(&request) == EINPROGRESS) aio_suspend(&(const struct aiocb *){&request}, 1, NULL);
    errno = aio_error(&request);
    show("aio_read", aio_return(&request));
}

#define CASE(name) {#name, name}
static const struct {
    const char *name;
    void (*run)(void);
} CASES[] = {CASE(errors),   CASE(stacked), CASE(trapped), CASE(unhandled), CASE(killed),       CASE(killed_thread), CASE(strict),
             CASE(threads),  CASE(diverged), CASE(children), CASE(allowed),  CASE(first_thread), CASE(intercepted)};

int main(int count, char **words) {
    own_path = words[0];
    if (count > 1 && !strcmp(words[1], "image")) return try_chdir("image") != NULL;
    setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
    pthread_barrier_init(&barrier, NULL, 2);
    for (size_t index = 0; index < sizeof CASES / sizeof *CASES; index++) {
        if (count > 1 && strcmp(words[1], CASES[index].name)) continue;
        // A case that is named ends the first process.
        pid_t child = count > 1 ? 0 : fork();
        if (child == 0) return CASES[index].run(), 0;
        show_end(CASES[index].name, child);
    }
}
