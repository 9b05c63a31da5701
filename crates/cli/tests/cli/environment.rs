//! Tests recordings that include the program's inputs. A replay with the input files deleted, other environment
//! variables and other limits must print the same output and have no effect outside.

mod machine;
mod processors;

use crate::RELIVE;
use relive_testing::guest;
use relive_testing::guest::{guest, library};
use relive_testing::needs;
use relive_testing::replay_check::{LIMIT, check, check_async_signals, guest_with, words};
use relive_testing::runner::skip;
use relive_testing::timed::run;
use std::path::Path;
use std::process::Command;

#[test(full)]
fn a_program_gets_its_recorded_inputs() {
    check(true, guest_with("world", &["."]));
}

#[test]
fn threads_get_their_recorded_inputs() {
    check(true, guest_with("crowd", &["4", "200", "small"]));
}

#[test]
fn a_process_tree_gets_its_recorded_inputs() {
    check(true, guest_with("family", &["5"]));
}

#[test(full)]
fn processes_forked_while_threads_map_memory() {
    check(true, guest_with("forks_mapping", &["2", "200"]));
}

#[test(full)]
fn threads_that_put_guard_pages_on_their_stacks() {
    check(true, guest_with("guarded_stacks", &["40"]));
}

#[test(full)]
fn processes_that_share_files() {
    check(true, guest_with("shared_files", &["4", "300"]));
}

#[test(full)]
fn threads_that_synchronise_through_descriptors() {
    for arguments in [&["pipe", "3", "50"], &["socket", "3", "50"], &["poll", "3", "50"], &["epoll", "8", "20"]] {
        check(true, guest_with("carried", arguments));
    }
}

#[test(full)]
fn threads_that_synchronise_through_stdio_and_raw_syscalls() {
    for arguments in [
        &["stream", "3", "50"],
        &["unbuffered", "3", "50"],
        &["line", "3", "50"],
        &["syscall", "3", "50"],
        &["checked", "3", "50"],
        &["bare", "3", "50"],
    ] {
        check(true, guest_with("carried", arguments));
    }
}

#[test(full)]
fn threads_that_trigger_lazy_init_of_time_zone_and_locale() {
    for arguments in [
        &["4", "3", "localtime_r"],
        &["4", "3", "strftime"],
        &["4", "3", "mktime"],
        &["4", "3", "iconv"],
        &["4", "3", "newlocale"],
        &["4", "3", "mbrtowc"],
        &["4", "3", "strerror"],
    ] {
        check(false, guest_with("first_use", arguments));
    }
}

#[test(full)]
fn threads_that_trigger_lazy_init_of_name_services() {
    needs::SERVICES.require();
    for arguments in [
        &["4", "3", "qsort"],
        &["4", "3", "getpwnam_r"],
        &["4", "3", "getgrgid_r"],
        &["4", "3", "getservbyname_r"],
        &["4", "3", "getaddrinfo"],
        &["4", "3", "getnameinfo"],
        &["4", "3", "gethostbyname2_r"],
        &["4", "3", "gethostbyaddr_r"],
        &["4", "3", "syslog"],
        // One thread must not wait for its turn with the time zone's lock, while another needs that lock in `syslog`.
        &["8", "300", "syslog"],
    ] {
        check(false, guest_with("first_use", arguments));
    }
}

#[test(full)]
fn processes_that_use_sysv_shared_memory() {
    check(true, guest_with("segments", &["4", "100"]));
}

#[test(full)]
fn processes_that_take_turns_by_sysv_semaphores_and_messages() {
    for arguments in [&["4", "100", "down"], &["4", "100", "zero"], &["8", "1", "undo"], &["4", "100", "message"]] {
        check(false, guest_with("sets", arguments));
    }
}

#[test(full)]
fn threads_that_take_turns_by_file_locks_and_lock_files() {
    for way in ["flock", "tried", "raw", "ofd", "file", "folder"] {
        check(true, turns("threads", way));
    }
}

#[test(full)]
fn threads_that_take_turns_by_signals_that_they_wait_for() {
    for way in ["sigwait", "queued", "signalfd"] {
        check(true, turns("threads", way));
    }
}

#[test(full)]
fn processes_that_take_turns_by_locks_and_pipes() {
    for way in ["flock", "posix", "lockf", "file", "pipe"] {
        check(true, turns("processes", way));
    }
}

#[test(full)]
fn processes_that_wake_each_other_by_signals() {
    for way in ["ring", "handled"] {
        check(false, turns("processes", way));
    }
}

