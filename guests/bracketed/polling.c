/* Polling entries on objects on the stack. The pollers never pause, so the program ends only if nobody starves. */
#include "workers.h"

enum { BOXES = 2, ROUNDS = 20 };

static relive_object *objects[BOXES];
static int mail[BOXES];
static char found[WORKERS][ROUNDS + 1];

static int has_mail(size_t index, void *round) { return __atomic_load_n(&mail[index], __ATOMIC_ACQUIRE) > *(int *)round; }

/* The sender reads too: polling writers must not keep it out. */
static void send_mail(void) {
    for (int round = 0; round < ROUNDS; round++) {
        size_t box = relive_choose(BOXES);
        jitter();
        relive_read_enter(objects[box]);
        assert(!has_mail(box, &round));
        relive_read_exit(objects[box]);
        relive_write_enter(objects[box]);
        __atomic_store_n(&mail[box], round + 1, __ATOMIC_RELEASE);
        relive_write_exit(objects[box]);
    }
}

static int polls_for_writing;

static void *worker(void *argument) {
    size_t number = (size_t)argument;
    if (number == 0) send_mail();
    for (int round = 0; number > 0 && round < ROUNDS; round++) {
        size_t box = (polls_for_writing ? relive_poll_write_enter : relive_poll_read_enter)(objects, BOXES, has_mail, &round);
        found[number][round] = (char)((box ? 'A' : 'a') + __atomic_load_n(&mail[box], __ATOMIC_ACQUIRE));
        (polls_for_writing ? relive_write_exit : relive_read_exit)(objects[box]);
    }
    return NULL;
}

int main(int count, char **arguments) {
    relive_object on_stack[BOXES];
    for (int box = 0; box < BOXES; box++) relive_object_init(objects[box] = &on_stack[box]);
    polls_for_writing = count > 1 && strcmp(arguments[1], "write") == 0;
    run_workers(worker);
    printf("%s\n%s\n%s\n", found[1], found[2], found[3]);
    return 0;
}
