// Masks and actions of the signals that the runtime needs for itself: SIGILL, SIGTRAP and SIGSYS. Each case runs in a child.
// With "generated" the program maps writable code first, and the runtime needs SIGSEGV as well.
//
// usage: reserved_signals NUMBER [generated]

#include "signals.h"
#include <cpuid.h>
#include <poll.h>
#include <setjmp.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/select.h>
#include <ucontext.h>

static char *program, *number_text;
static sigjmp_buf before_fault;

static void describe(const char *when, int number)
{
    struct sigaction action;
    sigset_t pending;
    unsigned a, b, c, d;
    // The runtime traps this instruction, and must go on doing so.
    __cpuid(0, a, b, c, d);
    must_be(sigaction(number, NULL, &action) == 0 && sigpending(&pending) == 0);
    const char *name = action.sa_handler == SIG_DFL ? "default" : action.sa_handler == SIG_IGN ? "ignored" : "handler";
    say("  %s: mask %lx, pending %d, %s, sa_mask %lx, handled %d\n", when, current_mask(), sigismember(&pending, number),
        name, *(unsigned long *)&action.sa_mask, handled[number]);
}

// No instruction of this program raises SIGSYS.
static void fault(int number)
{
    if (number == SIGILL)
        __asm__ volatile("ud2");
    else if (number == SIGTRAP)
        __asm__ volatile("int3");
    else if (number == SIGSEGV)
        __asm__ volatile("movb $0, 0");
    else
        raise(number);
}

static void describe_handler(int number)
{
    handled[number]++;
    describe("in the handler", number);
}

static void jump_out(int number)
{
    describe_handler(number);
    siglongjmp(before_fault, 1);
}

static void send_while_blocked(int number)
{
    handle(number, count_signal, 0, 0);
    for (int way = 0; way < 3; way++) {
        sigset_t none = only(0);
        change_mask(SIG_BLOCK, number);
        for (int times = 0; times < 2; times++)
            must_be((way == 0 ? raise(number) : kill(getpid(), number)) == 0);
        describe("sent", number);
        must_be((way == 2 ? syscall(SYS_rt_sigprocmask, SIG_SETMASK, &none, NULL, 8) : sigprocmask(SIG_SETMASK, &none, NULL)) == 0);
        say("  unblocked: handled %d\n", take_count(number));
    }
}

static void wait_for_pending(int number)
{
    sigset_t set = only(number), none = only(0);
    siginfo_t info;
    change_mask(SIG_BLOCK, number);
    must_be(kill(getpid(), number) == 0 && sigwaitinfo(&set, &info) == number);
    say("  code %d, from itself %d\n", info.si_code, info.si_pid == getpid());
    handle(number, describe_handler, 0, 0);
    must_be(raise(number) == 0 && sigsuspend(&none) == -1);
    must_be(raise(number) == 0 && syscall(SYS_rt_sigsuspend, &none, 8) == -1);
    must_be(raise(number) == 0 && pselect(0, NULL, NULL, NULL, &(struct timespec){0, 0}, &none) == -1);
    describe("after the waits", number);
}

static void default_when_unblocked(int number)
{
    change_mask(SIG_BLOCK, number);
    raise(number);
    describe("sent", number);
    change_mask(SIG_UNBLOCK, number);
}

static void ignore_pending(int number)
{
    change_mask(SIG_BLOCK, number);
    raise(number);
    handle(number, SIG_IGN, 0, 0);
    describe("ignored", number);
    change_mask(SIG_UNBLOCK, number);
    must_be(raise(number) == 0 && kill(getpid(), number) == 0);
}

static void interrupts_nothing(int number)
{
    pid_t parent = getpid();
    int ends[2], is_blocked = 0;
    for (handle(number, SIG_IGN, 0, 0); is_blocked < 2; is_blocked++) {
        must_be(pipe(ends) == 0);
        pid_t child = fork();
        if (child == 0) {
            pause_for(2000000);
            kill(parent, number);
            pause_for(1000000);
            _exit(0);
        }
        close(ends[1]);
        say("  poll %d\n", poll(&(struct pollfd){ends[0], POLLIN, 0}, 1, -1));
        must_be(waitpid(child, NULL, 0) == child);
        describe("after the signal", number);
        handle(number, count_signal, 0, 0);
        change_mask(SIG_BLOCK, number);
    }
}

static void fault_while_blocked(int number)
{
    handle(number, _exit, 0, 0);
    change_mask(SIG_BLOCK, number);
    fault(number);
}

static void fault_while_ignored(int number)
{
    handle(number, SIG_IGN, 0, 0);
    fault(number);
}

static void fault_again(int number)
{
    if (handled[number]++ > 0)
        _exit(1);
    fault(number);
}

