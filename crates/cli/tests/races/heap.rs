//! Tests that a race report identifies an unnamed heap object by the address or the type that the program uses for it.
//!
//! The address varies with the recording, so these reports cannot be compared as a whole.

use relive_testing::sandbox::Sandbox;

const ON_THE_HEAP: &str = r#"
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

int shared;

static void *locking(void *mutex) {
    pthread_mutex_lock(mutex);
    shared = 1;
    pthread_mutex_unlock(mutex);
    return 0;
}

int main(void) {
    pthread_t thread;
    void *mutex = calloc(1, sizeof(pthread_mutex_t));
    printf("%p", mutex);
    pthread_create(&thread, 0, locking, mutex);
    shared = 2;
    return pthread_join(thread, 0);
}
"#;

#[test(full)]
fn a_mutex_on_the_heap_is_reported_by_its_own_address() {
    let sandbox = Sandbox::new();
    sandbox.build("heap", ON_THE_HEAP);
    let address = sandbox.relive(["record", "-q", "--level=sync", "--", "./heap"]).stdout;
    let found = sandbox.relive(["races", "-q"]);
    assert!(found.stdout.contains(&format!("holds {address},")), "{address}: {found:?}");
}

/// The instruction after the call of `free` accesses another type.
const FREED: &str = "
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

struct job { long id, cost; };
struct tally { long done, left; } tally;

static void *work(void *argument) {
    struct job *job = argument;
    usleep(20000);
    return (void *)job->cost;
}

__attribute__((noipa)) void finish(struct job *job, struct tally *tally) {
    free(job);
    tally->done = 1;
}

int main(void) {
    pthread_t thread;
    struct job *job = calloc(1, sizeof *job);
    pthread_create(&thread, 0, work, job);
    finish(job, &tally);
    return pthread_join(thread, 0);
}
";

#[test(full)]
fn a_freed_block_is_not_typed_by_the_instruction_after_free() {
    let sandbox = Sandbox::new();
    sandbox.build("freed", FREED);
    let found = sandbox.relive(["races", "-q", "--live", "--", "./freed"]);
    assert!(found.stdout.contains("job.cost: 8 bytes"), "{found:?}");
}
