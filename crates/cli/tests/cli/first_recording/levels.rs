//! The default level replays, takes no feature away, and the serial level copes with unusual programs.

use super::{build, record_and_replay, run, sandbox_with};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

/// Checks the exit status and the start of the output of a guest, by default and through the preloaded library.
#[track_caller]
fn check(file: &str, status: i32, output: &str) -> Sandbox {
    let sandbox = sandbox_with(file, "");
    for level in ["serial", "preloaded"] {
        let recorded = record_and_replay(&sandbox, level, &["./p"]);
        assert_eq!(recorded.status, Some(status), "{level}: {}", recorded.stderr);
        assert!(recorded.stdout.starts_with(output), "{level}: {}", recorded.stdout);
        assert!(!recorded.stderr.contains("record with --level"), "{level}: {}", recorded.stderr);
    }
    sandbox
}

#[test(full)]
fn a_pool_of_cpp_replays_with_futures_and_without() {
    for flags in ["-O1 -DFUTURES", ""] {
        let sandbox = sandbox_with("future_pool.cpp", flags);
        assert_eq!(record_and_replay(&sandbox, "serial", &["./p"]).stdout, "10000\n");
        assert!(run(&sandbox, "relive races -q").stdout.starts_with("no data races"));
    }
}

#[test(full)]
fn live_races_are_found_in_turns_and_in_parallel() {
    let sandbox = sandbox_with("racy_counter.c", "");
    for flags in ["", "--level sync"] {
        let found = sandbox.shell(&format!("\"$RELIVE\" races --live {flags} -- env ./p"));
        assert_eq!(found.status, Some(66), "{}", found.stderr);
    }
}

#[test(full)]
fn processes_that_share_memory_take_turns() {
    let recorded = record_and_replay(&sandbox_with("shared_tickets.c", ""), "serial", &["./p"]);
    assert_eq!(recorded.stdout.lines().map(|line| line.parse::<u32>().unwrap()).sum::<u32>(), 10_000_000);
    check("shared_futex_before_threads.c", 0, "woken: 0\n");
}

#[test(full)]
fn a_serial_trace_of_the_preloaded_library_replays_with_an_added_print() {
    for flags in ["-fopenmp", "-fopenmp -no-pie"] {
        let sandbox = sandbox_with("added_print.c", flags);
        record_and_replay(&sandbox, "preloaded", &["./p"]);
        build(&sandbox, "added_print.c", &format!("{flags} -DMORE"));
        let replayed = run(&sandbox, "relive replay --allow-rebuilt");
        assert_eq!(replayed.stdout, "63\n");
        assert!(
            replayed.stderr.contains("at the sync level") && replayed.stderr.ends_with("added 5"),
            "{}",
            replayed.stderr
        );
    }
}

#[test(full)]
fn such_a_trace_with_signals_replays_under_ptrace() {
    needs::GDB.require();
    let sandbox = sandbox_with("failed_create.c", "");
    run(&sandbox, "relive record --level preloaded ./p signals");
    let debugged = run(&sandbox, "relive replay --gdb --ptrace --gdb-batch --gdb-command run");
    assert!(debugged.stdout.contains("500 jobs") && debugged.stdout.contains("exited normally"), "{}", debugged.stderr);
}

#[test(full)]
fn failed_thread_creations_replay() {
    let sandbox = check("failed_create.c", 0, "500 jobs");
    for level in ["serial", "preloaded"] {
        assert_eq!(record_and_replay(&sandbox, level, &["./p", "signals"]).stdout, "500 jobs were not pinned\n");
    }
}

#[test]
fn a_failed_spawn_replays_in_a_single_process() {
    let sandbox = check("failed_spawn.c", 0, "error 2\n");
    assert_eq!(run(&sandbox, "relive replay --process 0").stdout, "error 2\n");
}

#[test(full)]
fn processes_in_a_pid_namespace_replay() {
    needs::NAMESPACES.require();
    check("pid_namespace_crash.c", 0, "the sandbox died of signal 11\n");
    let sandbox = check("pid_namespace_orphan.c", 0, "the sandbox has ended\n");
    build(&sandbox, "shared_tickets.c", "");
    let nested = run(&sandbox, "unshare -Ur $RELIVE record -o nested unshare -pf ./p");
    assert_eq!(nested.stdout.lines().count(), 2, "{}", nested.stderr);
    assert_eq!(run(&sandbox, "relive replay nested").stdout, nested.stdout);
}

#[test(full)]
fn a_new_thread_does_not_wait_for_a_whole_slice_of_system_calls() {
    let recorded = record_and_replay(&sandbox_with("serial_short_threads.c", ""), "serial", &["./p"]);
    let calls: u32 = recorded.stdout.trim().parse().unwrap();
    assert!(calls < 50_000, "{calls} calls while 200 threads ran");
}

#[test(full)]
fn children_of_a_process_with_shared_memory_exec() {
    check("exec_with_shared_memory.c", 0, "done\n");
}

#[test]
fn waitid_reaps_a_killed_child() {
    check("waitid.c", 0, "owner died: 1\n");
}

#[test(full)]
fn a_signal_interrupts_a_spin_lock() {
    check("signal_in_spin_lock.c", 3, "stuck\n");
}

#[test]
fn a_signal_arrives_when_sigsuspend_restores_the_mask() {
    check("second_signal_after_suspend.c", 0, "tick\nstop\n");
}

#[test]
fn a_threads_cpu_clock_has_its_recorded_id() {
    check("thread_cpu_clock.c", 0, "clock -");
}

#[test]
fn a_large_sparse_file_is_mapped() {
    check("big_sparse_mapping.c", 0, "1\n1 0\n");
}

#[test]
fn a_spawned_child_leaves_its_parents_handlers() {
    check("handler_after_spawn.c", 0, "handled\nhandled\n");
}

#[test]
fn the_heap_stays_where_it_is_when_a_non_pie_program_grows() {
    let script = r#"printf %s 'char data[N]; int main(void) { __builtin_printf("%p\n", __builtin_malloc(1)); }' > p.c
        gcc -no-pie -DN=1 p.c -o p; sleep 0.05; relive record --parallel ./p
        gcc -no-pie -DN=99999 p.c -o p; relive replay --allow-rebuilt"#;
    let printed = run(&Sandbox::new(), script).stdout;
    assert!(matches!(printed.lines().collect::<Vec<_>>()[..], [first, second] if first == second), "{printed}");
}

#[test(full)]
fn git_replays_although_its_threads_race() {
    needs::program("git").require();
    let sandbox = Sandbox::new();
    run(&sandbox, "git init -q; for n in $(seq 50); do seq $n 999 > f$n; done; git add f*");
    let grep = record_and_replay(&sandbox, "serial", &["git", "grep", "--cached", "--threads=4", "-c", "7"]);
    assert_eq!(grep.stdout.lines().count(), 50, "{}", grep.stderr);
    let script = "git ls-files -s | cut -d' ' -f2 | git pack-objects -q --stdout > all.pack
        relive record git index-pack --threads=4 all.pack";
    let indexed = run(&sandbox, script);
    assert_eq!(run(&sandbox, "relive replay").stdout, indexed.stdout);
}