static void fault_in_handler(int number)
{
    handle(number, fault_again, 0, 0);
    fault(number);
}

static void flags_of_action(int number)
{
    static const int flags[] = {0, SA_NODEFER, SA_RESETHAND};
    for (volatile int i = 0; i < 3; i++) {
        handle(number, jump_out, flags[i], number == SIGSYS ? SIGILL : SIGSYS);
        if (sigsetjmp(before_fault, 1) == 0)
            fault(number);
        describe("after the jump", number);
    }
    fault(number);
}

static int other_number;

static void block_on_return(int number, siginfo_t *info, void *context)
{
    sigset_t *mask = &((ucontext_t *)context)->uc_sigmask;
    (void)number, (void)info;
    raise(other_number);
    describe("in another handler", other_number);
    say("  uc_sigmask has it: %d\n", sigismember(mask, other_number));
    if (handled[other_number] > 0)
        sigaddset(mask, other_number);
}

static void mask_of_other_handler(int number)
{
    struct sigaction action = {.sa_sigaction = block_on_return, .sa_flags = SA_SIGINFO, .sa_mask = only(number)};
    other_number = number;
    handle(number, count_signal, 0, 0);
    must_be(sigaction(SIGUSR1, &action, NULL) == 0);
    describe("its action", SIGUSR1);
    for (int round = 0; round < 3; round++) {
        raise(SIGUSR1);
        say("  returned: handled %d\n", handled[number]);
        describe("afterwards", number);
    }
}

static void *describe_thread(void *number)
{
    describe("in a thread", (int)(intptr_t)number);
    return NULL;
}

static void *wait_in_thread(void *number)
{
    sigset_t set = only((int)(intptr_t)number);
    siginfo_t info;
    must_be(sigwaitinfo(&set, &info) > 0);
    say("  a thread took %d, code %d\n", info.si_signo, info.si_code);
    return NULL;
}

static void threads(int number)
{
    void *argument = (void *)(intptr_t)number;
    sigset_t set = only(number);
    pthread_attr_t attributes;
    pthread_t thread;
    // The runtime blocks signals around pthread_create only if the program has a handler.
    handle(SIGUSR1, count_signal, 0, 0);
    must(pthread_attr_init(&attributes) || pthread_attr_setsigmask_np(&attributes, &set));
    must(pthread_create(&thread, &attributes, describe_thread, argument) || pthread_join(thread, NULL));
    describe("in the creator", number);
    change_mask(SIG_BLOCK, number);
    must(pthread_create(&thread, NULL, describe_thread, argument) || pthread_join(thread, NULL));
    for (long delay = 0; delay <= 2000000; delay += 2000000) {
        must(pthread_create(&thread, NULL, wait_in_thread, argument));
        pause_for(delay);
        must(kill(getpid(), number) || pthread_join(thread, NULL));
    }
    must(pthread_create(&thread, NULL, wait_in_thread, argument));
    must(pthread_kill(thread, number) || pthread_join(thread, NULL));
    describe("in the creator", number);
}

static void describe_child(int number)
{
    describe("in a child", number);
}

static void spawn(void)
{
    pid_t child;
    must(posix_spawn(&child, program, NULL, NULL, (char *[]){program, number_text, "describe", NULL}, environ));
    must_be(waitpid(child, NULL, 0) == child);
}

static void processes(int number)
{
    handle(number, count_signal, 0, 0);
    spawn();
    raise(number);
    describe("after a spawn", number);
    handle(number, SIG_IGN, 0, 0);
    spawn();
    handle(number, count_signal, 0, 0);
    change_mask(SIG_BLOCK, number);
    raise(number);
    in_child("  fork", describe_child, number);
    spawn();
    must_be(execl("/no/such/program", "none", NULL) == -1);
    describe("after a failed exec", number);
    execl(program, program, number_text, "describe", NULL);
}

int main(int argc, char **argv)
{
    must_be(argc > 1);
    int number = atoi(number_text = argv[1]);
    program = argv[0];
    if (argc > 2 && is(argv[2], "describe")) {
        describe("after exec", number);
        return 0;
    }
    if (argc > 2)
        must_be(mmap(NULL, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) != MAP_FAILED);
#define CASE(body) in_child(#body, body, number)
    CASE(fault);
    CASE(send_while_blocked);
    CASE(wait_for_pending);
    CASE(default_when_unblocked);
    CASE(ignore_pending);
    CASE(interrupts_nothing);
    CASE(fault_while_blocked);
    CASE(fault_while_ignored);
    CASE(fault_in_handler);
    CASE(flags_of_action);
    CASE(mask_of_other_handler);
    CASE(threads);
    CASE(processes);
    return 0;
}
