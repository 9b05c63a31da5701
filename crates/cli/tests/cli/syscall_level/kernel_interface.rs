//! Tests programs that use the kernel in ways that libc's wrappers do not.

use super::{built, expect, replays};
use relive_testing::needs;
use relive_testing::site::Site;

const FORCED: &str = "--level syscall";

fn guest(name: &str) -> Site {
    built("gcc", &format!("any_binary/{name}.c"))
}

/// Checks that `command` runs as it does natively when it is recorded with each of the `flags`, and replays.
fn runs_as_natively(site: &Site, command: &str, flags: &[&str]) {
    let native = site.run(&format!("{command}; exit $?"));
    for flags in flags {
        let recorded = replays(site, &format!("{flags} {command}"));
        assert_eq!((recorded.code, recorded.text()), (native.code, native.text()), "{flags} {command}");
    }
}

#[test(full)]
fn threads_below_the_pthread_interface_replay() {
    for name in ["async_cancel", "exit_word", "raw_clone", "robust_inheriting_mutex"] {
        runs_as_natively(&guest(name), "./p", &["", FORCED]);
    }
}

#[test(full)]
fn rare_uses_of_descriptors_and_mappings_replay() {
    for name in ["borrowed_stdout", "descriptors", "exec_from_memory", "grow_library_mapping"] {
        runs_as_natively(&guest(name), "./p", &["", FORCED]);
    }
    runs_as_natively(&guest("guard_on_file"), "./p /etc/passwd", &["", FORCED]);
}

#[test(full)]
fn all_futex_operations_replay() {
    let site = guest("futex_operations");
    for case in ["waitv", "wait2", "wake2", "requeue2", "requeue", "wake_op"] {
        runs_as_natively(&site, &format!("./p {case}"), &["", FORCED]);
    }
}

#[test(full)]
fn a_thread_id_in_a_futex_gets_the_advice_that_works() {
    for (name, command) in [("mutex_owner", "./p"), ("futex_operations", "./p pi")] {
        let site = guest(name);
        expect(&site, &format!("relive record --level preloaded -o t {command} && relive replay t"), 125, &[FORCED]);
        replays(&site, command).expect_code(0);
    }
}

#[test(full)]
fn what_no_level_records_is_named() {
    for (name, warning) in [("proc_mem_write", "another process's memory"), ("procmap_query", "PROCMAP_QUERY")] {
        let site = guest(name);
        for flags in ["", FORCED] {
            expect(&site, &format!("relive record {flags} ./p"), 0, &[warning, "--order-only"]);
        }
        runs_as_natively(&site, "./p", &["--order-only"]);
    }
}

#[test]
fn a_seccomp_filter_takes_effect() {
    let recorded = replays(&built("gcc -static", "any_binary/seccomp.c"), "./p").expect_code(128 + 31);
    assert_eq!(recorded.text(), "18\n1102\n");
}

#[test(full)]
fn signals_end_threads_and_processes_as_they_do_natively() {
    needs::NAMESPACES.require();
    for guest in
        ["first_recording/pid_namespace_crash.c", "first_recording/waitid.c", "transparency/sigsys_to_thread.c"]
    {
        runs_as_natively(&built("gcc", guest), "./p", &[FORCED]);
    }
}
