//! Black-box tests of `relive record`: exit statuses, messages, what the program sees, and the resulting trace.

use insta::assert_snapshot;
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;
use relive_testing::timed;
use relive_trace::manifest::{Manifest, Outcome, State};
use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

#[test]
fn the_exit_status_is_the_programs() {
    let sandbox = Sandbox::new();
    let run = |script| sandbox.relive(["record", "--", "sh", "-c", script]).status;
    assert_eq!((run("exit 0"), run("exit 7"), run("exit 255")), (Some(0), Some(7), Some(255)));
    assert_eq!((run("kill -9 $$"), run("kill -SEGV $$"), run("kill -TERM $$")), (Some(137), Some(139), Some(143)));
}

#[test]
fn one_line_says_where_the_trace_is_and_traces_are_numbered() {
    let sandbox = Sandbox::new();
    let first = sandbox.relive(["record", "true"]);
    assert_snapshot!(first.stderr, @"relive: recorded to SANDBOX/traces/true-1 (SIZE MiB)");
    assert_eq!((first.status, first.stdout.as_str()), (Some(0), ""));
    assert_snapshot!(sandbox.relive(["record", "true"]).stderr, @"relive: recorded to SANDBOX/traces/true-2 (SIZE B)");
    assert_eq!(sandbox.latest(), fs::canonicalize(sandbox.path("traces/true-2")).unwrap());
    assert_eq!(sandbox.relive(["record", "--quiet", "-o", "here", "true"]).stderr, "");
    assert!(sandbox.path("here/manifest.json").is_file());
}

