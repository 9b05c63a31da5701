// Situations for `relive log`. The argument chooses one.
#include <dlfcn.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

struct node {
    long padding[2];
    int value;
} *current;
volatile int alarms;
volatile long sink;

void visit(int number)
{
    sink = number; // visited
}

static void on_alarm(int number)
{
    alarms += number == SIGALRM;
}

// A signal is delivered at the head of a loop, where the line's breakpoint is.
static void signals(void)
{
    long count = 0;
    signal(SIGALRM, on_alarm);
    setitimer(ITIMER_REAL, &(struct itimerval){{0, 200}, {0, 200}}, NULL);
    do {
        count++; // counted
        __asm__ volatile(".rept 200; mfence; .endr");
    } while (alarms < 10);
    printf("%ld\n", count);
}

static void heap(void)
{
    int ends[2];
    current = malloc(sizeof *current);
    current->value = 1; // belongs to an earlier block at the same address
    free(current);
    current = malloc(sizeof *current);
    current->value = 2;
    current->value = 2;
    if (pipe(ends) != 0 || write(ends[1], &(int){3}, 4) != 4)
        abort();
    sink = read(ends[0], &current->value, 4); // received
    free(current);
}

static void locals(int start)
{
    int own = start;
    own *= 2;
    visit(own); // has own
    int later = own;
    visit(later);
}

static void output(void)
{
    for (int number = 0; number < 1000; number++)
        printf("line %d of \033[2J\n", number); // printed
    fputs("a warn", stderr);
    fputs("ing in pieces\n", stderr); // warned
}

static void plugin(void)
{
    for (int round = 1; round <= 2; round++) {
        void *library = dlopen("./plugin.so", RTLD_NOW);
        ((int (*)(int))dlsym(library, "doubled"))(round);
        dlclose(library);
    }
}

static void *locks(void *unused)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock); // locked
    pthread_mutex_unlock(&lock);
    return unused;
}

int main(int argc, char **argv)
{
    const char *name = argv[argc - 1];
    pthread_t other;
    if (!strcmp(name, "signals"))
        signals();
    if (!strcmp(name, "heap"))
        heap();
    for (int start = 3; start < 5 && !strcmp(name, "locals"); start++)
        locals(start);
    if (!strcmp(name, "output"))
        output();
    if (!strcmp(name, "plugin"))
        plugin();
    // With a further argument the process has had a thread, which the serial level needs.
    int has_thread = argc > 2 || !strcmp(name, "locks");
    if (has_thread && pthread_create(&other, NULL, locks, NULL) == 0 && pthread_join(other, NULL) == 0)
        locks(NULL);
    if (!strcmp(name, "child"))
        visit(fork() == 0 ? 7 : wait(NULL) > 0);
    for (int number = 0; number < 40 && !strcmp(name, "slow"); number++, usleep(100000))
        visit(number);
    for (int number = 0, count = atoi(name); number < count; number++)
        visit(number);
    return 0;
}
