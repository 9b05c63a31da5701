//! Tests that programs with recorded inputs get the same addresses however they are started, start other programs as
//! they do natively, and can be debugged with gdb.
//!
//! These tests vary the conditions from which the kernel chooses addresses (stack limit, size of the environment), not
//! the inputs.

use crate::RELIVE;
use relive_testing::guest::guest;
use relive_testing::needs;
use relive_testing::timed::{Ended, run};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(100);

/// Conditions at process start: the stack limit in KiB, and the number of bytes added to the environment.
struct StartConditions {
    stack: &'static str,
    added: usize,
}

/// The usual conditions, larger values of both, an unlimited stack (which makes the kernel lay out memory bottom-up),
/// and a small stack.
const START_CONDITIONS: [StartConditions; 4] = [
    StartConditions { stack: "8192", added: 0 },
    StartConditions { stack: "65536", added: 50_000 },
    StartConditions { stack: "unlimited", added: 77 },
    StartConditions { stack: "512", added: 3000 },
];

/// A `relive` command, without arguments yet, that runs under `conditions`. The guest `unpersonal` makes the kernel
/// refuse to disable ASLR.
fn relive_in(conditions: &StartConditions, unpersonal: &Path) -> Command {
    let mut command = Command::new("sh");
    // If the limit cannot be raised, it stays as it is.
    command.args(["-c", "ulimit -s $0 2>/dev/null; exec \"$@\"", conditions.stack]).arg(unpersonal).arg(RELIVE);
    command.env("LONGER", "x".repeat(conditions.added));
    command
}

fn record(trace: &Path, command: &[&str]) -> Command {
    let mut record = Command::new(RELIVE);
    record.args(["record", "-o"]).arg(trace).arg("--").args(command);
    record
}

fn assert_complete(recorded: &Ended) {
    let said = recorded.stderr.lines().find(|line| line.contains("recording stopped") || line.contains("not recorded"));
    assert!(said.is_none(), "{}: {said:?}", recorded.line);
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

#[test(full)]
fn addresses_depend_on_nothing_but_the_program() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, unpersonal) = (guest(scratch.path(), "addresses"), guest(scratch.path(), "unpersonal"));
    let mut addresses: Option<Vec<String>> = None;
    for (number, conditions) in START_CONDITIONS.iter().enumerate() {
        let trace = scratch.path().join("t".repeat(1 + 40 * number));
        let mut record = relive_in(conditions, &unpersonal);
        record.args(["record", "-o"]).arg(&trace).args(["--", "env", "-i", "A=b", text(&program), "x"]);
        let recorded = run(&mut record, LIMIT).expect_code(7);
        assert_complete(&recorded);
        for other in &START_CONDITIONS {
            let replayed = run(relive_in(other, &unpersonal).arg("replay").arg(&trace).current_dir("/"), LIMIT);
            assert_eq!(replayed.text(), recorded.text(), "{}\n{}", replayed.line, replayed.stderr);
            assert_eq!(replayed.code, recorded.code, "{}\n{}", replayed.line, replayed.stderr);
        }
        let at = recorded.text().lines().filter(|line| line.starts_with("at ")).map(str::to_owned).collect();
        assert_eq!(*addresses.get_or_insert_with(|| Vec::clone(&at)), at, "{}", recorded.line);
    }
}

/// Runs the guest `starts` natively and then records it, each time in an empty directory, and compares the two. Returns
/// the trace and the recorded run.
fn start_everything(scratch: &Path, level: &str) -> (PathBuf, Ended) {
    let (program, folder, trace) = (guest(scratch, "starts"), scratch.join("folder"), scratch.join("trace"));
    let command = [text(&program), text(&folder)];
    let fresh = || {
        let _ = std::fs::remove_dir_all(&folder);
        std::fs::create_dir(&folder).expect("a folder");
    };
    fresh();
    let plain = run(Command::new(command[0]).arg(command[1]), LIMIT);
    fresh();
    let recorded = run(Command::new(RELIVE).args(["record", "--level", level, "-o"]).arg(&trace).args(command), LIMIT);
    assert_complete(&recorded);
    assert_eq!(recorded.text(), plain.text(), "{}", recorded.stderr);
    assert_eq!(recorded.code, plain.code, "{}", recorded.stderr);
    (trace, recorded)
}

#[test(full)]
fn exec_succeeds_and_fails_as_in_a_native_run() {
    let scratch = tempfile::tempdir().expect("a folder");
    let unpersonal = guest(scratch.path(), "unpersonal");
    let (trace, recorded) = start_everything(scratch.path(), "serial");
    for conditions in &START_CONDITIONS {
        let replayed = run(relive_in(conditions, &unpersonal).arg("replay").arg(&trace).current_dir("/"), LIMIT);
        assert_eq!(replayed.text(), recorded.text(), "{}\n{}", replayed.line, replayed.stderr);
        assert_eq!(replayed.code, recorded.code, "{}\n{}", replayed.line, replayed.stderr);
    }
}

