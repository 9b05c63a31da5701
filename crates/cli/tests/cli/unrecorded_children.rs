//! Tests programs that the sync level cannot record, as children of one that it can. The recording names them, the trace
//! does not contain them, and a replay does not run them again.

use crate::RELIVE;
use relive_testing::needs;
use relive_testing::timed::{Ended, run};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(100);
/// Appends to the file `mark`, runs its arguments as a command, and exits with 3.
const STATIC: &str = r#"
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>
int main(int count, char **arguments)
{
    FILE *mark = fopen("mark", "a");
    fputs("x", mark);
    fclose(mark);
    if (count > 1) {
        if (fork() == 0)
            execvp(arguments[1], arguments + 1);
        wait(NULL);
    }
    return 3;
}
"#;

/// Creates processes with `CLONE_VM`, and makes system calls at the same time as they do.
const SHARES: &str = r#"
#define _GNU_SOURCE
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>
static char stacks[4][65536] __attribute__((aligned(16)));
static int calls(void *argument)
{
    for (int i = 0; i < 3000; i++)
        getppid();
    return argument != 0;
}
int main(void)
{
    dprintf(1, "before\n");
    for (int i = 0; i < 4; i++)
        clone(calls, stacks[i + 1], CLONE_VM | CLONE_FILES | SIGCHLD, 0);
    calls(0);
    while (wait(0) > 0)
        getppid();
    dprintf(1, "after\n");
    return 0;
}
"#;

/// A directory with the static program `fixed`, whose runs are counted in the file `mark`.
struct Fixture(tempfile::TempDir);

impl Fixture {
    fn build() -> Self {
        needs::STATIC_LIBC.require();
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("fixed.c"), STATIC).expect("a source");
        let mut compiler = Command::new("cc");
        compiler.args(["-static", "-o", "fixed", "fixed.c"]).current_dir(&folder);
        run(&mut compiler, LIMIT).expect_code(0);
        Self(folder)
    }

    fn relive(&self, arguments: &[&str]) -> Ended {
        run(Command::new(RELIVE).args(arguments).current_dir(&self.0), LIMIT)
    }

    fn record(&self, script: &str) -> Ended {
        self.relive(&["record", "--level=sync", "-o", "trace", "--", "sh", "-c", script])
    }

    fn marks(&self) -> u64 {
        fs::metadata(self.path("mark")).map_or(0, |mark| mark.len())
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        Path::new(self.0.path()).join(name)
    }
}

/// Replays twice, in timestamp order and then in the derived order. Both replays must print the message `said`.
fn assert_replays_report(site: &Fixture, recorded: &Ended, said: &str) {
    for _ in 0..2 {
        let replayed = site.relive(&["replay", "trace"]).expect_code(recorded.code);
        assert_eq!(replayed.text(), recorded.text(), "{}", replayed.stderr);
        assert!(replayed.stderr.contains(said), "{}", replayed.stderr);
    }
}

#[test]
fn a_static_program_runs_once() {
    needs::program("perl").require();
    let site = Fixture::build();
    // Start the program by path, in the background, through `PATH`, and by `exec`.
    let recorded = site.record(
        "date +%N; ./fixed; echo $?; ./fixed & wait $!; echo $?; PATH=.:$PATH; fixed; echo $?; exec perl -e 'exec fixed'",
    );
    let recorded = recorded.expect_code(3);
    assert_eq!(
        recorded.stderr.matches("fixed is not recorded: it is statically linked").count(),
        4,
        "{}",
        recorded.stderr
    );
    assert_eq!(site.marks(), 4);
    fs::remove_file(site.path("fixed")).expect("it was there");
    assert_replays_report(&site, &recorded, "fixed was not recorded and is not started");
    assert_eq!(site.marks(), 4);
}

/// A C program with the ELF note that marks Go programs. Unlike those, it needs little stack.
const GO: &str = r#"
__asm__(".section .note.go.buildid,\"a\",@note\n.long 4, 3, 4\n.asciz \"Go\"\n.byte 0\n.asciz \"id\"\n.byte 0\n.previous");
#include <fcntl.h>
#include <unistd.h>
int main(int count, char **arguments)
{
    (void)arguments;
    if (write(open("mark", O_WRONLY | O_CREAT | O_APPEND, 0666), "x", 1) != 1)
        return 1;
    return count + 4;
}
"#;