fn turns(participants: &'static str, way: &'static str) -> impl Fn(&Path) -> Vec<String> {
    move |scratch| {
        let program = guest(scratch, "turns").to_str().expect("UTF-8").to_owned();
        std::iter::once(program).chain([participants, "3", "30", way].map(str::to_owned)).collect()
    }
}

#[test]
fn timers_that_notify_in_new_threads() {
    check(true, guest_with("timers", &["3", "5"]));
}

#[test(full)]
fn a_killed_program_replays_all_its_output() {
    check(false, guest_with("killed", &["3"]));
}

#[test(full)]
fn processes_that_write_in_turns() {
    const KILLED: &str = "timeout -s KILL 0.5 sh -c 'n=0; while :; do n=$((n + 1)); \
        [ $((n % 10000)) = 0 ] && echo $n; done'; echo $?";
    // The processes take turns through pipes, which order nothing in a replay. In `KILLED`, the shell waits for a
    // process whose child is killed by the same signal.
    const TURNS: &str = "mkfifo p q; (for i in {1..40}; do read x; echo b$i; echo >&3; done <p 3>q) & \
        for i in {1..40}; do echo a$i; echo >&3; read x <&4; done 3>p 4<q; wait; date +%N";
    check(true, words(&["bash", "-c", TURNS]));
    check(false, words(&["sh", "-c", KILLED]));
}

#[test(full)]
fn the_shared_memory_warning_is_printed_once() {
    const TEXT: &str = "import multiprocessing as m\np = m.Pool(2)\nprint(p.map(abs, [-1, -2]))\np.close()\np.join()";
    needs::PYTHON.require();
    let folder = tempfile::tempdir().expect("a folder");
    for (trace, quiet, times) in [("t", None, 1), ("u", Some("--quiet"), 0)] {
        let mut record = Command::new(RELIVE);
        record.args(["record", "-o", trace]).args(quiet);
        record.args(["/usr/bin/python3", "-c", TEXT]).current_dir(folder.path());
        let recorded = run(&mut record, LIMIT).expect_code(0);
        assert_eq!(recorded.stderr.matches("is shared memory").count(), times, "{}", recorded.stderr);
    }
}

#[test(full)]
fn async_requests_served_by_libc_helper_threads() {
    check(true, guest_with("requests", &["3", "3"]));
}

#[test]
fn a_sysv_segment_that_existed_before_the_recording() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (program, trace) = (guest(scratch.path(), "segment_left"), scratch.path().join("trace"));
    run(Command::new(&program).arg("make"), LIMIT).expect_code(0);
    let mut record = Command::new(RELIVE);
    let recorded = run(record.args(["record", "-o"]).arg(&trace).args([&program]).arg("read"), LIMIT);
    run(Command::new(&program).arg("remove"), LIMIT).expect_code(0);
    let recorded = recorded.expect_code(0);
    assert!(recorded.stderr.contains("was already in use"), "{}", recorded.stderr);
    for _ in 0..2 {
        let replayed = run(Command::new(RELIVE).arg("replay").arg(&trace), LIMIT).expect_code(0);
        assert_eq!(replayed.text(), recorded.text());
    }
}

#[test(full)]
fn python_maps_a_file_to_write_to_it() {
    const TEXT: &str = "import mmap, os\n\
        f = open('large', 'r+b'); m = mmap.mmap(f.fileno(), 0); print(m[:30], os.urandom(3))\n\
        m[:3] = b'xyz'; m.flush(); print(m[:30], open('large', 'rb').read(30))";
    check(true, words(&["/usr/bin/python3", "-c", TEXT]));
}

#[test(full)]
fn nondeterministic_instructions_return_their_recorded_values() {
    check(true, guest_with("outside", &["0"]));
    check(true, guest_with("outside", &["4"]));
    // The guest has used those that the processor has.
    let processor = std::fs::read_to_string("/proc/cpuinfo").expect("the processor's features");
    if let Some(name) = ["rdpid", "rdrand", "rdseed"].iter().find(|name| !processor.contains(*name)) {
        skip(&format!("needs a processor with {name}"));
    }
}

#[test(full)]
fn instructions_are_patched_without_symbols_or_an_eh_frame_header() {
    check(true, |scratch| {
        let program = guest::guest_with(scratch, "outside", &["-s", "-Wl,--no-eh-frame-hdr"]);
        vec![program.to_str().expect("UTF-8").to_owned(), "2".to_owned()]
    });
}

#[test(full)]
fn generated_code_reads_the_recorded_tsc() {
    for arguments in [&["anonymous", "0"], &["protected", "3"], &["shared", "2"], &["file", "2"], &["stack", "2"]] {
        check(true, guest_with("generated", arguments));
    }
}

