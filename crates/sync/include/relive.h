/* relive.h: declare the shared objects of a C or C++ program to relive.
 *
 * Bracket each access to shared data with an entry and an exit call on a relive_object. Under `relive record` the calls
 * enforce concurrent reads and exclusive writes and record their order; under `relive replay` they repeat that order.
 * Without relive they do nothing, so the program still needs its own locks or atomics inside the brackets.
 *
 *     static relive_object counter_object;
 *
 *     relive_write_enter(&counter_object);
 *     ticket = atomic_fetch_add(&counter, 1);
 *     relive_write_exit(&counter_object);
 *
 * The header needs C99 or C++11, GCC or Clang, and no library (before glibc 2.34: -ldl).
 * The manual page is docs/shared-objects.md in relive's repository.
 *
 * SPDX-License-Identifier: MIT OR Apache-2.0
 */
#ifndef RELIVE_H
#define RELIVE_H

#include <dlfcn.h>
#include <sched.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/random.h>

/* The state of one shared object. It must start as zeros. It may lie in memory that processes share. */
typedef struct relive_object {
    uint64_t opaque[8];
} relive_object;

/* Tells a polling entry whether the object with this index is ready. It must have no side effects. */
typedef int (*relive_ready_fn)(size_t index, void *context);

/* ---- The interface of the runtime; crates/interface/src/lib.rs describes it. Programs do not use it directly. */

#ifndef RELIVE_INTERFACE_VERSION
#define RELIVE_INTERFACE_VERSION 1
#endif

enum { RELIVE_READ_ = 0, RELIVE_WRITE_ = 1 };

struct relive_interface_ {
    uint32_t mode;
    void (*enter)(relive_object *, uint32_t);
    void (*exit)(relive_object *, uint32_t);
    size_t (*poll_begin)(size_t);
    void (*poll_enter)(relive_object *, uint32_t);
    void (*poll_end)(relive_object *, uint32_t, size_t);
    void (*value)(void *, size_t);
    const void *rpc;
};

static const struct relive_interface_ *relive_runtime_;

/* Runs before the program's own constructors. A lookup at first use would be a race between threads. */
__attribute__((constructor(101))) static void relive_find_runtime_(void) {
    const struct relive_interface_ *(*lookup)(uint32_t);
    void *symbol = dlsym(NULL, "relive_interface");
    if (!symbol) {
        dlerror();
        return;
    }
    memcpy(&lookup, &symbol, sizeof lookup);
    relive_runtime_ = lookup(RELIVE_INTERFACE_VERSION);
}

static inline size_t relive_poll_(relive_object *const *objects, size_t count, uint32_t access, relive_ready_fn ready,
                                  void *context) {
    const struct relive_interface_ *runtime = relive_runtime_;
    size_t first = runtime ? runtime->poll_begin(count) : 0;
    for (;; sched_yield()) {
        for (size_t index = first; index < count; index++) {
            if (runtime) runtime->poll_enter(objects[index], access);
            int is_ready = ready(index, context);
            if (runtime) runtime->poll_end(objects[index], access, is_ready ? index : SIZE_MAX);
            if (is_ready) return index;
        }
    }
}

/* ---- Entry and exit. A thread leaves each object that it has entered, and does not enter it again before. */

/* Zeroes an object that is neither static nor in fresh memory. */
static inline void relive_object_init(relive_object *object) { memset(object, 0, sizeof *object); }

/* Begins an access that changes nothing. Other readers may be inside at the same time. */
static inline void relive_read_enter(relive_object *object) {
    if (relive_runtime_) relive_runtime_->enter(object, RELIVE_READ_);
}

static inline void relive_read_exit(relive_object *object) {
    if (relive_runtime_) relive_runtime_->exit(object, RELIVE_READ_);
}

/* Begins an exclusive access. An object that is only written follows the mutual-exclusion protocol. */
static inline void relive_write_enter(relive_object *object) {
    if (relive_runtime_) relive_runtime_->enter(object, RELIVE_WRITE_);
}

static inline void relive_write_exit(relive_object *object) {
    if (relive_runtime_) relive_runtime_->exit(object, RELIVE_WRITE_);
}

/* ---- Polling. At the library level only the successful test is recorded, and a replay makes only that one. */

/* Tests `count` objects (at least one) in turn until one is ready. Returns its index with the object entered for
 * reading; call relive_read_exit on it. */
static inline size_t relive_poll_read_enter(relive_object *const *objects, size_t count, relive_ready_fn ready,
                                            void *context) {
    return relive_poll_(objects, count, RELIVE_READ_, ready, context);
}

/* The same for writing; call relive_write_exit. `ready` may change the object when it returns true, as a try-lock does. */
static inline size_t relive_poll_write_enter(relive_object *const *objects, size_t count, relive_ready_fn ready,
                                             void *context) {
    return relive_poll_(objects, count, RELIVE_WRITE_, ready, context);
}

/* ---- Non-deterministic values. */

/* Records `size` bytes that the program has just obtained. A replay overwrites them with the recorded ones. */
static inline void relive_observe(void *value, size_t size) {
    if (relive_runtime_) relive_runtime_->value(value, size);
}

/* Picks one of `count` alternatives (at least one) at random, and in a replay the recorded one. */
static inline size_t relive_choose(size_t count) {
    size_t choice = 0;
    /* If the kernel has no random bytes, the first alternative is as valid as any. */
    choice = getrandom(&choice, sizeof choice, 0) < 0 ? 0 : choice % count;
    relive_observe(&choice, sizeof choice);
    return choice;
}

#endif
