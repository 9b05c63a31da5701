//! Waits whose verdict is easily wrong. The programs are in `guests/hangs`.

use super::{expect_parts, json, record_hang};
use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::{LIMIT, Site, line_of};
use std::time::Duration;

const GO_BUILD: &str = concat!("GOCACHE='", env!("CARGO_TARGET_TMPDIR"), "/go-cache' go build");

/// A site in which `$GUEST` runs this program.
pub(super) fn hanging(guest: &str) -> Site {
    let source = format!("\"$GUESTS\"/hangs/{guest}");
    let (tool, build, command) = match guest.split_once('.').unwrap() {
        (_, "c") => ("cc", format!("cc -w -g -pthread -o guest {source}"), "./guest".to_owned()),
        (_, "go") => ("go", format!("{GO_BUILD} -o guest {source}"), "./guest".to_owned()),
        (class, "java") => ("javac", format!("javac -d . {source}"), format!("java -XX:+UseSerialGC {class}")),
        _ => {
            let build = format!("cp {source} . && ln -s \"$(python3 -c 'import sys; print(sys.executable)')\" python");
            ("python3", build, format!("./python -S {guest}"))
        }
    };
    needs::program(tool).require();
    let site = Site::new().with_variable("GUEST", &command);
    site.run(&build).expect_code(0);
    site
}

/// Like [`record_hang`], for ranks, which do not sleep while they wait.
pub(crate) fn record_hanging_job(site: &Site, arguments: &str, dots: usize) {
    /// Lets the ranks enter their calls, and their other threads come to rest.
    const SETTLING: Duration = Duration::from_millis(300);
    let mut running = site.start(&format!("rm -rf T; exec relive record {arguments}"));
    assert!(running.wait_until(LIMIT, |it| it.stdout_so_far().split(|&byte| byte == b'.').count() > dots));
    std::thread::sleep(SETTLING);
    site.run(&format!("kill -TERM {}", running.pid())).expect_code(0);
    running.wait(LIMIT);
}

fn at(guest: &str, comment: &str) -> String {
    let mark = if guest.contains(".py") { "#" } else { "//" };
    format!("{guest}:{}", line_of(&format!("hangs/{guest}"), &format!("{mark} {comment}")))
}

fn locks_of_hang(site: &Site, kind: &str, code: i32) -> String {
    record_hang(site, &format!("-o {kind} -- $GUEST {kind}"), 1, 0);
    site.run(&format!("relive locks {kind}")).expect_code(code).text()
}

#[test]
fn a_woken_thread_needs_its_mutex_and_an_initialiser_its_thread() {
    let site = hanging("threads.c");
    expect_parts(&locks_of_hang(&site, "woken", 66), &["cycle: thread 0 -> join -> thread 0.0 -> mutex -> thread 0"]);
    expect_parts(&locks_of_hang(&site, "once", 66), &["cycle: thread 0 -> once -> thread 0.0 -> mutex -> thread 0"]);
}

#[test(full)]
fn waits_that_the_log_does_not_explain_are_undecided() {
    let site = hanging("threads.c");
    expect_parts(&locks_of_hang(&site, "pipe", 0), &["can't tell", "system call read", "Undecided"]);
    expect_parts(&locks_of_hang(&site, "writer", 0), &["can't tell", "thread 0 waits for rwlock table", "Undecided"]);
}

#[test(full)]
fn a_hunt_waits_for_a_signal_only_if_a_timer_is_set() {
    let site = hanging("threads.c");
    site.run("relive hunt -n 1 $GUEST alarm").expect_code(0);
    let hunted = site.run("relive hunt -n 1 --timeout 1h $GUEST no-alarm").expect_code(66);
    expect_parts(&hunted.stderr, &["the program deadlocked", "semaphore rung"]);
}

#[test(full)]
fn a_cycle_that_a_timers_handler_may_leave_is_only_possible() {
    let site = hanging("broken_cycle.c").with_variable("DELAY", "3600");
    for source in ["alarm", "setitimer", "timer", "exec"] {
        expect_parts(
            &locks_of_hang(&site, source, 66),
            &[
                "possible cycle: thread ",
                "Lock-order inversion: second -> first -> second",
                "has armed a timer",
                "Undecided",
            ],
        );
    }
    for source in ["none", "disarmed", "sleeper"] {
        expect_parts(&locks_of_hang(&site, source, 66), &["Deadlock: 2 threads", "cycle: thread "]);
    }
    site.run("DELAY=3 relive hunt -n 1 $GUEST alarm").expect_code(0);
}