#[test(full)]
fn executed_programs_get_their_recorded_addresses() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, unpersonal) = (guest(scratch.path(), "addresses"), guest(scratch.path(), "unpersonal"));
    let trace = scratch.path().join("trace");
    let script = scratch.path().join("script");
    std::fs::write(&script, format!("#!/bin/sh\n{0} one | cat\nsh -c 'exec {0} two'\n", program.display())).unwrap();
    let command =
        format!("sh {0}; for i in 1 2; do {1} $i | sort; done; date +%N", script.display(), program.display());
    let recorded = run(&mut record(&trace, &["bash", "-c", &command]), LIMIT).expect_code(0);
    assert_complete(&recorded);
    for conditions in &START_CONDITIONS {
        let mut replay = relive_in(conditions, &unpersonal);
        let replayed = run(replay.arg("replay").arg(&trace), LIMIT);
        assert_eq!(replayed.text(), recorded.text(), "{}\n{}", replayed.line, replayed.stderr);
    }
}

/// `relive races` distinguishes addresses by their low 36 bits first, and is slow for addresses that share those bits.
#[test]
fn the_heap_does_not_share_low_address_bits_with_a_non_pie_program() {
    const CODE: &str = "#include <stdint.h>\n#include <stdio.h>\n#include <stdlib.h>\n\
        static char low[1 << 20];\n\
        int main(void) {\n\
            printf(\"%zu\\n\", (size_t)low);\n\
            for (size_t bytes = 16; bytes < 200 << 20; bytes *= 2) printf(\"%zu\\n\", (size_t)malloc(bytes));\n\
        }\n";
    const WINDOW: u64 = 1 << 36;
    const LOW: u64 = 2 << 30;
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, trace) = (compiled(scratch.path(), "low", CODE, &["-no-pie"]), scratch.path().join("trace"));
    let recorded = run(&mut record(&trace, &[text(&program)]), LIMIT).expect_code(0);
    let numbers: Vec<u64> = recorded.text().split_whitespace().map(|word| word.parse().expect("a number")).collect();
    assert!(numbers.len() == 25 && numbers[0] < LOW, "{numbers:x?}");
    // Small blocks follow the program in its own window.
    assert!(numbers.iter().all(|&block| block < LOW || block % WINDOW >= LOW), "{numbers:x?}");
}

/// Compiles `code` with the extra compiler `arguments`. Returns the path of the program or library.
fn compiled(scratch: &Path, name: &str, code: &str, arguments: &[&str]) -> PathBuf {
    let (source, made) = (scratch.join(format!("{name}.c")), scratch.join(name));
    std::fs::write(&source, code).expect("a source");
    run(Command::new("cc").arg("-O1").arg("-o").args([&made, &source]).args(arguments), LIMIT).expect_code(0);
    made
}

/// GNU Common Lisp, with which maxima is built, has a single table for all pages from the start of the program to the
/// break.
#[test]
fn the_break_directly_follows_a_non_pie_program() {
    const CODE: &str = "#define _DEFAULT_SOURCE\n#include <stdio.h>\n#include <unistd.h>\n\
        extern char end[];\n\
        int main(void) {\n\
            char *start = sbrk(0), *more = sbrk(1 << 20);\n\
            more[(1 << 20) - 1] = 1;\n\
            printf(\"%ld %d %p\\n\", start - end, more == start, sbrk(0));\n\
        }\n";
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, trace) = (compiled(scratch.path(), "low", CODE, &["-no-pie"]), scratch.path().join("trace"));
    let recorded = run(&mut record(&trace, &[text(&program)]), LIMIT).expect_code(0);
    let said = recorded.text();
    let words: Vec<&str> = said.split_whitespace().collect();
    let [gap, "1", _] = words[..] else { panic!("{words:?}") };
    assert!((0..4096).contains(&gap.parse().expect("a number")), "{words:?}");
    let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT).expect_code(0);
    assert_eq!(replayed.text(), said);
}

/// A replay runs under other resource limits than the recording, and does not apply the limits that the program sets.
#[test]
fn sbrk_beyond_the_data_limit_fails_in_replay_too() {
    const CODE: &str = "#define _DEFAULT_SOURCE\n#include <stdio.h>\n#include <sys/resource.h>\n#include <unistd.h>\n\
        int main(void) {\n\
            void *start = sbrk(0);\n\
            setrlimit(RLIMIT_DATA, &(struct rlimit){ 1 << 24, 1 << 24 });\n\
            int failed = sbrk(1 << 28) == (void *)-1, stayed = sbrk(0) == start;\n\
            printf(\"%d %d %d\\n\", failed, stayed, sbrk(4096) == start);\n\
        }\n";
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, trace) = (compiled(scratch.path(), "limited", CODE, &[]), scratch.path().join("trace"));
    let recorded = run(&mut record(&trace, &[text(&program)]), LIMIT).expect_code(0);
    assert_eq!(recorded.text(), "1 1 1\n");
    let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT).expect_code(0);
    assert_eq!(replayed.text(), "1 1 1\n");
}

