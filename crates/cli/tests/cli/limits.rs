//! Tests what ends a recording early (time and size limits, system calls that cannot be recorded) and what keeps a
//! trace private (redacted variables, file permissions).
//!
//! Each test checks the resulting trace and its replays.

use relive_testing::sandbox::{Run, Sandbox};
use relive_trace::manifest::{Manifest, Outcome, State};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// Three threads count under one lock and periodically print the count.
const COUNTERS: &str = r#"
#include <pthread.h>
#include <stdio.h>
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static long sum;
static void *count(void *who) {
    for (int i = 0; i < 400000; i++) {
        pthread_mutex_lock(&lock);
        if (++sum % 5000 == 0) { printf("%ld by %ld\n", sum, (long)who); fflush(stdout); }
        pthread_mutex_unlock(&lock);
    }
    return who;
}
int main(void) {
    pthread_t threads[3];
    for (long i = 0; i < 3; i++) pthread_create(&threads[i], 0, count, (void *)i);
    for (int i = 0; i < 3; i++) pthread_join(threads[i], 0);
    printf("end %ld\n", sum);
    return 3;
}
"#;

fn is_shared_copy(file: &Path) -> bool {
    file.to_string_lossy().contains("kept-")
}

/// The total size of the trace's files, without the manifest, the derived order and the shared copies of binaries.
fn recorded_bytes(trace: &Path) -> u64 {
    let files = fs::read_dir(trace).unwrap().map(Result::unwrap);
    let recorded = files.filter(|file| file.file_name() != "manifest.json" && file.file_name() != "derived.order");
    let recorded = recorded.filter(|file| !is_shared_copy(&file.path()));
    recorded.map(|file| file.metadata().unwrap().len()).sum()
}

/// Checks that a replay of the latest trace prints a proper prefix of `recorded` and says why it ends there. Returns
/// that prefix.
fn assert_replays_prefix(sandbox: &Sandbox, recorded: &Run) -> String {
    let replays = [sandbox.relive(["replay"]), sandbox.relive(["replay"])];
    for replayed in &replays {
        let beginning = recorded.stdout.starts_with(&replayed.stdout);
        assert!(beginning && replayed.stdout.len() < recorded.stdout.len(), "{replayed:?}");
        assert_eq!(replayed.status, recorded.status);
        // The threads that were blocked at that moment follow.
        let first = replayed.stderr.lines().next();
        assert_eq!(first, Some("relive: the recording ends here: it reached its time or size limit"));
    }
    // The second replay uses the order that the first one derived. In both, every thread reaches the end of the
    // recording.
    assert_eq!(replays[0].stdout, replays[1].stdout);
    let manifest = Manifest::read(&sandbox.latest()).unwrap();
    assert_eq!(
        (manifest.state, manifest.outcome),
        (State::Complete, recorded.status.map(|c| Outcome::Exited(c as u8)))
    );
    let stats = sandbox.relive(["stats", "--json"]);
    assert!(stats.stdout.contains("stopped: limit"), "{}", stats.stdout);
    replays[0].stdout.clone()
}

