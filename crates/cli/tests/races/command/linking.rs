//! Programs that have their libraries linked in.

use super::races;
use relive_testing::sandbox::Sandbox;

const PRINTING: &str = r#"#include <iostream>
#include <thread>
static void print() { std::cout << "value " << 1 << ' ' << 2.5 << std::endl; }
int main() {
    std::thread other(print);
    print();
    other.join();
}
"#;

#[test(full)]
fn threads_may_share_cout_of_a_static_library() {
    let sandbox = Sandbox::new();
    std::fs::write(sandbox.path("print.cpp"), PRINTING).unwrap();
    for linking in ["-static", "-static-libstdc++"] {
        let found = sandbox
            .shell(&format!("g++ -g -O1 -pthread {linking} print.cpp && \"$RELIVE\" races -q --live -- ./a.out"));
        assert_eq!(found.status, Some(0), "{linking}: {found:?}");
    }
}

const FREEING: &str = "#include <pthread.h>
#include <stdlib.h>
static void *release(void *block) { free(block); return 0; }
int main(void) {
    pthread_t other;
    volatile char *block = malloc(100);
    pthread_create(&other, 0, release, (void *)block);
    block[50] = 1;
    return pthread_join(other, 0);
}
";

#[test(full)]
fn a_static_program_is_reported_by_its_own_lines() {
    let sandbox = Sandbox::new();
    sandbox.build_with("freeing", FREEING, &["-static", "-w"]);
    let found = sandbox.relive(["races", "-q", "--live", "--", "./freeing"]);
    let report = races(&found).replace("\n    ", " ").replace("\n  ", " ");
    for words in ["release() freeing.c:3 frees", "thread created by thread 0 at main() freeing.c:7"] {
        assert!(report.contains(words), "{words}: {report}");
    }
    std::fs::write(sandbox.path("known"), "race_top:^release$").unwrap();
    assert_eq!(sandbox.relive(["races", "-q", "--suppressions", "known"]).status, Some(0));
}
