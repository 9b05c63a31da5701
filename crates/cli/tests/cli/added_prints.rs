//! Tests `relive replay --allow-rebuilt` with print statements that were added after the recording, and with the inputs
//! deleted.
//!
//! Each test builds its program twice. `added_prints/program.cc` has `ADDED` between all its operations, so an added
//! print occurs next to every kind of record.

use relive_testing::sandbox::Sandbox;
use std::fs;

/// The text that each added print writes.
const ADDED_TEXT: &str = "<added>\n";

/// Records the program without the statement `added` and replays it with that statement. The replay must have the
/// recorded output, plus as many added prints as the program counted.
fn check(added: &str, flags: &str) {
    let sandbox = Sandbox::new();
    fs::write(sandbox.path("program.cc"), include_str!("added_prints/program.cc")).unwrap();
    let build = |added: &str| {
        fs::write(sandbox.path("added.h"), format!("#define PRINT {added}\n#define SAID {ADDED_TEXT:?}\n")).unwrap();
        let built = sandbox.shell(&format!("g++ {flags} -pthread -o program program.cc"));
        assert_eq!(built.status, Some(0), "{}", built.stderr);
    };
    build("");
    fs::write(sandbox.path("input"), "first\nsecond\n").unwrap();
    let recordings = [("alone", "0"), ("threads", "3")].map(|(trace, threads)| {
        (trace, sandbox.relive(["record", "--level=sync", "-q", "-o", trace, "./program", threads]))
    });
    fs::remove_file(sandbox.path("input")).unwrap();
    fs::remove_file(sandbox.path("log")).unwrap();
    build(added);
    for (trace, recorded) in recordings {
        let print_count: usize = recorded.stdout.lines().last().unwrap().parse().unwrap();
        // The second replay uses the order that the first one derived.
        for _ in 0..2 {
            let replayed = sandbox.relive(["replay", "--allow-rebuilt", trace]);
            let errors = replayed.stderr + "\n";
            assert_eq!(sorted(&errors), sorted(&recorded.stderr), "{trace}");
            assert_eq!(replayed.stdout.replace(ADDED_TEXT, ""), recorded.stdout, "{trace}");
            assert_eq!(
                replayed.stdout.matches(ADDED_TEXT).count() + errors.matches(ADDED_TEXT).count(),
                print_count,
                "{trace}"
            );
            assert_eq!(replayed.status, Some(7));
        }
    }
    assert!(!sandbox.path("log").exists(), "a replay writes no file");
}

/// The recorded lines of `text`, sorted. Threads print without a lock, so a line that trades places with an added one
/// may come later.
fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().filter(|&line| line != ADDED_TEXT.trim_end()).collect();
    lines.sort_unstable();
    lines
}

#[test(full)]
fn fprintf_to_standard_error() {
    check(r#"fprintf(stderr, "%.20s", SAID)"#, "-O2 -D_FORTIFY_SOURCE=2");
}

#[test(full)]
fn printf_into_the_buffer_of_standard_output() {
    check(r#"printf("%.20s", SAID)"#, "-O1");
}

#[test(full)]
fn a_print_that_flushes() {
    check("fputs(SAID, stdout); fflush(stdout)", "-O0 -no-pie");
}

#[test(full)]
fn print_to_a_cpp_stream() {
    check("std::cerr << SAID", "-O1");
}

#[test(full)]
fn direct_write_as_in_rust() {
    check("if (write(2, SAID, sizeof SAID - 1) != sizeof SAID - 1) abort()", "-O1");
}

#[test]
fn another_change_is_a_divergence() {
    let sandbox = Sandbox::new();
    sandbox.build("program", "int main(void) { return 0; }");
    sandbox.relive(["record", "--level=sync", "-q", "./program"]);
    sandbox.build("program", "#include <stdio.h>\nint main(void) { return !fopen(\"made\", \"w\"); }");
    let replayed = sandbox.relive(["replay", "--allow-rebuilt"]);
    assert_eq!(replayed.status, Some(125), "{}", replayed.stderr);
    assert!(!sandbox.path("made").exists());
}
