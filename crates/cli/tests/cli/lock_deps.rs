//! Tests the dependency records of locks that follow another thread's unlock. Only dependencies that earlier ones do
//! not imply may be stored, and their number is bounded.

use relive_testing::sandbox::Sandbox;

/// A thread locks each of N mutexes and exits. The main thread, whose clock the join has advanced, locks them in the
/// same or in reverse order, and then locks a private mutex for a while.
const ONE_AFTER_THE_OTHER: &str = r#"
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
static struct { pthread_mutex_t mutex; int count; } all[30000], own;
static int count;
static void *take_all(void *backwards) {
    for (int n = 0; n < count; n++) {
        int at = backwards ? count - 1 - n : n;
        pthread_mutex_lock(&all[at].mutex);
        all[at].count++;
        pthread_mutex_unlock(&all[at].mutex);
    }
    return NULL;
}
static void take_own(void) {
    for (int n = 0; n < 500; n++) {
        pthread_mutex_lock(&own.mutex);
        pthread_mutex_unlock(&own.mutex);
    }
}
int main(int argc, char **argv) {
    pthread_t thread;
    count = atoi(argv[1]);
    pthread_create(&thread, NULL, take_all, NULL);
    pthread_join(thread, NULL);
    take_own();
    take_all(strcmp(argv[2], "backwards") == 0 ? argv : NULL);
    take_own();
    return argc != 3;
}
"#;

/// Records the program and counts its `behind`, `untold` and `own` records. The recording must replay, and its race
/// analysis must need no second attempt.
fn dependency_record_counts(count: &str, way: &str) -> [usize; 3] {
    let sandbox = Sandbox::new();
    sandbox.build("program", ONE_AFTER_THE_OTHER);
    assert_eq!(sandbox.relive(["record", "--level=sync", "-q", "--", "./program", count, way]).status, Some(0));
    let found = sandbox.relive(["races", "--verbose"]);
    assert!(found.status == Some(0) && !found.stderr.contains("again"), "{found:?}");
    let dump = sandbox.relive(["dump"]).stdout;
    assert_eq!(sandbox.relive(["replay"]).status, Some(0));
    ["behind", "untold", "own"].map(|kind| dump.lines().filter(|line| line.split(' ').nth(3) == Some(kind)).count())
}

#[test(full)]
fn only_non_transitive_lock_dependencies_are_stored() {
    assert_eq!(dependency_record_counts("1000", "forwards"), [1000, 0, 0]);
    assert_eq!(dependency_record_counts("1000", "backwards"), [1, 0, 0]);
}

#[test(full)]
fn old_dependencies_are_omitted_while_there_are_too_many() {
    let [dependencies, partial_marks, complete_marks] = dependency_record_counts("30000", "forwards");
    assert!((4096..6000).contains(&dependencies), "{dependencies}");
    assert_eq!((partial_marks, complete_marks), (1, 1));
}