/// tcmalloc and TBB define the `__libc_*` allocation functions too. Their other entry points work only after the first
/// `malloc` has initialised the allocator.
#[test]
fn an_allocator_that_defines_libc_aliases_is_not_mistaken_for_libc() {
    const ALLOCATOR: &str = "#include <stddef.h>\n#include <stdlib.h>\n#include <string.h>\n\
        static char memory[16 << 20];\n\
        static size_t used;\n\
        static int is_set_up;\n\
        static void *take(size_t align, size_t bytes) {\n\
            size_t at = (used + sizeof(size_t) + align - 1) / align * align;\n\
            memcpy(memory + at - sizeof bytes, &bytes, sizeof bytes);\n\
            used = at + bytes;\n\
            return memory + at;\n\
        }\n\
        void *malloc(size_t bytes) { is_set_up = 1; return take(16, bytes); }\n\
        void free(void *block) { (void)block; }\n\
        void *calloc(size_t count, size_t bytes) { return take(16, count * bytes); }\n\
        void *memalign(size_t align, size_t bytes) { return take(align, bytes); }\n\
        void *valloc(size_t bytes) { return take(4096, bytes); }\n\
        void *realloc(void *block, size_t bytes) {\n\
            size_t held = 0;\n\
            if (block)\n\
                memcpy(&held, (char *)block - sizeof held, sizeof held);\n\
            return memcpy(malloc(bytes), block ? block : \"\", held < bytes ? held : bytes);\n\
        }\n\
        #define LIKE(name) __attribute__((alias(#name)))\n\
        void *__libc_malloc(size_t) LIKE(malloc);\n\
        void __libc_free(void *) LIKE(free);\n\
        void *__libc_calloc(size_t, size_t) LIKE(calloc);\n\
        void *__libc_realloc(void *, size_t) LIKE(realloc);\n\
        void *__libc_memalign(size_t, size_t) LIKE(memalign);\n\
        void *__libc_valloc(size_t) LIKE(valloc);\n\
        void *__libc_pvalloc(size_t) LIKE(valloc);\n\
        void *further(size_t bytes) { return is_set_up ? take(16, bytes) : NULL; }\n\
        int is_own(void *block) { return (char *)block >= memory && (char *)block < memory + sizeof memory; }\n";
    const CODE: &str = "#include <stdio.h>\n#include <stdlib.h>\n#include <string.h>\n\
        void *further(size_t);\n\
        int is_own(void *);\n\
        int main(void) {\n\
            char *first = realloc(malloc(10), 30), *copy = strdup(\"copied\");\n\
            printf(\"%d %d %d %p\\n\", is_own(first), is_own(copy), is_own(further(10)), (void *)copy);\n\
        }\n";
    let scratch = tempfile::tempdir().expect("a folder");
    let library = compiled(scratch.path(), "libbrought.so", ALLOCATOR, &["-shared", "-fPIC", "-fno-builtin"]);
    let with = [text(&library), "-Wl,-rpath", &format!("-Wl,{}", text(scratch.path()))];
    let (program, trace) = (compiled(scratch.path(), "program", CODE, &with), scratch.path().join("trace"));
    let recorded = run(&mut record(&trace, &[text(&program)]), LIMIT).expect_code(0);
    assert!(recorded.text().starts_with("1 1 1 "), "{}", recorded.text());
    let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT).expect_code(0);
    assert_eq!(replayed.text(), recorded.text());
}

fn debugged(trace: &Path, commands: &[&str]) -> Ended {
    needs::GDB.require();
    let mut gdb = Command::new(RELIVE);
    gdb.args(["replay", "--gdb", "--gdb-batch"]);
    for command in commands {
        gdb.args(["--gdb-command", command]);
    }
    run(gdb.arg(trace).current_dir("/").env("LONGER", "x".repeat(500)), LIMIT)
}

#[test(full)]
fn gdb_breaks_steps_and_inspects_a_replay_with_recorded_inputs() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, trace) = (guest(scratch.path(), "crowd"), scratch.path().join("trace"));
    let input = scratch.path().join("input");
    std::fs::write(&input, "one two\nthree four\n").unwrap();
    let recorded = run(&mut record(&trace, &[text(&program), "3", "20", text(&input)]), LIMIT);
    assert_complete(&recorded);
    std::fs::remove_file(&input).unwrap();
    let ended = debugged(
        &trace,
        &["break main", "run", "backtrace", "info sharedlibrary", "next", "stepi", "info auxv", "delete", "continue"],
    );
    let said = ended.text();
    for words in ["Breakpoint 1, main (", "#0  main (", "ld-linux", "libc.so.6", "AT_ENTRY"] {
        assert!(said.contains(words), "gdb did not print `{words}`: {said}\n{}", ended.stderr);
    }
    assert!(!said.contains("SIGTRAP") && !said.contains("SIGSYS,"), "{said}");
    for line in recorded.text().lines() {
        assert!(said.contains(line), "`{line}` of the recording is missing: {said}");
    }
}

