/* `inherits SEED COMMAND...` runs the command with a random choice of all that execve keeps; seed 0 changes nothing.
   Without arguments it prints that state, and uses what depends on it: handlers, threads, children and memory.

   execve(2) keeps ignored and blocked signals, limits, descriptors and their flags, the umask, the working directory,
   the personality, priorities and the scheduling policy, the affinity, the timer slack, no_new_privs, the setting for
   huge pages, the session and the environment. It also keeps pending signals and interval timers, which relive's own
   fork clears, and the user, which other_user.rs varies. */
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/personality.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static int sometimes(void) { return random() % 3 == 0; }

static void limit(int resource, rlim_t soft) {
    struct rlimit both;
    getrlimit(resource, &both);
    both.rlim_cur = soft < both.rlim_max ? soft : both.rlim_max;
    if (sometimes())
        setrlimit(resource, &both);
}

static void vary(int is_replay) {
    sigset_t blocked;
    sigemptyset(&blocked);
    for (int number = 1; number <= SIGRTMAX; number++) {
        signal(number, sometimes() ? SIG_IGN : SIG_DFL);
        if (sometimes())
            sigaddset(&blocked, number);
    }
    sigprocmask(SIG_SETMASK, &blocked, NULL);
    limit(RLIMIT_STACK, (1 + random() % 32) << 20);
    limit(RLIMIT_NOFILE, 64 + random() % 2000);
    limit(RLIMIT_CORE, random() % 2);
    limit(RLIMIT_CPU, 1000);
    limit(RLIMIT_FSIZE, 1 << 20);
    limit(RLIMIT_MEMLOCK, 0);
    /* A recording needs more of these than a native run. */
    if (is_replay) {
        limit(RLIMIT_SIGPENDING, 0);
        limit(RLIMIT_DATA, 1l << 30);
        limit(RLIMIT_AS, 8l << 30);
    }
    umask(random() & 0177);
    personality((sometimes() ? ADDR_NO_RANDOMIZE : 0) | (sometimes() ? ADDR_COMPAT_LAYOUT : 0) |
                (sometimes() ? UNAME26 : 0) | (sometimes() ? READ_IMPLIES_EXEC : 0));
    setpriority(PRIO_PROCESS, 0, getpriority(PRIO_PROCESS, 0) + random() % 2);
    if (sometimes())
        sched_setscheduler(0, SCHED_BATCH, &(struct sched_param){0});
    cpu_set_t one;
    CPU_ZERO(&one);
    CPU_SET(sched_getcpu(), &one);
    if (sometimes())
        sched_setaffinity(0, sizeof one, &one);
    prctl(PR_SET_TIMERSLACK, 1 + random() % 100000);
    prctl(PR_SET_THP_DISABLE, sometimes(), 0, 0, 0);
    if (sometimes())
        prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    for (int descriptor = 3; descriptor < 12; descriptor++)
        if (sometimes())
            dup2(sometimes() ? 1 : 0, descriptor);
    if (sometimes())
        fcntl(1, F_SETFL, O_NONBLOCK | O_APPEND);
    if (sometimes())
        close(0);
    if (sometimes())
        setsid();
    if (sometimes())
        setenv(sometimes() ? "MALLOC_ARENA_MAX" : "MALLOC_PERTURB_", "1", 1);
    if (sometimes() && chdir("/"))
        exit(2);
}

static void print_signals(const char *who) {
    sigset_t blocked;
    sigprocmask(SIG_BLOCK, NULL, &blocked);
    printf("signals of %s: ", who);
    for (int number = 1; number <= SIGRTMAX; number++) {
        struct sigaction action = {0};
        sigaction(number, NULL, &action);
        putchar("-IbB"[(action.sa_handler == SIG_IGN) + 2 * (sigismember(&blocked, number) == 1)]);
    }
    putchar('\n');
    fflush(stdout);
}

static volatile sig_atomic_t handled;

static void handler(int number) { handled++; }

static void *in_thread(void *unused) {
    print_signals("a thread");
    return malloc(100);
}

static void use_signals(void) {
    static const int numbers[] = {SIGUSR1, SIGINT, SIGPIPE, SIGALRM, SIGTRAP, 40};
    for (unsigned index = 0; index < sizeof numbers / sizeof *numbers; index++) {
        /* As Python does, this leaves an ignored signal alone. */
        if (signal(numbers[index], handler) == SIG_IGN)
            signal(numbers[index], SIG_IGN);
        printf("%d ", raise(numbers[index]));
    }
    printf("handled %d\n", handled);
}

static void print_state(const char *program) {
    print_signals("the program");
    pthread_t thread;
    void *block;
    pthread_create(&thread, NULL, in_thread, NULL);
    pthread_join(thread, &block);
    if (fork() == 0)
        execl(program, program, "child", NULL);
    int status = -1;
    printf("wait %d %d\n", wait(&status) > 0, status);
    use_signals();
    for (int resource = 0; resource < RLIMIT_NLIMITS; resource++) {
        struct rlimit both;
        getrlimit(resource, &both);
        printf("%ld ", (long)both.rlim_cur);
    }
    char *large = mmap(NULL, 10l << 30, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    cpu_set_t allowed;
    sched_getaffinity(0, sizeof allowed, &allowed);
    printf("\n%p %p %p %p locked %d\n", block, (void *)&status, large, sbrk(0), mlock(&status, sizeof status));
    printf("%o %x %d %d %d\n", umask(0), personality(-1), nice(0), sched_getscheduler(0), CPU_COUNT(&allowed));
    printf("%d %d %d %d\n", prctl(PR_GET_TIMERSLACK), prctl(PR_GET_THP_DISABLE, 0, 0, 0, 0),
           prctl(PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0), getsid(0) == getppid());
    for (int descriptor = 0; descriptor < 12; descriptor++)
        printf("%x ", fcntl(descriptor, F_GETFL));
    printf("%d %s\n", dup(1), getcwd(NULL, 0));
}

int main(int count, char **words) {
    if (count > 2) {
        srandom(atoi(words[1]));
        if (atoi(words[1]))
            vary(count > 3 && !strcmp(words[3], "replay"));
        execvp(words[2], words + 2);
        return 127;
    }
    if (count == 2)
        print_signals("a child");
    else
        print_state(words[0]);
    return 0;
}
