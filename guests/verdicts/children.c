// Child processes that a recording could lose, and children that share their parent's memory.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>
#include <wordexp.h>

extern char **environ;

static void print_status(const char *what)
{
    int status;
    wait(&status);
    printf("%s: %s %d\n", what, WIFEXITED(status) ? "exit" : "signal", WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status));
    fflush(stdout);
}

// The child waits for the end of its standard input, which the test keeps open for as long as it likes.
static void late_child(int is_busy)
{
    char buffer[4096];
    if (fork() == 0) {
        int zeros = open("/dev/zero", O_RDONLY);
        fcntl(0, F_SETFL, is_busy ? O_NONBLOCK : 0);
        while (read(0, buffer, 1) != 0)
            if (read(zeros, buffer, sizeof buffer) < 0 || usleep(50))
                _exit(1);
        puts("late child");
        exit(0);
    }
    // These give the parent a larger timestamp than its child has.
    pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    for (int round = 0; round < 1000; round++)
        pthread_mutex_lock(&mutex), pthread_mutex_unlock(&mutex);
    puts("parent");
}

// The parent ends before the new program has started.
static void late_spawn(void)
{
    pid_t child;
    posix_spawnp(&child, "sh", NULL, NULL, (char *[]){"sh", "-c", "read line; echo late child", NULL}, environ);
    puts("parent");
}

static void without_descriptors(void)
{
    char buffer[4096];
    struct rlimit limit = {16, 16};
    setrlimit(RLIMIT_NOFILE, &limit);
    int random = open("/dev/urandom", O_RDONLY | O_CLOEXEC), count = 0;
    while (open("/dev/null", O_RDONLY | O_CLOEXEC) >= 0)
        count++;
    dprintf(1, "%d more descriptors\n", count);
    if (fork() == 0)
        _exit(dprintf(1, "child read %zd\n", read(random, buffer, sizeof buffer)) < 0);
    print_status("fork");
    if (fork() == 0)
        _exit(execl("/bin/echo", "echo", "program", NULL));
    print_status("exec");
}

static void expand_words(void)
{
    wordexp_t words;
    if (wordexp("$(date +%N | tee made)", &words, 0) == 0)
        puts(words.we_wordv[0]);
}

static volatile int global;
static __thread volatile int per_thread;

static void *vfork_stores(void *unused)
{
    volatile int local = 0, *volatile block = calloc(1, sizeof(int));
    volatile pid_t own_id = 0;
    char *volatile text = NULL;
    pid_t child = vfork();
    if (child == 0) {
        execl("./there-is-none", "none", NULL);
        global = local = per_thread = *block = errno;
        own_id = getpid();
        text = strdup("allocated by the child");
        _exit(127);
    }
    printf("%d %d %d %d, same id %d, %s\n", global, local, per_thread, *block, own_id == child, text);
    print_status("stores");
    return unused;
}

static void on_fault(int number)
{
    _exit(dprintf(1, "parent's handler of %d\n", number) < 0);
}

// What a child does to its descriptors and signal actions must not reach its parent.
static void vfork_private_state(void)
{
    signal(SIGSEGV, on_fault);
    if (vfork() == 0) {
        signal(SIGSEGV, SIG_DFL);
        dprintf(1, "shown\n");
        dup2(open("/dev/null", O_WRONLY), 1);
        dprintf(1, "hidden\n");
        _exit(execl("/bin/echo", "echo", "hidden too", NULL));
    }
    print_status("redirected");
    pid_t child;
    posix_spawnp(&child, "true", NULL, NULL, (char *[]){"true", NULL}, environ);
    print_status("spawned");
    *(volatile int *)8 = 0;
}

static void vfork_endings(void)
{
    if (vfork() == 0)
        for (raise(SIGTERM);;)
            pause();
    print_status("killed");
    if (vfork() == 0)
        *(volatile int *)8 = 0;
    print_status("crashed");
    if (vfork() == 0) {
        if (fork() == 0)
            _exit(3);
        print_status("grandchild");
        _exit(execl("/bin/echo", "echo", "executed", NULL));
    }
    print_status("forked");
    if (vfork() == 0)
        exit(4);
    print_status("exit");
}

static volatile sig_atomic_t children_ended;

static void on_child(int number)
{
    children_ended += number == SIGCHLD;
}

// libc creates a child before it finds that the program is missing.
static void failed_spawn(void)
{
    pid_t child;
    signal(SIGCHLD, on_child);
    printf("error %d\n", posix_spawn(&child, "./there-is-none", NULL, NULL, (char *[]){"none", NULL}, environ));
}

int main(int count, char **arguments)
{
    const char *name = count > 1 ? arguments[1] : "";
    pthread_t thread;
    if (!strcmp(name, "late") || !strcmp(name, "busy"))
        late_child(!strcmp(name, "busy"));
    if (!strcmp(name, "spawn"))
        late_spawn();
    if (!strcmp(name, "descriptors"))
        without_descriptors();
    if (!strcmp(name, "failed_spawn"))
        failed_spawn();
    if (!strcmp(name, "wordexp"))
        expand_words();
    if (!strcmp(name, "stores")) {
        vfork_stores(NULL);
        pthread_create(&thread, NULL, vfork_stores, NULL);
        pthread_join(thread, NULL);
    }
    if (!strcmp(name, "private"))
        vfork_private_state();
    if (!strcmp(name, "endings"))
        vfork_endings();
    return 0;
}