#[test(full)]
fn a_signal_or_a_third_thread_may_break_a_cycle_in_python() {
    let site = hanging("broken_cycle.py").with_variable("DELAY", "3600");
    for how in ["alarm", "process", "lent"] {
        let parts = ["possible cycle: thread 0", &at("broken_cycle.py", "waits"), "Undecided"];
        expect_parts(&locks_of_hang(&site, how, 0), &parts);
    }
    site.run("DELAY=5 relive hunt -n 1 -- $GUEST alarm").expect_code(0);
    // A parent that only waits sends no signal.
    let hunted = site.run("relive hunt -n 1 --timeout 1h -- sh -c '$GUEST never; exit'").expect_code(66);
    expect_parts(&hunted.stderr, &["the program deadlocked", "Deadlock: 2 threads", "cycle: thread 0"]);
}

#[test(full)]
fn a_server_may_wait_for_its_parent_to_end_it() {
    hanging("stopped_server.c").run("relive hunt -n 1 $GUEST").expect_code(0);
}

#[test(long)]
fn a_java_thread_may_wait_for_a_shutdown_hook() {
    let site = hanging("Hooked.java");
    let hunted = site.run("relive hunt -n 1 --timeout 10s -- sh -c '$GUEST & sleep 3600; kill $!'").expect_code(66);
    expect_parts(&hunted.stderr, &["took over", "can't tell", "CountDownLatch.await"]);
}

/// This is how Ctrl-C or `timeout` ends a Java program that hangs.
#[test]
fn a_signal_for_a_handler_that_was_installed_during_the_wait_replays() {
    let site = hanging("late_handler.c");
    for level in ["sync", "serial"] {
        site.run(&format!("relive record --level {level} -o {level} $GUEST")).expect_code(0);
        assert_eq!(site.run(&format!("relive replay {level}")).expect_code(0).text(), "handled\n");
    }
}

#[test(full)]
fn another_goroutine_may_unlock_a_mutex() {
    let site = hanging("goroutines.go");
    let parts = ["possible cycle: goroutine 1 -> main.flushing", "another thread may release it", "Undecided"];
    expect_parts(&locks_of_hang(&site, "handed-over", 0), &parts);
    site.run("relive locks --for-hunt handed-over").expect_code(0);
    expect_parts(&locks_of_hang(&site, "lent", 0), &["possible cycle: goroutine 1 -> main.till", "Undecided"]);
    site.run("relive locks --for-hunt lent").expect_code(0);
}

#[test(full)]
fn goroutines_that_are_left_at_the_exit_are_listed() {
    let site = hanging("goroutines.go");
    let [stuck, leaked] = ["stuck", "leaked"].map(|comment| at("goroutines.go", comment));
    site.run("relive record -o C $GUEST cycle-at-exit").expect_code(1);
    for command in ["relive locks C", "relive why C"] {
        let parts = ["Deadlock: 2 threads", "cycle: goroutine", &stuck, "Also blocked", &leaked];
        expect_parts(&site.run(command).expect_code(66).text(), &parts);
    }
    for (kind, verdict) in [("gives-up", "Undecided"), ("leaks", "No deadlock")] {
        let report = site.run(&format!("relive record -o {kind} $GUEST {kind}; relive locks {kind}"));
        expect_parts(&report.expect_code(0).text(), &["when the process ended", &leaked, verdict]);
    }
}

#[test(long)]
fn a_ticker_that_no_goroutine_reads_hides_no_deadlock() {
    let hunted = hanging("goroutines.go").run("relive hunt -n 1 --seed 1 --timeout 3s $GUEST ticker").expect_code(66);
    expect_parts(&hunted.stderr, &["the program deadlocked", &at("goroutines.go", "leaked")]);
}

#[test(full)]
fn a_writer_that_waits_is_no_holder() {
    let site = hanging("goroutines.go");
    let [reads, writes, again] = ["reads", "writes", "again"].map(|comment| at("goroutines.go", comment));
    let parts =
        ["cycle: goroutine 1 -> main.index -> ", &again, "is ahead of it", &writes, "goroutine 1 holds it", &reads];
    expect_parts(&site.run("relive record -o T $GUEST writer; relive why T").expect_code(66).text(), &parts);
}