#[test]
fn faults_in_relocated_instructions_report_the_original_address() {
    check(true, guest_with("neighbours", &["3"]));
}

fn raw_calls(threads: &'static str) -> impl Fn(&Path) -> Vec<String> {
    move |scratch| {
        let (program, library) = (guest(scratch, "raw_calls"), library(scratch, "raw_calls"));
        [program, library]
            .map(|path| path.to_str().expect("UTF-8").to_owned())
            .into_iter()
            .chain([threads.to_owned()])
            .collect()
    }
}

#[test(full)]
fn syscall_sites_of_a_dlopened_library_are_patched() {
    for threads in ["0", "4"] {
        let said = check(true, raw_calls(threads));
        assert!(said.contains("sites e9 e9\n"), "{said}");
    }
}

#[test]
fn cat_of_files_that_are_gone() {
    check(false, words(&["cat", "small", "large"]));
}

#[test]
fn ls_of_a_folder_that_is_gone() {
    check(true, words(&["ls", "-lai", "--time-style=full-iso", "."]));
}

#[test]
fn sort_of_a_file_that_is_gone() {
    check(false, words(&["sort", "--parallel=1", "large"]));
}

#[test(full)]
fn a_shell_that_asks_for_the_time() {
    check(true, words(&["sh", "-c", "date +%N; echo $$; cat small | tr a-z A-Z; wc -c < large"]));
    // `sort` takes locks after its writes, which go to a pipe in the recording and to a file in the replay.
    check(true, words(&["sh", "-c", "sort -r large | tr a-z A-Z | tail -2; (date +%N; exit 5) | cat"]));
}

#[test(full)]
fn output_through_dev_stdout_and_dev_fd_paths() {
    const TEXT: &str = "exec >> /dev/stdout 5>&1; echo a >> /dev/stdout; cat small >> /dev/fd/1; \
        echo b | tee -a /proc/self/fd/5; echo c > /dev/null; date +%N >> /proc/thread-self/fd/1; \
        dd if=small of=/dev/stdout oflag=append conv=notrunc status=none";
    let said = check(true, words(&["bash", "-c", TEXT]));
    assert!(said.starts_with("a\none two\n") && said.contains("b\nb\n") && said.ends_with("four\n"), "{said}");
}

#[test(full)]
fn processes_killed_by_signals() {
    // Processes are killed by `SIGPIPE`, by `timeout`, by the shell before they have done anything, and by themselves.
    const TEXT: &str = "ulimit -c 0; yes | head -1; timeout 0.2 sleep 9; echo $?; sleep 9 & kill $!; wait $!; echo $?; \
        (sleep 0.1; echo a; sleep 9; echo b) & p=$!; sleep 0.4; kill $p; wait; (kill -SEGV $BASHPID); echo $?; date +%N; \
        set -m; sleep 9 & kill -STOP %1; kill -CONT %1; kill -KILL %1; wait $!; echo $?";
    check(true, words(&["bash", "-c", TEXT]));
}

#[test(full)]
fn compressors_with_threads() {
    for command in [
        &["pigz", "-p", "4", "-c", "large"][..],
        &["xz", "-T4", "--block-size=100KiB", "-c", "-k", "large"],
        &["zstd", "-q", "-T4", "-B100000", "-c", "large"],
        &["pbzip2", "-p4", "-1", "-c", "-k", "large"],
        &["lbzip2", "-n", "4", "-1", "-c", "-k", "large"],
        &["plzip", "-n", "4", "-1", "-B", "100KiB", "-c", "large"],
    ] {
        check(false, words(command));
    }
}

#[test(full)]
fn python_hashes_addresses_and_starts_programs() {
    const TEXT: &str = "import os, random, subprocess, time\n\
        print(id(object()), hash('a'), random.random(), time.time_ns(), os.urandom(4))\n\
        print(open('small').read(), subprocess.run(['wc', '-l', 'large'], capture_output=True).stdout)";
    check(true, words(&["/usr/bin/python3", "-c", TEXT]));
}

#[test(full)]
fn async_signals_replay_at_the_recorded_point() {
    for arguments in [
        &["registers", "real", "6000"][..],
        &["stack", "real", "8000"],
        &["fractions", "prof", "6000"],
        &["heap", "virtual", "12000"],
        &["global", "other", "16000"],
        &["stack", "jump", "8000"],
        &["copies", "real", "20000"],
        &["calls", "real", "12000"],
    ] {
        check_async_signals(&[], "async_signals", arguments);
    }
}

