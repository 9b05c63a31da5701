// A race-free program that a seed generates: threads mix calls of libc, and the process ends while some still do.
//
//   mix SEED [END [CALL...]]
//
// `result=...;` depends only on the arguments. The rest of the output shows the order of the threads.
#define _GNU_SOURCE
#include "calls.h"

enum { WORKERS_MAX = 4, STEPS_MAX = 24, CALLS = sizeof calls / sizeof *calls };

static const char *const ends[] = {"return", "exit",        "thread_exit", "_exit", "quick_exit",
                                   "exec",   "thread_exec", "abort",       "last",  "kill"};
enum { ENDS = sizeof ends / sizeof *ends };

static uint64_t seed;
static const char *end, *own_path;
static int chosen[CALLS], chosen_count;

static uint64_t draw(uint64_t *state)
{
    return (*state = fold(*state, 1)) >> 8;
}

static const struct call *draw_call(uint64_t *state)
{
    return &calls[chosen[draw(state) % chosen_count]];
}

static void *work(void *number)
{
    uint64_t state = fold(seed, (uintptr_t)number), sum = 0;
    for (int steps = 1 + draw(&state) % STEPS_MAX; steps > 0; steps--) {
        sum = fold(sum, draw_call(&state)->run(draw(&state)));
        if (draw(&state) % 4 == 0)
            jitter();
    }
    return (void *)sum;
}

// Goes on until the process ends. The limit keeps the trace small if that takes long.
static void *linger(void *number)
{
    uint64_t state = fold(seed, (uintptr_t)number);
    for (int steps = 0; steps < 300; steps++) {
        const struct call *call = draw_call(&state);
        (call->may_linger ? call->run : locks)(draw(&state));
    }
    return NULL;
}

static void *finish(void *unused)
{
    if (is(end, "exit") || is(end, "thread_exit"))
        exit(3);
    if (is(end, "_exit"))
        _exit(4);
    if (is(end, "quick_exit"))
        quick_exit(5);
    if (is(end, "abort"))
        abort();
    if (is(end, "kill"))
        kill(getpid(), SIGKILL);
    execl(own_path, own_path, "again", (char *)NULL);
    must_be(!"execl");
    return unused;
}

// Most programs have few kinds of call, so that those meet often.
static void choose_calls(uint64_t *state, int count, char **names)
{
    for (int call = 0; call < CALLS; call++)
        for (int name = 0; name < count; name++)
            if (is(calls[call].name, names[name]))
                chosen[chosen_count++] = call;
    must_be(chosen_count == count);
    for (int more = count ? 0 : 2 + draw(state) % 6; more > 0; more--)
        chosen[chosen_count++] = draw(state) % CALLS;
}

static bool is_chosen(uint64_t (*run)(uint64_t))
{
    for (int at = 0; at < chosen_count; at++)
        if (calls[chosen[at]].run == run)
            return true;
    return false;
}

static void avoid_hangs_of_glibc(void)
{
    // Its thread for timers never ends.
    if (is(end, "last") && is_chosen(ticks))
        end = "exit";
    // `setgid` may wait for ever for a thread that is cancelled at the same time.
    for (int at = 0; at < chosen_count; at++)
        if (calls[chosen[at]].run == changes_group && (is_chosen(cancels) || is_chosen(resolves)))
            chosen[at] = 0;
}

int main(int argc, char **argv)
{
    pthread_t workers[WORKERS_MAX], other;
    own_path = argv[0];
    prepare_calls();
    if (is(word(argc, argv, 1, ""), "again"))
        return printf("again %d\n", (int)joins(7)) < 0;
    uint64_t state = seed = number(argc, argv, 1, 0), result = 0;
    end = word(argc, argv, 2, ends[draw(&state) % ENDS]);
    choose_calls(&state, argc > 3 ? argc - 3 : 0, argv + 3);
    avoid_hangs_of_glibc();
    int count = 2 + draw(&state) % (WORKERS_MAX - 1);
    for (intptr_t at = 0; at < count; at++)
        must(pthread_create(&workers[at], NULL, work, (void *)at));
    for (int at = 0; at < count; at++) {
        void *sum;
        must(pthread_join(workers[at], &sum));
        result = fold(result, (uintptr_t)sum);
    }
    show("order", &order);
    printf("result=%016llx;\n", (unsigned long long)result);
    fflush(stdout);
    for (intptr_t at = 1 + draw(&state) % 2; at > 0; at--)
        must(pthread_create(&other, NULL, linger, (void *)-at));
    for (int rounds = draw(&state) % 40; rounds > 0; rounds--)
        jitter();
    if (is(end, "return"))
        return 2;
    if (is(end, "last"))
        pthread_exit(NULL);
    if (strncmp(end, "thread_", 7) != 0)
        finish(NULL);
    must(pthread_create(&other, NULL, finish, NULL));
    return pthread_join(other, NULL);
}