#[test]
fn a_go_program_runs_once() {
    needs::program("perl").require();
    let site = Fixture::build();
    fs::write(site.path("go.c"), GO).expect("a source");
    run(Command::new("cc").args(["-o", "go", "go.c"]).current_dir(&site.0), LIMIT).expect_code(0);
    // Start the program through libc and by a raw `execve`.
    let script = "date +%N; ./go; echo $?; perl -e 'syscall(59, my $p = \"./go\", pack(\"QQ\", unpack(\"Q\", pack(\"P\", $p)), 0), 0)'; echo $?";
    let recorded = site.record(script).expect_code(0);
    assert!(recorded.stderr.contains("go is not recorded: it is a Go program"), "{}", recorded.stderr);
    assert!(recorded.text().ends_with("\n5\n5\n"), "{}", recorded.text());
    assert_eq!(site.marks(), 2);
    assert_replays_report(&site, &recorded, "go was not recorded and is not started");
    assert_eq!(site.marks(), 2);
    let refused = site.relive(&["record", "--level=sync", "--require-inputs", "-o", "itself", "./go"]).expect_code(125);
    assert!(refused.stderr.starts_with("relive: record ./go: it is a Go program"), "{}", refused.stderr);
    let ordered = site.relive(&["record", "-q", "--level=sync", "-o", "itself", "./go"]).expect_code(5);
    assert!(
        ordered.stderr.starts_with("relive: the inputs of ./go are not recorded: it is a Go"),
        "{}",
        ordered.stderr
    );
    assert_eq!(site.relive(&["record", "-q", "--order-only", "-o", "asked", "./go"]).expect_code(5).stderr, "");
}

#[test(full)]
fn the_advice_for_a_go_program_names_no_option_that_fails_too() {
    let site = Fixture::build();
    fs::write(site.path("go.c"), GO).expect("a source");
    for flags in [&["-o", "go"][..], &["-static", "-o", "static"]] {
        run(Command::new("cc").args(flags).arg("go.c").current_dir(&site.0), LIMIT).expect_code(0);
    }
    site.relive(&["record", "-o", "trace", "./go"]).expect_code(5);
    for (command, code) in [
        ("races trace", 125),
        ("races --live -- ./go", 125),
        // The status of a program that has failed comes first.
        ("record --then races ./go", 5),
        ("races --live -- ./static", 125),
    ] {
        let ended = site.relive(&command.split(' ').collect::<Vec<_>>()).expect_code(code);
        let said = ended.text() + &ended.stderr;
        assert!(said.contains("`go build -race`"), "{command}: {said}");
        for circular in ["--order-only", "--level atomics", "--learn", "link it dynamically"] {
            assert!(!said.contains(circular), "{command}: {said}");
        }
    }
}

#[test]
fn a_static_program_that_starts_others_runs_once() {
    let site = Fixture::build();
    fs::write(site.path("script"), "#!./fixed cat\n").expect("a script");
    fs::set_permissions(site.path("script"), Permissions::from_mode(0o755)).expect("chmod");
    let inner = format!("./fixed {RELIVE} record -q -o inner date +%N");
    let recorded = site.record(&format!("echo $(./fixed date +%N) $(./script); echo $({inner})")).expect_code(0);
    assert_eq!(recorded.stderr.matches("is not recorded: it is statically linked").count(), 3, "{}", recorded.stderr);
    assert_replays_report(&site, &recorded, "fixed was not recorded and is not started");
    assert_eq!(site.marks(), 3);
    let inner = site.relive(&["replay", "inner"]).expect_code(0);
    assert_eq!(recorded.text().lines().last(), inner.text().lines().next());
}

#[test]
fn a_set_uid_program_that_changes_no_id_is_recorded() {
    let site = Fixture::build();
    fs::copy("/bin/date", site.path("dated")).expect("a program");
    fs::set_permissions(site.path("dated"), Permissions::from_mode(0o6755)).expect("chmod");
    let recorded = site.record("./dated +%N; echo behind").expect_code(0);
    assert!(!recorded.stderr.contains("not recorded"), "{}", recorded.stderr);
    assert_replays_report(&site, &recorded, "");
}

