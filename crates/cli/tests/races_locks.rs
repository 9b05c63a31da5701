//! A lock that has no name is told by the address that the program knows it by.
//!
//! Apart from the reports that are compared whole, because the address is the recording's.

#[path = "launching/desk.rs"]
mod desk;

use desk::Desk;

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

#[test]
fn a_mutex_on_the_heap_is_told_by_its_own_address() {
    let desk = Desk::new();
    desk.build("heap", ON_THE_HEAP);
    let address = desk.relive(["record", "-q", "--", "./heap"]).stdout;
    let found = desk.relive(["races", "-q"]);
    assert!(found.stdout.contains(&format!("holds {address},")), "{address}: {found:?}");
}