#[test(full)]
fn an_unrecordable_program_is_refused_in_one_line_and_leaves_no_trace() {
    needs::STATIC_LIBC.require();
    let sandbox = Sandbox::new();
    sandbox.build_with("fixed", "int main(void) { return 0; }", &["-static"]);
    fs::write(sandbox.path("text"), "hello").unwrap();
    fs::write(sandbox.path("garbage"), "hello").unwrap();
    fs::set_permissions(sandbox.path("garbage"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::create_dir_all(sandbox.path("full/of")).unwrap();
    let mut seen = String::new();
    for arguments in [
        vec!["record", "no-such-program"],
        vec!["record", "./no-such-program"],
        vec!["record", "garbage"],
        vec!["record", "./text"],
        vec!["record", "./garbage"],
        vec!["record", "./full"],
        vec!["record", "--level=sync", "./fixed"],
        vec!["record", "-o", "full", "true"],
        vec!["record", "-o", "text/trace", "true"],
    ] {
        let run = sandbox.relive(&arguments);
        writeln!(seen, "{} {}", run.status.unwrap(), run.stderr).unwrap();
    }
    assert_snapshot!(seen, @r"
    127 relive: start no-such-program: no such program in $PATH
    127 relive: start ./no-such-program: no such program
    127 relive: start garbage: no such program in $PATH; for the file in this folder, use ./garbage
    126 relive: start ./text: Permission denied (os error 13)
    126 relive: start ./garbage: not an ELF program, and it has no #! line; if it is a script, name its interpreter: sh FILE
    126 relive: start ./full: not a regular file
    125 relive: record ./fixed: it is statically linked; only `relive record --level syscall` takes such a program
    125 relive: create trace folder full: it exists and is not empty; name a new folder
    125 relive: create trace folder text/trace: Not a directory (os error 20); name another one
    ");
    assert!(!sandbox.path("traces").exists());
}

#[test(full)]
fn a_deleted_working_directory_and_nested_recordings_are_refused() {
    let sandbox = Sandbox::new();
    let gone =
        sandbox.shell("mkdir gone && cd gone && rmdir ../gone && exec \"$RELIVE\" record -o \"$PWD.trace\" true");
    assert_eq!(gone.status, Some(125));
    assert!(gone.stderr.contains("record in the current folder: "), "{}", gone.stderr);
    assert!(gone.stderr.ends_with("; change to a folder that exists"), "{}", gone.stderr);
    let own = env!("CARGO_BIN_EXE_relive");
    for options in [&["record", "-q"][..], &["record", "-q", "--order-only"]] {
        for inner in [&["record", "-q", "true"][..], &["races", "--live", "--", "true"], &["replay"]] {
            let nested = sandbox.relive(options.iter().copied().chain(["--", own]).chain(inner.iter().copied()));
            let line = "relive: start a program: relive itself is being recorded or replayed, which can't be nested; \
                        start it outside";
            assert_eq!((nested.status, nested.stderr.as_str()), (Some(125), line), "{options:?} {inner:?}");
        }
    }
}

#[test]
fn a_script_is_recorded_by_its_interpreter() {
    let sandbox = Sandbox::new();
    fs::write(sandbox.path("script"), "#!/bin/sh\necho \"$0|$1\"\nexit 3\n").unwrap();
    fs::set_permissions(sandbox.path("script"), fs::Permissions::from_mode(0o755)).unwrap();
    let run = sandbox.relive(["record", "./script", "a b"]);
    assert_eq!((run.status, run.stdout.as_str()), (Some(3), "./script|a b\n"));
    let again = sandbox.relive(["replay"]);
    assert_eq!((again.status, again.stdout.as_str()), (Some(3), "./script|a b\n"));
}

#[test]
fn the_program_sees_its_streams_and_the_users_signal_mask() {
    let sandbox = Sandbox::new();
    let mut child =
        sandbox.start(["record", "-q", "sh", "-c", "cat; grep SigBlk /proc/self/status >&2"], Stdio::piped());
    child.stdin.take().unwrap().write_all(b"line\n").unwrap();
    let run = sandbox.finish(child);
    assert_eq!((run.status, run.stdout.as_str()), (Some(0), "line\n"));
    assert_eq!(run.stderr, "SigBlk:\t0000000000000000");
}

#[test]
fn the_manifest_describes_the_recording() {
    let sandbox = Sandbox::new();
    let program = sandbox.build("prog", "int main(void) { return 4; }");
    sandbox.relive(["record", "./prog", "an argument"]);
    let manifest = Manifest::read(&sandbox.latest()).unwrap();
    let words: Vec<_> = manifest.command.iter().map(ToString::to_string).collect();
    assert_eq!(words, ["./prog", "an argument"]);
    assert_eq!(fs::canonicalize(manifest.program.path.as_path()).unwrap(), fs::canonicalize(program).unwrap());
    assert!(manifest.program.build_id.is_some() || manifest.program.checksum.is_some());
    assert!(manifest.libraries.iter().any(|library| library.path.to_string().contains("libc.so")));
    assert!(manifest.environment.iter().any(|(name, _)| name.0 == "RELIVE_TRACE_DIR"));
    assert!(manifest.environment.iter().all(|(name, _)| name.0 != "RELIVE_CONTROL" && name.0 != "LD_PRELOAD"));
    assert_eq!(manifest.folder.as_path(), fs::canonicalize(sandbox.path(".")).unwrap());
    assert_eq!((manifest.state, manifest.outcome), (State::Complete, Some(Outcome::Exited(4))));
    assert!(manifest.ended_ms >= Some(manifest.started_ms));
    assert!(!manifest.host.kernel.is_empty() && !manifest.host.features.is_empty());
    assert_eq!(manifest.files.len(), 1);
}

#[test]
fn a_signal_to_relive_reaches_the_program_and_the_trace_is_finished() {
    let sandbox = Sandbox::new();
    let mut child = sandbox.start(["record", "sh", "-c", "echo ready; exec sleep 1000"], Stdio::null());
    let mut ready = String::new();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    stdout.read_line(&mut ready).unwrap();
    timed::signal("TERM", child.id());
    stdout.read_to_string(&mut ready).unwrap();
    assert_eq!(sandbox.finish(child).status, Some(143));
    let manifest = Manifest::read(&sandbox.latest()).unwrap();
    assert_eq!((manifest.state, manifest.outcome), (State::Complete, Some(Outcome::Killed(15))));
}

#[test]
fn a_trace_folder_that_vanishes_does_not_disturb_the_program() {
    let sandbox = Sandbox::new();
    let mut child = sandbox.start(["record", "-o", "t", "sh", "-c", "echo ready; cat; exit 5"], Stdio::piped());
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    let mut text = String::new();
    stdout.read_line(&mut text).unwrap();
    // Retry, because the recorder may create files in the directory meanwhile.
    while fs::remove_dir_all(sandbox.path("t"))
        .is_err_and(|error| error.kind() == std::io::ErrorKind::DirectoryNotEmpty)
    {}
    assert!(!sandbox.path("t").exists());
    child.stdin.take().unwrap().write_all(b"on\n").unwrap();
    stdout.read_to_string(&mut text).unwrap();
    let run = sandbox.finish(child);
    assert_eq!((run.status, text.as_str()), (Some(5), "ready\non\n"));
    let last = run.stderr.lines().last().unwrap_or_default();
    assert_snapshot!(last, @"relive: write trace SANDBOX/t: No such file or directory (os error 2); the folder was removed or moved; record again");
}

#[test(full)]
fn processes_that_outlive_the_first_are_named() {
    let sandbox = Sandbox::new();
    // The child is running, and being recorded, before its parent exits.
    let source = "#include <unistd.h>\n#include <stdio.h>\nint main(void) { int ends[2]; char there = 0; if (pipe(ends)) \
                  return 1; int child = fork(); if (!child) { if (write(ends[1], &there, 1) != 1) return 2; close(1); \
                  close(2); for (;;) pause(); } if (read(ends[0], &there, 1) != 1) return 3; printf(\"%d\\n\", child); \
                  return 0; }";
    sandbox.build("leaver", source);
    let run = sandbox.relive(["record", "./leaver"]);
    let manifest = Manifest::read(&sandbox.latest()).unwrap();
    timed::signal("KILL", run.stdout.trim());
    assert_snapshot!(run.stderr.replace(run.stdout.trim(), "PID"), @r"
    relive: cut off when the first process ended: leaver (pid PID); `relive record --wait` records until all have ended
    relive: recorded to SANDBOX/traces/leaver-1 (2 processes, SIZE MiB, 1 still running and recorded up to here)
    ");
    assert_eq!(manifest.state, State::Complete);
    let again = sandbox.relive(["replay"]);
    assert_eq!(again.status, Some(0), "{}", again.stderr);
}

/// The number of barrier waits of each of the three threads in `BARRIER`, which do nothing else.
const ROUNDS: usize = 1000;
const BARRIER: &str = "
#include <pthread.h>
static pthread_barrier_t barrier;
static void *work(void *unused)
{
    for (int round = 0; round < ROUNDS; round++)
        pthread_barrier_wait(&barrier);
    return unused;
}
int main(void)
{
    pthread_t threads[3];
    pthread_barrier_init(&barrier, NULL, 3);
    for (int t = 0; t < 3; t++)
        pthread_create(&threads[t], NULL, work, NULL);
    for (int t = 0; t < 3; t++)
        pthread_join(threads[t], NULL);
    return 0;
}
";

/// A thread that the kernel wakes late leaves the barrier after others have already arrived again. A replay must not
/// wait for those arrivals.
#[test(full)]
fn leaving_a_barrier_follows_its_own_generation_and_no_later_arrival() {
    let sandbox = Sandbox::new();
    sandbox.build_with("rounds", BARRIER, &[&format!("-DROUNDS={ROUNDS}")]);
    assert_eq!(sandbox.relive(["record", "--level=sync", "-q", "-o", "trace", "./rounds"]).status, Some(0));
    let dump = sandbox.relive(["dump", "trace"]).stdout;
    let times: Vec<Vec<u64>> = ["0.0", "0.1", "0.2"].iter().map(|thread| timestamps(&dump, thread)).collect();
    for round in 0..ROUNDS {
        let last = times.iter().map(|of_thread| of_thread[2 * round]).max();
        for of_thread in &times {
            assert_eq!(Some(of_thread[2 * round + 1] - 1), last, "round {round}");
        }
    }
}

/// The timestamps of a thread's events, from a dump. Each is the previous one plus one, unless a `pair` record (a clock
/// jump) gives it.
fn timestamps(dump: &str, thread: &str) -> Vec<u64> {
    let lines = || dump.lines().filter_map(|line| line.strip_prefix(thread)?.strip_prefix(' '));
    let begins = lines().find(|line| line.starts_with("thread ")).expect("the thread in the dump");
    let field = |name: &str| begins.split(' ').find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok());
    let (events, mut clock) = (field("events=").expect("events"), field("start_clock=").expect("a clock"));
    let mut jumps = std::collections::BTreeMap::new();
    for line in lines() {
        let words: Vec<&str> = line.split(' ').collect();
        if let [event, time, "pair", _] = words[..] {
            jumps.insert(event.parse::<u64>().expect("an event"), time.parse::<u64>().expect("a clock"));
        }
    }
    let next = |event| {
        clock = jumps.get(&event).copied().unwrap_or(clock + 1);
        clock
    };
    (0..events).map(next).collect()
}

/// A lock with a new dependency on another thread gets a record, however old the unlock is.
#[test(full)]
fn a_lock_records_its_dependency_on_another_thread() {
    let sandbox = Sandbox::new();
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../guests/lock");
    let source = std::fs::read_to_string(format!("{folder}/whom.c")).unwrap();
    sandbox.build_with("whom", &source, &["-I", folder]);
    let dependency_gaps = |ahead: &str| {
        assert_eq!(sandbox.relive(["record", "--level=sync", "-q", "-o", "trace", "./whom", ahead]).status, Some(0));
        let dump = sandbox.relive(["dump", "trace"]).stdout;
        std::fs::remove_dir_all(sandbox.path("trace")).unwrap();
        let of_first = dump.lines().filter_map(|line| line.strip_prefix("0 "));
        let records = of_first.map(|line| line.split(' ').skip(2).collect::<Vec<_>>().join(" "));
        let gap = |record: String| record.strip_prefix("behind gap=")?.parse::<u64>().ok();
        // Each lock of its own mutex adds two events to the gap. The few other events vary with the schedule.
        records.filter_map(gap).map(|gap| gap / (2 * ahead.parse::<u64>().unwrap())).collect::<Vec<_>>()
    };
    // The mutex that was handed over was unlocked after the plain one. The mutex used for the wait belongs to this
    // thread by then.
    assert_eq!(dependency_gaps("1000"), [1, 2]);
    assert_eq!(dependency_gaps("40"), [1, 2]);
}

#[test(full)]
fn unordered_futex_waits_get_a_warning() {
    let sandbox = Sandbox::new();
    let source = r"
        #include <linux/futex.h>
        #include <pthread.h>
        #include <sys/syscall.h>
        #include <unistd.h>
        static int word;
        static void *wait_for_it(void *unused) {
            do syscall(SYS_futex, &word, FUTEX_WAIT_PRIVATE, 0, (void *)0, (void *)0, 0);
            while (!__atomic_load_n(&word, __ATOMIC_ACQUIRE));
            return unused;
        }
        int main(void) {
            pthread_t thread;
            pthread_create(&thread, 0, wait_for_it, 0);
            usleep(300000);
            __atomic_store_n(&word, 1, __ATOMIC_RELEASE);
            syscall(SYS_futex, &word, FUTEX_WAKE_PRIVATE, 1, (void *)0, (void *)0, 0);
            return pthread_join(thread, 0);
        }";
    sandbox.build("waits", source);
    let warning = |options: &[&str]| {
        let run = sandbox.relive([&["record"], options, &["./waits"]].concat());
        assert_eq!(run.status, Some(0), "{run:?}");
        run.stderr.lines().skip_while(|line| !line.starts_with("relive: recorded to ")).nth(1).map(str::to_owned)
    };
    let line = warning(&["--order-only"]);
    assert_snapshot!(line.as_deref().unwrap_or_default(), @"relive: the program's threads waited for each other 1 time through direct futex calls, which this level does not order; if the replay diverges, record with --level serial");
    assert_eq!(warning(&["--level", "sync"]), line);
    assert_eq!(warning(&["--level", "atomics"]), None);
    assert_eq!(sandbox.relive(["record", "--quiet", "./waits"]).stderr, "");
}

#[test(full)]
fn the_manifest_names_the_runtime() {
    let sandbox = Sandbox::new();
    sandbox.relive(["record", "-q", "true"]);
    let manifest = relive_trace::manifest::Manifest::read(&sandbox.latest()).unwrap();
    assert!(manifest.runtime.len() == 16 && u64::from_str_radix(&manifest.runtime, 16).is_ok(), "{}", manifest.runtime);
}
