//! Programs whose libraries are linked statically, or loaded late.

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

/// Detached threads use a variable of a loaded library. There are more of them than libc keeps stacks for.
const DETACHING: &str = r#"#include <dlfcn.h>
#include <pthread.h>
#include <sys/stat.h>
#include <unistd.h>
static pthread_barrier_t all;
static void (*touch)(void);
static void *use(void *unused) { touch(); pthread_barrier_wait(&all); return unused; }
int main(void) {
    struct stat threads;
    touch = dlsym(dlopen("./library", RTLD_NOW), "touch");
    pthread_barrier_init(&all, 0, 12);
    for (int round = 0; round < 3; round++) {
        for (pthread_t thread, count = 0; count < 12; count++) pthread_create(&thread, 0, use, 0), pthread_detach(thread);
        while (!stat("/proc/self/task", &threads) && threads.st_nlink > 3) usleep(1000);
    }
}
"#;

#[test(full)]
fn the_storage_of_ended_threads_may_be_freed_by_others() {
    let sandbox = Sandbox::new();
    sandbox.build_with("library", "__thread int own[300]; void touch(void) { own[7]++; }", &["-shared", "-fPIC"]);
    sandbox.build("detaching", DETACHING);
    for level in ["serial", "syscall"] {
        let found = sandbox.relive(["races", "-q", "--live", "--level", level, "--", "./detaching"]);
        assert_eq!(found.status, Some(0), "{level}: {found:?}");
    }
}
