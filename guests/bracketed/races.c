/* Plain data that only the brackets protect. The argument selects a mistake. */
#include "workers.h"

static relive_object object, other_object;
static volatile long guarded, written_by_readers, written_outside, written_under_two_objects;
static const char *mistake = "";

static int makes(const char *name) { return strcmp(mistake, name) == 0; }

static void *worker(void *number) {
    /* These come first: a later write bracket could order them by chance. */
    if (makes("outside")) written_outside = 1;
    if (makes("reader")) {
        relive_read_enter(&object);
        written_by_readers = 1;
        relive_read_exit(&object);
        return NULL;
    }
    if (makes("two_objects")) {
        relive_object *mine = (size_t)number % 2 ? &object : &other_object;
        relive_write_enter(mine);
        written_under_two_objects = 1;
        relive_write_exit(mine);
        return NULL;
    }
    for (int round = 0; round < 20; round++) {
        jitter();
        relive_write_enter(&object);
        guarded = guarded + 1;
        if (makes("reenter")) relive_read_enter(&object);
        relive_write_exit(&object);
        relive_read_enter(&object);
        assert(guarded > round);
        relive_read_exit(&object);
    }
    return NULL;
}

int main(int count, char **arguments) {
    if (count > 1) mistake = arguments[1];
    run_workers(worker);
    return 0;
}