#[test(full)]
fn gdb_sees_the_addresses_of_the_recording() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, trace) = (guest(scratch.path(), "addresses"), scratch.path().join("trace"));
    let recorded = run(&mut record(&trace, &[text(&program), "a b"]), LIMIT).expect_code(7);
    assert_complete(&recorded);
    let ended =
        debugged(&trace, &["break breaks", "run", "print &data", "print main", "up", "print &local", "continue"]);
    let (said, first) = (ended.text(), recorded.text());
    let words: Vec<&str> = first.lines().next().unwrap_or_default().split(' ').collect();
    let [_, _, code, _, data, _, _, _, stack] = words[..] else { panic!("{first}") };
    for address in [code, data, stack] {
        let printed = said.lines().filter(|line| line.starts_with('$')).any(|line| line.contains(address));
        assert!(printed, "{address} is not what gdb shows: {said}\n{}", ended.stderr);
    }
    for line in first.lines() {
        assert!(said.contains(line), "`{line}` of the recording is missing: {said}\n{}", ended.stderr);
    }
}

#[test(full)]
fn gdb_runs_a_program_that_starts_other_programs() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (trace, recorded) = start_everything(scratch.path(), "sync");
    let ended = debugged(&trace, &["break all_fail", "run", "backtrace 1", "delete", "continue"]);
    let said = ended.text();
    assert!(said.contains("Breakpoint 1, all_fail ("), "{said}\n{}", ended.stderr);
    let missing = recorded.text().lines().find(|line| !said.contains(line)).map(str::to_owned);
    assert_eq!(missing, None, "{said}\n{}", ended.stderr);
}

#[test(full)]
fn gdb_sees_the_interpreter_of_a_script() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, trace) = (guest(scratch.path(), "starts"), scratch.path().join("trace"));
    let script = scratch.path().join("script");
    std::fs::write(&script, format!("#!{} report\n", program.display())).unwrap();
    run(Command::new("chmod").arg("+x").arg(&script), LIMIT).expect_code(0);
    let recorded = run(&mut record(&trace, &[text(&script), "a", "b"]), LIMIT).expect_code(35);
    let ended = debugged(&trace, &["break report", "run", "print arguments[4]", "continue"]);
    let said = ended.text();
    assert!(said.contains("Breakpoint 1, report (") && said.contains("\"b\""), "{said}\n{}", ended.stderr);
    for line in recorded.text().lines() {
        assert!(said.contains(line), "`{line}` of the recording is missing: {said}\n{}", ended.stderr);
    }
}

#[test]
fn a_program_sees_only_the_users_own_ld_preload() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (preloaded, trace) = ("libm.so.6", scratch.path().join("trace"));
    let command = "sh -c 'env | grep -c -e ^RELIVE_CONTROL -e ^RELIVE_LINK; env | grep LD_PRELOAD'; unset LD_PRELOAD; env | grep -c LD_PRELOAD";
    let mut record = record(&trace, &["sh", "-c", command]);
    let recorded = run(record.env("LD_PRELOAD", preloaded), LIMIT).expect_code(1);
    assert_eq!(recorded.text(), format!("0\nLD_PRELOAD={preloaded}\n0\n"));
    let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT).expect_code(1);
    assert_eq!(replayed.text(), recorded.text());
}

#[test]
fn the_sync_level_refuses_static_and_missing_programs() {
    needs::STATIC_LIBC.require();
    let scratch = tempfile::tempdir().expect("a folder");
    let source = scratch.path().join("main.c");
    std::fs::write(&source, "int main(void) { return 0; }\n").unwrap();
    let program = scratch.path().join("program");
    run(Command::new("cc").arg("-static").arg("-o").arg(&program).arg(source), LIMIT).expect_code(0);
    let mut recorder = Command::new(RELIVE);
    recorder.args(["record", "--level=sync", "-o"]).arg(scratch.path().join("trace")).arg(program);
    let refused = run(&mut recorder, LIMIT).expect_code(125);
    assert!(refused.stderr.contains("statically linked"), "{}", refused.stderr);
    let missing = run(&mut record(&scratch.path().join("other"), &["/no/such/program"]), LIMIT).expect_code(127);
    assert!(missing.stderr.contains("no such program"), "{}", missing.stderr);
}