#[test(full)]
fn valgrind_runs_once() {
    needs::program("valgrind").require();
    let site = Fixture::build();
    let recorded = site.record("date +%N; valgrind -q sh -c 'echo x >> seen; exit 5'; echo $?").expect_code(0);
    assert!(recorded.stderr.contains("is not recorded: it is statically linked"), "{}", recorded.stderr);
    assert!(recorded.text().ends_with("\n5\n"), "{}", recorded.text());
    assert_replays_report(&site, &recorded, "was not recorded and is not started");
    assert_eq!(fs::read_to_string(site.path("seen")).expect("it ran"), "x\n");
}

#[test(full)]
fn a_clone_vm_process_ends_the_recording_without_harming_the_program() {
    let site = Fixture::build();
    fs::write(site.path("shares.c"), SHARES).expect("a source");
    run(Command::new("cc").args(["-o", "shares", "shares.c"]).current_dir(&site.0), LIMIT).expect_code(0);
    for _ in 0..5 {
        let recorded = site.relive(&["record", "--level=sync", "-o", "trace", "./shares"]).expect_code(0);
        assert_eq!(recorded.text(), "before\nafter\n");
        assert!(recorded.stderr.contains("uses clone"), "{}", recorded.stderr);
        let replayed = site.relive(&["replay", "trace"]).expect_code(125);
        assert_eq!(replayed.text(), "before\n", "{}", replayed.stderr);
        fs::remove_dir_all(site.path("trace")).expect("the trace");
    }
}

#[test(full)]
fn a_child_of_clone_changes_no_file_in_a_replay() {
    let site = Fixture::build();
    let marks = SHARES.replace("return argument != 0;", r#"return mkdir("made", 0700);"#);
    for flags in ["CLONE_VM | CLONE_FILES", "CLONE_FILES", "0"] {
        let source =
            marks.replace("CLONE_VM | CLONE_FILES", flags).replace("<unistd.h>", "<unistd.h>\n#include <sys/stat.h>");
        fs::write(site.path("marks.c"), source).expect("a source");
        run(Command::new("cc").args(["-o", "marks", "marks.c"]).current_dir(&site.0), LIMIT).expect_code(0);
        for level in ["--level=sync", "--level=serial"] {
            site.relive(&["record", level, "-o", "trace", "./marks"]).expect_code(0);
            fs::remove_dir(site.path("made")).expect("the recorded program has made it");
            // A child that shares nothing is recorded as a fork.
            let is_cut = level == "--level=sync" && flags != "0";
            let replayed = site.relive(&["replay", "trace"]).expect_code(if is_cut { 125 } else { 0 });
            assert!(!site.path("made").exists(), "{flags}, {level}");
            assert_eq!(replayed.stderr.starts_with("relive: the recording ends here"), is_cut, "{}", replayed.stderr);
            fs::remove_dir_all(site.path("trace")).expect("the trace");
        }
    }
}

#[test]
fn a_program_whose_sandbox_hides_the_recorder_runs_once() {
    needs::NAMESPACES.require();
    let site = Fixture::build();
    let inner = "sh -c 'echo >> mark; date +%N'";
    let recorded =
        site.record(&format!("echo $(unshare -rn {inner}) $(unshare -rpf --mount-proc {inner})")).expect_code(0);
    assert_eq!(recorded.stderr.matches("a sandbox hides it").count(), 2, "{}", recorded.stderr);
    assert_replays_report(&site, &recorded, "sh was not recorded and is not started");
    assert_eq!(site.marks(), 2);
}

#[test]
fn a_program_that_sees_the_trace_read_only_is_recorded() {
    needs::NAMESPACES.require();
    let site = Fixture::build();
    let recorded = site.record("unshare -rm sh -c 'mount --bind -o ro trace trace && date +%N'").expect_code(0);
    assert!(!recorded.text().is_empty());
    assert_replays_report(&site, &recorded, "");
}

#[test]
fn the_loader_is_not_mistaken_for_a_static_program() {
    let site = Fixture::build();
    let recorded = site.record("/lib64/ld-linux-x86-64.so.2 /bin/date +%N").expect_code(0);
    assert!(!recorded.stderr.contains("is not recorded"), "{}", recorded.stderr);
    assert_replays_report(&site, &recorded, "");
}