#[test(full)]
fn a_python_queue_has_no_holder() {
    let report = locks_of_hang(&hanging("threads.py"), "queue", 0);
    expect_parts(&report, &["waits for lock turn", "waits in jobs.get()", "Undecided"]);
}

#[test(full)]
fn a_python_test_that_gives_up_shows_its_deadlock() {
    let site = hanging("threads.py");
    let report = site.run("relive record -o T -- $GUEST crosses; relive locks T").expect_code(66).text();
    expect_parts(&report, &["Deadlock: 2 threads", "cycle: thread 0.", &at("threads.py", "crossed")]);
    // A thread may take a lock twice in order to wait until another one releases it.
    let report = site.run("relive record -o U -- $GUEST nests; relive locks U").expect_code(0).text();
    expect_parts(&report, &["possible cycle: thread 0.0", &at("threads.py", "stuck"), "Undecided"]);
}

#[test(full)]
fn the_replay_of_a_saved_server_leaves_its_waits_to_locks() {
    let site = hanging("threads.py");
    let record = "relive record --keep-last 1h -o T -- $GUEST queue >out & until [ -s out ]; do sleep 0.05; done";
    site.run(&format!("{record}; relive save T -o S; saved=$?; kill $!; wait; exit $saved")).expect_code(0);
    let said = site.run("relive replay S").stderr;
    assert!(said.contains("to see where its threads waited: relive locks ") && !said.contains("Blocked"), "{said}");
}

#[test(long)]
fn a_java_thread_in_a_compiled_wait_holds_no_monitor() {
    let hunted = hanging("HotWait.java").run("relive hunt -n 1 --timeout 1h -- $GUEST").expect_code(66);
    expect_parts(
        &hunted.stderr,
        &["cycle: thread \"main\" -> HotWait$Mailbox@", "thread \"clerk\" -> HotWait$Ledger@"],
    );
}

fn locks_of_job(site: &Site, kind: &str, code: i32) -> String {
    record_hanging_job(site, &format!("-o T -- $MPIRUN -n 2 ./guest {kind}"), 2);
    site.run("relive locks T").expect_code(code).text()
}

#[test(full)]
fn a_job_has_its_receives_and_messages_without_a_partner() {
    let site = Mpi::Mpich.site_with("hangs/ranks.c");
    let [wants, offers] = ["wants", "offers"].map(|comment| at("ranks.c", comment));
    let parts =
        ["MPI_Recv from rank 1 to rank 0, tag 700, 4 bytes", &wants, "not received", "tag 701, 12 bytes", &offers];
    expect_parts(&locks_of_job(&site, "tags", 66), &parts);
    let report = json(&site, "relive locks --json T", 66);
    assert_eq!([&report["pending_receives"][0]["tag"], &report["unreceived"][0]["tag"]], [700, 701]);
    expect_parts(&locks_of_job(&site, "polls", 0), &["is in MPI_Testall", &at("ranks.c", "one too many"), "Undecided"]);
}

#[test(full)]
fn a_derived_datatype_has_its_size_without_the_library() {
    for mpi in [Mpi::Mpich, Mpi::Open] {
        let report = locks_of_job(&mpi.site_with("hangs/ranks.c"), "derived", 66);
        expect_parts(&report, &["tag 2, 80 bytes", "tag 5, 40 bytes"]);
    }
}

#[test(full)]
fn a_wildcard_keeps_its_match_although_its_call_never_returns() {
    let site = Mpi::Open.site_with("hangs/ranks.c");
    for (kind, function) in [("sendrecv", "MPI_Sendrecv"), ("pending", "MPI_Ssend"), ("waitall", "MPI_Waitall")] {
        let report = locks_of_job(&site, kind, 66);
        expect_parts(
            &report,
            &[&format!("rank 0, thread 0 waits in {function}"), "rank 1, thread 0 waits in MPI_Barrier"],
        );
        assert!(!report.contains("from rank 1 to rank 0"), "{report}");
    }
}

#[test(full)]
fn ranks_that_are_all_in_one_collective_operation_are_listed_with_their_sizes() {
    let report = locks_of_job(&Mpi::Open.site_with("hangs/ranks.c"), "sizes", 0);
    let sizes = "for 4 bytes where rank 1 calls MPI_Gather with root 0 for 1 byte";
    expect_parts(
        &report,
        &["rank 0, thread 0 is in MPI_Gather", &at("ranks.c", "gathers"), "rank 1", sizes, "Undecided"],
    );
}