#[test(long)]
fn async_signals_replay_in_concurrent_threads() {
    for arguments in [
        &["registers", "own", "3", "10000"][..],
        &["short", "kill", "3", "20000"],
        &["memory", "prof", "3", "30000"],
        &["memory", "fork", "4", "20000"],
        &["memory", "forks", "3", "30000"],
    ] {
        check_async_signals(&[], "async_signals_threads", arguments);
    }
}

#[test(full)]
fn async_signals_replay_in_thread_destructors() {
    check_async_signals(&[], "async_signals_destructor", &["4"]);
}

#[test(full)]
fn async_signals_replay_under_translation() {
    check_async_signals(&["--dbi"], "async_signals", &["registers", "real", "2500"]);
    check_async_signals(&["--dbi"], "async_signals_threads", &["memory", "prof", "3", "7000"]);
}

#[test(long)]
fn async_signals_replay_in_libraries_and_fault_handlers() {
    for arguments in [
        &["library", "own", "3", "12000"][..],
        &["faults", "prof", "3", "12000"],
        // The fault handler does the same each time, so only a count distinguishes the signals that interrupt it.
        &["handlers", "prof", "2", "3000"],
        &["mixed", "own", "4", "8000"],
        &["mixed", "fork", "4", "12000"],
    ] {
        check_async_signals(&[], "async_signals_threads", arguments);
    }
}

#[test(full)]
fn async_signals_replay_in_starting_and_exiting_threads() {
    for arguments in [&["300"][..], &["300", "nested"], &["100", "masks"]] {
        check(true, guest_with("dying", arguments));
    }
}

#[test(full)]
fn an_alarm_interrupts_python_at_the_recorded_point() {
    const TEXT: &str = "import signal\n\
        n = 0\n\
        def h(*a): print('alarm', n)\n\
        signal.signal(signal.SIGALRM, h)\n\
        signal.setitimer(signal.ITIMER_REAL, .05, .05)\n\
        while n < 3000000: n += 1\n\
        signal.setitimer(signal.ITIMER_REAL, 0)\n\
        print(n)";
    check(true, words(&["/usr/bin/python3", "-c", TEXT]));
}

#[test(full)]
fn perl_counts_words() {
    const TEXT: &str =
        "$n{$_}++ for map { split } <>; print join(' ', map { \"$_ $n{$_}\" } (keys %n)[0..9]), \" $$ @{[{}]}\\n\"";
    check(true, words(&["perl", "-e", TEXT, "small", "large"]));
}

#[test(full)]
fn find_tar_and_a_compressor() {
    needs::program("tar").require();
    needs::program("zstd").require();
    check(false, words(&["find", "/usr/include/linux", "-name", "*.h", "-size", "+20k"]));
    check(
        true,
        words(&[
            "sh",
            "-c",
            "tar -c small large | zstd -q -T2 | tee packed | wc -c; date +%N; zstd -d < packed | tar -t",
        ]),
    );
}

#[test(full)]
fn gcc_compiles_and_links() {
    const TEXT: &str =
        "printf 'int main(void){return 7;}' > p.c && gcc -O1 -v -o p p.c 2>&1 | grep -c /tmp/cc; md5sum < p; echo $$";
    check(true, words(&["sh", "-c", TEXT]));
}

#[test(full)]
fn git_on_a_repository() {
    needs::program("git").require();
    let identity = "-c user.name=a -c user.email=b";
    let command = format!("git init -q . && git add small large && git {identity} commit -q -m one && git log --stat");
    check(true, move |_| ["sh", "-c", &command].map(str::to_owned).to_vec());
}

#[test]
fn sqlite_keeps_a_table() {
    const TEXT: &str =
        "create table t(a); insert into t select random() from (values(1),(2),(3)); select * from t order by a;";
    check(true, words(&["sqlite3", "file", TEXT]));
}

#[test(full)]
fn memory_does_not_grow_with_the_trace() {
    /// Makes 20 MiB of small reads, whose data goes into the event stream. Only a few pages of the stream may stay
    /// resident in the program.
    const TEXT: &str = "def resident():\n \
        return int(open('/proc/self/status').read().split('RssFile:')[1].split()[0])\n\
        dice = open('/dev/urandom', 'rb', buffering=0)\nbefore = resident()\nfor _ in range(42000): last = dice.read(500)\n\
        print(resident() - before, last.hex())";
    const GROWTH_MAX_KIB: i64 = 5 << 10;
    let printed = check(true, words(&["/usr/bin/python3", "-c", TEXT]));
    let grown = printed.split(' ').next().and_then(|kib| kib.parse().ok()).expect("a number");
    assert!((-GROWTH_MAX_KIB..GROWTH_MAX_KIB).contains(&grown), "by {grown} KiB");
}