#[test(full)]
fn the_time_limit_ends_the_recording_but_not_the_program() {
    for environment in [&["--order-only"][..], &[]] {
        let sandbox = Sandbox::new();
        let source = "#include <stdio.h>\n#include <unistd.h>\n#include <pthread.h>\n
            static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
            int main(void) { for (int i = 0; i < 12; i++) { pthread_mutex_lock(&lock); printf(\"%d\\n\", i); fflush(stdout);
            pthread_mutex_unlock(&lock); usleep(100000); } return 5; }";
        sandbox.build("ticks", source);
        let recorded = sandbox.relive([&["record", "--duration", "450ms"], environment, &["./ticks"]].concat());
        assert_eq!((recorded.status, recorded.stdout.lines().count()), (Some(5), 12));
        let said: Vec<_> = recorded.stderr.lines().collect();
        assert_eq!(said.len(), 2, "{said:?}");
        assert_eq!(
            said[0],
            "relive: recording stopped after 450ms; the program goes on, the trace is valid up to here"
        );
        assert!(said[1].ends_with(", stopped early)"), "{said:?}");
        let shown = assert_replays_prefix(&sandbox, &recorded);
        // The exact number of lines depends on the machine's load.
        assert!((1..12).contains(&shown.lines().count()), "{shown}");
    }
}

#[test(full)]
fn the_size_limit_ends_the_recording_but_not_the_program() {
    // The loader reads this file, and the bytes read count towards the limit. The file is large where many packages are
    // installed.
    let cache = fs::metadata("/etc/ld.so.cache").map_or(0, |cache| cache.len());
    for (environment, max_bytes) in [(&["--order-only"][..], 64 << 10), (&["--level=sync"], (64 << 10) + cache)] {
        let sandbox = Sandbox::new();
        sandbox.build("counters", COUNTERS);
        let limit = max_bytes.to_string();
        let recorded = sandbox.relive([&["record", "--max-size", &limit], environment, &["./counters"]].concat());
        assert_eq!((recorded.status, recorded.stdout.lines().last()), (Some(3), Some("end 1200000")));
        let said: Vec<_> = recorded.stderr.lines().collect();
        assert_eq!(said.len(), 2, "{said:?}");
        assert!(
            said[0].starts_with("relive: recording stopped at a size of ") && said[0].contains("; the program goes on")
        );
        assert!(said[1].ends_with(", stopped early)"), "{said:?}");
        // The trace may exceed the limit: each thread may fill its current chunk, and threads keep recording until they
        // notice the limit.
        let bytes = recorded_bytes(&sandbox.latest());
        assert!((max_bytes / 2..max_bytes + (96 << 10)).contains(&bytes), "{bytes} of {max_bytes}");
        assert_replays_prefix(&sandbox, &recorded);
    }
}

#[test(full)]
fn inputs_count_towards_the_size_limit_and_later_processes_run_unrecorded() {
    let sandbox = Sandbox::new();
    fs::write(sandbox.path("large"), vec![b'x'; 3 << 20]).unwrap();
    let script = "echo begins; cat large | wc -c; cat large | wc -c; echo ends";
    let recorded = sandbox.relive(["record", "--max-size", "2M", "sh", "-c", script]);
    assert_eq!(recorded.stdout, "begins\n3145728\n3145728\nends\n");
    assert!(recorded.stderr.starts_with("relive: recording stopped at a size of 2.0 MiB; the program goes on"));
    assert_eq!(recorded.stderr.lines().count(), 2, "{}", recorded.stderr);
    // Threads keep recording until they notice the limit.
    assert!(recorded_bytes(&sandbox.latest()) <= (2 << 20) + (160 << 10));
    fs::remove_file(sandbox.path("large")).unwrap();
    assert_eq!(assert_replays_prefix(&sandbox, &recorded), "begins\n");
}

#[test]
fn redacted_values_are_absent_from_the_trace_and_keep_their_length() {
    for environment in ["--order-only", ""] {
        let sandbox = Sandbox::new();
        let record = format!(
            "MY_TOKEN=hunter2-hunter2 PIN=8844991 OPEN=seen exec $RELIVE record {environment} --redact-env '*_TOK[DE]N' \
             --redact-env '*_TOK?N' --redact-env PIN sh -c 'echo $MY_TOKEN $PIN $OPEN; /bin/echo ${{#PIN}}'"
        );
        let recorded = sandbox.shell(&record);
        assert_eq!(recorded.stdout, "hunter2-hunter2 8844991 seen\n7\n");
        for file in fs::read_dir(sandbox.latest()).unwrap() {
            let bytes = fs::read(file.unwrap().path()).unwrap();
            let has = |text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
            assert!(!has("8844991") && !has("hunter2") && !bytes.is_empty());
        }
        let manifest = Manifest::read(&sandbox.latest()).unwrap();
        let value = |name: &str| manifest.environment.iter().find(|(n, _)| n.0 == name).unwrap().1.to_string();
        assert_eq!(
            (value("MY_TOKEN"), value("PIN"), value("OPEN")),
            ("x".repeat(15), "x".repeat(7), "seen".to_owned())
        );
        let replayed = sandbox.relive(["replay"]);
        assert_eq!(replayed.stdout, "xxxxxxxxxxxxxxx xxxxxxx seen\n7\n", "{replayed:?}");
    }
}

#[test]
fn redacted_values_are_also_redacted_in_proc_environ() {
    let sandbox = Sandbox::new();
    let script = "tr '\\0' '\\n' < /proc/self/environ | grep TOKEN; cd /proc/self; grep -z TOKEN environ | tr -d '\\0'; \
                  OTHER_TOKEN=a1b2c3 cat /proc/thread-self/environ | tr '\\0' '\\n' | grep OTHER";
    let recorded = sandbox
        .shell(&format!("MY_TOKEN=hunter2-hunter2 exec $RELIVE record -q --redact-env '*_TOKEN' bash -c \"{script}\""));
    let shown = format!("MY_TOKEN={0}\nMY_TOKEN={0}OTHER_TOKEN=xxxxxx\n", "x".repeat(15));
    assert_eq!((recorded.stdout.as_str(), recorded.stderr.as_str()), (shown.as_str(), ""));
    for file in fs::read_dir(sandbox.latest()).unwrap() {
        let bytes = fs::read(file.unwrap().path()).unwrap();
        assert!(!bytes.windows(7).any(|window| window == b"hunter2"));
    }
    assert_eq!(sandbox.relive(["replay"]).stdout, shown);
    let refused = sandbox.relive(["record", "--redact-env", "TOKEN[", "true"]);
    assert!(refused.status == Some(125) && refused.stderr.contains("unclosed [ in the pattern"), "{refused:?}");
}

#[test]
fn a_file_size_limit_applies_to_the_program_but_not_to_the_trace() {
    let sandbox = Sandbox::new();
    for environment in ["--order-only", ""] {
        let run = sandbox.shell(&format!(
            "ulimit -S -f 16; $RELIVE record -q {environment} sh -c 'ulimit -f; head -c 100000 /dev/zero > large; wc -c < large'"
        ));
        assert_eq!((run.status, run.stdout.as_str()), (Some(0), "16\n8192\n"), "{}", run.stderr);
        let replayed = sandbox.shell("ulimit -S -f 16; $RELIVE replay");
        assert_eq!((replayed.status, replayed.stdout.as_str()), (Some(0), "16\n8192\n"), "{}", replayed.stderr);
    }
}

#[test(full)]
fn only_the_owner_can_access_a_trace_whatever_the_umask() {
    for mask in ["0", "0777"] {
        let sandbox = Sandbox::new();
        fs::write(sandbox.path("large"), vec![b'x'; 1 << 20]).unwrap();
        let program = format!("sh -c 'umask {mask}; cat large large | wc -c'");
        let run = sandbox.shell(&format!("umask {mask}; $RELIVE record {program}; $RELIVE record -o named {program}"));
        assert_eq!(run.stdout, "2097152\n2097152\n", "{}", run.stderr);
        assert_eq!(sandbox.shell(&format!("umask {mask}; $RELIVE replay named")).stdout, "2097152\n");
        for trace in [sandbox.latest(), sandbox.path("named")] {
            let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
            assert_eq!(mode(&trace), 0o700);
            let files: Vec<_> = fs::read_dir(&trace).unwrap().map(|file| file.unwrap().path()).collect();
            assert!(files.iter().any(|path| path.extension().is_some_and(|extension| extension == "inputs")));
            for file in files {
                let is_shared = fs::metadata(&file).unwrap().nlink() > 1;
                assert_eq!(mode(&file), if is_shared { 0o400 } else { 0o600 }, "{}", file.display());
            }
        }
    }
}

const REFUSED: &str = r#"
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <unistd.h>
int main(int argc, char **argv) {
    unsigned result = 20;
    // FS_IOC_RESVSP, with an address in its padding: the kernel might write there.
    long reservation[6] = {0, 0, 4096, 0, (long)argv};
    puts("before");
    fflush(stdout);
    if (argc > 1 && !strcmp(argv[1], "gate"))
        __asm__ volatile("int $0x80" : "+a"(result) : : "memory");
    else
        ioctl(syscall(SYS_memfd_create, "file", 0), 0x40305828, reservation);
    // No later call may be mistaken for the refused one.
    close(77);
    puts("behind");
    return 3;
}
"#;

#[test(full)]
fn an_unrecordable_syscall_ends_the_recording_and_its_replays() {
    let sandbox = Sandbox::new();
    sandbox.build("refused", REFUSED);
    for (how, said) in
        [("gate", "32-bit system call 20 (int 0x80)"), ("ioctl", "system call 16 (ioctl, request 0x40305828)")]
    {
        let recorded = sandbox.relive(["record", "--level=sync", "-q", "./refused", how]);
        assert_eq!((recorded.status, recorded.stdout.as_str()), (Some(3), "before\nbehind\n"));
        let expected = format!(
            "relive: recording stopped: {said} can't be recorded; the program goes on, the trace is valid up to here"
        );
        assert_eq!(recorded.stderr, expected);
        let replayed = sandbox.relive(["replay"]);
        assert_eq!((replayed.status, replayed.stdout.as_str()), (Some(125), "before\n"));
        assert_eq!(
            replayed.stderr,
            "relive: the recording ends here: the program did something that can't be recorded"
        );
    }
}
