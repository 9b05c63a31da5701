/* Programs for the library level in C. The first argument names the case.
 *
 * Some cases read a number from the file "variant", which a test changes to make the replay go another way. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <relive.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <threads.h>
#include <time.h>
#include <unistd.h>

enum { WORKERS = 4 };

struct board {
    relive_object object;
    unsigned long turns, hash;
};

static struct board private_board, *board = &private_board;
static long rounds = 200;

static long variant(void) {
    long value = 0;
    FILE *file = fopen("variant", "r");
    if (file && fscanf(file, "%ld", &value) != 1) value = 0;
    if (file) fclose(file);
    return value;
}

/* Mixes `who` into the hash, which therefore depends on the order of all turns. */
static unsigned long turn(unsigned long who) {
    relive_write_enter(&board->object);
    board->hash = board->hash * 31 + who;
    unsigned long turns = ++board->turns;
    relive_write_exit(&board->object);
    return turns;
}

static void *work(void *argument) {
    unsigned long seen = (unsigned long)argument;
    for (long round = 0; round < rounds; round++) {
        relive_read_enter(&board->object);
        seen += board->turns;
        relive_read_exit(&board->object);
        turn(seen);
        if (round % 16 == 0) usleep(20);
    }
    return NULL;
}

static int work_c11(void *argument) { return work(argument) != NULL; }

static void *work_with_child(void *argument) {
    thrd_t child;
    thrd_create(&child, work_c11, argument);
    work(argument);
    thrd_join(child, NULL);
    pthread_exit(NULL);
}

static void run_threads(void *(*body)(void *)) {
    pthread_t threads[WORKERS];
    for (long index = 0; index < WORKERS; index++) pthread_create(&threads[index], NULL, body, (void *)index);
    for (int index = 0; index < WORKERS; index++) pthread_join(threads[index], NULL);
}

static void print_board(void) {
    relive_read_enter(&board->object);
    printf("%lu turns, hash %lx\n", board->turns, board->hash);
    relive_read_exit(&board->object);
    fflush(stdout);
}

/* All readers must be inside at once, or none leaves the barrier. */
static pthread_barrier_t inside;
static void *read_together(void *argument) {
    relive_read_enter(&board->object);
    pthread_barrier_wait(&inside);
    relive_read_exit(&board->object);
    turn((unsigned long)argument);
    return NULL;
}

static struct board boxes[WORKERS];
static void *post(void *argument) {
    struct board *box = &boxes[(long)argument];
    usleep(2000 * relive_choose(8));
    relive_write_enter(&box->object);
    box->turns = 1;
    relive_write_exit(&box->object);
    return NULL;
}

static int is_full(size_t index, void *context) {
    (void)context;
    return boxes[index].turns == 1;
}

static void *collect(void *argument) {
    relive_object *objects[WORKERS];
    for (int index = 0; index < WORKERS; index++) objects[index] = &boxes[index].object;
    for (int count = 0; count < WORKERS; count++) {
        size_t index = relive_poll_write_enter(objects, WORKERS, is_full, NULL);
        boxes[index].turns = 0;
        relive_write_exit(objects[index]);
        turn(index);
    }
    return argument;
}

static void poll_and_observe(void) {
    pthread_t collector;
    pthread_create(&collector, NULL, collect, NULL);
    run_threads(post);
    pthread_join(collector, NULL);
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    relive_observe(&now, sizeof now);
    printf("at %ld\n", now.tv_nsec);
}

static void fork_workers(void) {
    board = mmap(NULL, sizeof *board, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    for (long index = 0; index < WORKERS; index++) {
        if (fork() == 0) {
            work_with_child((void *)index);
        }
    }
    while (wait(NULL) > 0) {}
}

static void map_board(void) {
    int file = open("board", O_RDWR | O_CREAT, 0600);
    if (ftruncate(file, sizeof *board) != 0) abort();
    board = mmap(NULL, sizeof *board, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
}

/* The thread that takes turn 300 ends the process in the way that `ending` names. */
static const char *ending;
static void *work_until_the_end(void *argument) {
    for (;;) {
        if (turn((unsigned long)argument) != 300) {
            usleep(20);
            continue;
        }
        print_board();
        if (variant()) exit(0);
        if (!strcmp(ending, "segv")) *(volatile int *)NULL = 0;
        if (!strcmp(ending, "abort")) abort();
        if (!strcmp(ending, "exit")) exit(7);
        if (!strcmp(ending, "kill")) raise(SIGKILL);
    }
}

static int diverge(void) {
    long which = variant();
    if (which == 1) print_board();
    if (which == 2) board->turns = turn(0) - 1;
    if (which == 3) rounds--;
    if (which == 4) rounds++;
    pthread_t threads[2];
    for (long index = 0; index < (which == 5 ? 1 : 2); index++) pthread_create(&threads[index], NULL, work, NULL);
    for (long index = 0; index < (which == 5 ? 1 : 2); index++) pthread_join(threads[index], NULL);
    return which == 6;
}

int main(int count, char **words) {
    const char *name = count > 1 ? words[1] : "";
    int status = 0;
    if (!strcmp(name, "threads")) {
        if (count > 2) rounds = atol(words[2]);
        run_threads(work_with_child);
    } else if (!strcmp(name, "readers")) {
        pthread_barrier_init(&inside, NULL, WORKERS);
        run_threads(read_together);
    } else if (!strcmp(name, "poll")) {
        poll_and_observe();
    } else if (!strcmp(name, "fork")) {
        fork_workers();
    } else if (!strcmp(name, "join")) {
        map_board();
        work((void *)atol(getenv("WORKER")));
        return 0;
    } else if (!strcmp(name, "show")) {
        map_board();
    } else if (!strcmp(name, "end")) {
        ending = words[2];
        run_threads(work_until_the_end);
    } else if (!strcmp(name, "diverge")) {
        turn(1);
        status = diverge();
    } else {
        return 2;
    }
    print_board();
    return status;
}
