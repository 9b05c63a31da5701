//! Races that are easy to deny, and the report on an OpenMP variable.

use super::races;
use relive_testing::sandbox::Sandbox;
use serde_json::{Value, json};

/// Each case has a race. In `log` and `late` a thread awaits a state that orders nothing.
const DENIED: &str = r#"#include <fcntl.h>
#include <math.h>
#include <pthread.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
static const char *chosen;
static int counter, log_file;
static double whole;
static int is(const char *name) { return !strcmp(chosen, name); }
static void *act(void *is_worker) {
    time_t now = is_worker ? 100000000 : 0;
    struct stat threads;
    if (is("log")) {
        while (!is_worker && !stat("/proc/self/task", &threads) && threads.st_nlink > 3) usleep(1000);
        counter++;
        if (is_worker && write(log_file, "done\n", 5) != 5) _exit(1);
    }
    if (is("localtime") && localtime(&now)->tm_year < 0) _exit(1);
    if (is("modf")) modf(now + 0.5, &whole);
    if (is("late")) counter++;
    return 0;
}
int main(int count, char **words) {
    pthread_t worker;
    pid_t first = getpid();
    chosen = words[count - 1];
    log_file = open("app.log", O_CREAT | O_WRONLY, 0600);
    if (is("processes")) {
        int *shared = mmap(0, 4, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
        pid_t child = fork();
        ++*shared;
        return child && wait(0) < 0;
    }
    if (is("late") && fork()) return 0;
    while (is("late") && getppid() == first) usleep(1000);
    pthread_create(&worker, 0, act, &worker);
    act(0);
    return pthread_join(worker, 0) + (counter > 2);
}
"#;

#[test(full)]
fn no_racy_run_is_called_clean() {
    let sandbox = Sandbox::new();
    sandbox.build_with("denied", DENIED, &["-fno-builtin", "-lm"]);
    for level in ["serial", "preloaded", "sync"] {
        let analyse = |case| sandbox.relive(["races", "-q", "--live", "--level", level, "--", "./denied", case]);
        for (case, data) in [("log", "counter"), ("localtime", "localtime"), ("modf", "whole"), ("late", "counter")] {
            let found = analyse(case);
            assert!(found.status == Some(66) && found.stdout.contains(data), "{case} at {level}: {found:?}");
        }
        let found = analyse("processes");
        assert!(found.status == Some(125) && found.stdout.contains("races between processes"), "{level}: {found:?}");
    }
}

const SCALAR: &str = "static int pick[64], total[64];
int main(int count, char **words) {
    int column = 0;
    pick[0] = count;
#pragma omp parallel for num_threads(2)
    for (int row = 0; row < 64; row++) {
        column = pick[row];
        total[row] = count * pick[column];
    }
    return total[1] + column < 0;
}
";

const ARRAY: &str = "static double x[1008], area[1000];
__attribute__((noipa)) static void gather(double *c, int k) {
    c[0] = x[k];
    c[1] = x[k + 7];
}
__attribute__((noipa)) static double measure(const double *c) {
    return c[0] * c[1];
}
int main(void) {
    double corner[2];
    for (int i = 0; i < 1008; i++) x[i] = i;
#pragma omp parallel for num_threads(2)
    for (int k = 0; k < 1000; k++) gather(corner, k), area[k] = measure(corner);
    return area[999] < 0;
}
";

#[test(full)]
fn a_missing_private_clause_is_one_finding_with_a_name() {
    let sandbox = Sandbox::new();
    for (source, variable) in [(SCALAR, "column"), (ARRAY, "corner")] {
        for optimisation in ["-O0", "-O2"] {
            sandbox.build_with("loop", source, &["-fopenmp", optimisation]);
            let found = sandbox.relive(["races", "-q", "--json", "--live", "--", "./loop"]);
            let report: Value = serde_json::from_str(races(&found)).unwrap();
            let [race] = &report["races"].as_array().unwrap()[..] else { panic!("{report}") };
            assert!(race["hint"].as_str().unwrap().contains(&format!("private({variable})")), "{race}");
            if variable == "corner" {
                assert_ne!(race["other_lines"], json!([]), "{race}");
            }
        }
    }
}
