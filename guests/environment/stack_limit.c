/* The main stack follows RLIMIT_STACK. Each child changes its limit from 8 MiB and then uses 20 MiB of stack, or 4 MiB
 * after lowering it. The parent prints how each ended. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

enum { MIB = 1 << 20 };

static void on_signal(int number) { (void)number; }

static int descend(int kibibytes) {
    volatile char frame[1024];
    frame[0] = 1;
    /* At the deepest point, a signal frame needs pages that the stack does not have yet. */
    if (kibibytes < 8) raise(SIGUSR1);
    return kibibytes ? descend(kibibytes - 1) + frame[0] : 0;
}

static void limit(pid_t process, rlim_t soft) {
    struct rlimit limits;
    getrlimit(RLIMIT_STACK, &limits);
    limits.rlim_cur = soft;
    if (prlimit(process, RLIMIT_STACK, &limits, 0)) perror("prlimit"), exit(2);
}

static void run_case(const char *name, char *program) {
    if (!strcmp(name, "raised")) limit(0, 64 * MIB);
    if (!strcmp(name, "by pid")) limit(getpid(), 64 * MIB);
    if (!strcmp(name, "unlimited")) limit(0, RLIM_INFINITY);
    if (!strcmp(name, "too little")) limit(0, 16 * MIB);
    if (!strcmp(name, "lowered")) limit(0, MIB), descend(4 << 10), _exit(0);
    if (!strcmp(name, "before exec")) limit(0, 64 * MIB), execl(program, program, "unchanged", NULL);
    if (!strcmp(name, "after exec")) execl(program, program, "raised", NULL);
    signal(SIGUSR1, on_signal);
    descend(20 << 10);
    _exit(0);
}

int main(int argc, char **argv) {
    static const char *const cases[] = {"unchanged",  "raised",  "by pid",      "unlimited",
                                        "too little", "lowered", "before exec", "after exec"};
    signal(SIGUSR1, on_signal);
    if (argc > 1) run_case(argv[1], argv[0]);
    setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
    limit(0, 8 * MIB);
    for (size_t index = 0; index < sizeof cases / sizeof *cases; index++) {
        int status;
        if (fork() == 0) run_case(cases[index], argv[0]);
        wait(&status);
        printf("%s: %s\n", cases[index], status == 0 ? "ok" : WTERMSIG(status) == SIGSEGV ? "overflow" : "failed");
    }
}
