// Runs generated code until relive write-protects its page, and then changes that code in the way that the argument names.
// The standard output is the same natively. The standard error says whether the page was protected before each change.
#include <fcntl.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PAGE = 4096, CALLS = 200000, ROUNDS = 3, VALUE = 3, STACK_PROBE = 16384 };

// mov [rdi], esi; mov eax, VALUE; ret. The store can change the instruction that follows it.
static const unsigned char FUNCTION[] = {0x89, 0x37, 0xB8, 0, 0, 0, 0, 0xC3};
static unsigned char *code;
static int wanted, ends[2];

static void must(int holds, const char *what)
{
    if (!holds) {
        perror(what);
        exit(1);
    }
}

static int run(void *store_to, int value)
{
    return ((int (*)(void *, int))code)(store_to, value);
}

static int current(void)
{
    int unused;
    return run(&unused, 0);
}

static void heat(void)
{
    int value = current();
    for (int call = 0; call < CALLS; call++)
        must(current() == value, "a call");
    char line[512], rights[5] = "";
    unsigned long start = 0, end = 0;
    FILE *maps = fopen("/proc/self/maps", "r");
    while ((uintptr_t)code - start >= end - start && fgets(line, sizeof line, maps))
        sscanf(line, "%lx-%lx %4s", &start, &end, rights);
    fclose(maps);
    fprintf(stderr, "%s\n", rights);
}

static void by_store(void)
{
    memcpy(code + VALUE, &wanted, sizeof wanted);
}

static void by_itself(void)
{
    printf("at once %d\n", run(code + VALUE, wanted));
}

static void send_value(void)
{
    must(write(ends[1], &wanted, sizeof wanted) == sizeof wanted, "write");
}

static void by_read(void)
{
    send_value();
    must(read(ends[0], code + VALUE, sizeof wanted) == sizeof wanted, "read");
}

static void by_message(void)
{
    struct iovec buffer = {code + VALUE, sizeof wanted};
    send_value();
    must(recvmsg(ends[0], &(struct msghdr){.msg_iov = &buffer, .msg_iovlen = 1}, 0) == sizeof wanted, "recvmsg");
}

static void *store_with_signals_blocked(void *unused)
{
    sigset_t all;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, NULL);
    by_store();
    return unused;
}

static void by_thread(void)
{
    pthread_t thread;
    pthread_create(&thread, NULL, store_with_signals_blocked, NULL);
    pthread_join(thread, NULL);
}

static void store_in_handler(int number)
{
    (void)number;
    by_store();
}

static void by_handler(void)
{
    raise(SIGUSR1);
}

static void by_child(void)
{
    fflush(stdout);
    pid_t child = fork();
    by_store();
    if (child == 0)
        _exit(current());
    int status;
    waitpid(child, &status, 0);
    printf("child %d\n", WEXITSTATUS(status));
}

// The function lies in the middle of three pages, so that its protection splits the mapping.
static void by_moving(void)
{
    void *room = mmap(NULL, 3 * PAGE, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    must(mremap(code - PAGE, 3 * PAGE, 3 * PAGE, MREMAP_MAYMOVE | MREMAP_FIXED, room) == room, "mremap");
    code = (unsigned char *)room + PAGE;
    by_store();
}

// Counts the bytes below the stack pointer that a store changes.
static void __attribute__((noinline)) beside_stack(void)
{
    volatile unsigned char *below = (unsigned char *)__builtin_frame_address(0) - 256 - STACK_PROBE;
    for (int at = 0; at < STACK_PROBE; at++)
        below[at] = 0x5A;
    *(volatile int *)(code + VALUE) = wanted;
    int changed = 0;
    for (int at = 0; at < STACK_PROBE; at++)
        changed += below[at] != 0x5A;
    printf("changed %d\n", changed);
}

static sigjmp_buf back;
static char *caller_frame;

static void on_fault(int number, siginfo_t *info, void *context)
{
    stack_t stack;
    sigaltstack(NULL, &stack);
    int is_near = (uintptr_t)(caller_frame - (char *)__builtin_frame_address(0)) < 4 * STACK_PROBE;
    printf("signal %d, code %d, near %d, alternate stack %d %d\n", number, info->si_code, is_near,
           !(stack.ss_flags & SS_DISABLE), ((ucontext_t *)context)->uc_stack.ss_size != 0);
    if (info->si_code > 0)
        siglongjmp(back, 1);
}

// The program's own faults reach its handler on its own stack, and so does a write to code that it has protected.
static void after_faults(void)
{
    struct sigaction action = {.sa_sigaction = on_fault, .sa_flags = SA_SIGINFO};
    sigaction(SIGSEGV, &action, NULL);
    caller_frame = __builtin_frame_address(0);
    if (!sigsetjmp(back, 1))
        *(volatile int *)8 = 0;
    raise(SIGSEGV);
    sigaction(SIGSEGV, NULL, &action);
    printf("SA_ONSTACK %d\n", !!(action.sa_flags & SA_ONSTACK));
    beside_stack();
    mprotect(code, PAGE, PROT_READ | PROT_EXEC);
    if (!sigsetjmp(back, 1))
        *(volatile unsigned char *)code = 0;
    mprotect(code, PAGE, PROT_READ | PROT_WRITE | PROT_EXEC);
}

static void with_own_stack(void)
{
    static char memory[4 * STACK_PROBE];
    stack_t before;
    must(sigaltstack(&(stack_t){.ss_sp = memory, .ss_size = sizeof memory}, &before) == 0, "sigaltstack");
    printf("had a stack %d\n", !(before.ss_flags & SS_DISABLE));
    by_store();
}

static const struct {
    const char *name;
    void (*change)(void);
} WAYS[] = {
    {"store", by_store},     {"itself", by_itself}, {"read", by_read},       {"message", by_message},
    {"thread", by_thread},   {"handler", by_handler}, {"child", by_child},   {"moving", by_moving},
    {"stack", beside_stack}, {"faults", after_faults}, {"altstack", with_own_stack},
};

int main(int argc, char **argv)
{
    size_t way = 0;
    while (argc == 2 && way < sizeof WAYS / sizeof *WAYS && strcmp(argv[1], WAYS[way].name) != 0)
        way++;
    must(argc == 2 && way < sizeof WAYS / sizeof *WAYS, "the argument");
    must(socketpair(AF_UNIX, SOCK_DGRAM, 0, ends) == 0, "socketpair");
    struct sigaction action = {.sa_handler = store_in_handler};
    sigfillset(&action.sa_mask);
    sigaction(SIGUSR1, &action, NULL);
    code = mmap(NULL, 3 * PAGE, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    must(code != MAP_FAILED, "mmap");
    code += PAGE;
    memcpy(code, FUNCTION, sizeof FUNCTION);
    // The unused argument after this buffer must not be taken for its size.
    static char processors[1024];
    syscall(SYS_sched_getaffinity, 0, sizeof processors, processors, -1L);
    for (wanted = 1; wanted <= ROUNDS; wanted++) {
        heat();
        WAYS[way].change();
        printf("now %d\n", current());
    }
    return 0;
}
