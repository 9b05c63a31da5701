//! Tests that a seccomp filter which the program installs is in force, with the guests in `guests/seccomp`.
//!
//! A native run is the oracle, for the recording as well as for the replay.

use relive_testing::mpi::Mpi;
use relive_testing::needs;
use relive_testing::site::{Site, expect_message, messages};
use relive_testing::timed::Ended;

const SIGSYS_STATUS: i32 = 128 + 31;

/// A site with `keep.txt`, and with each guest under its name. A name that ends in `-static` is linked statically.
fn site_with(guests: &[&str]) -> Site {
    let site = Site::new();
    for name in guests {
        let (source, flag) = name.strip_suffix("-static").map_or((*name, ""), |source| (source, "-static"));
        if !flag.is_empty() {
            needs::STATIC_LIBC.require();
        }
        site.run(&format!("gcc -pthread {flag} -o {name} \"$GUESTS\"/seccomp/{source}.c")).expect_code(0);
    }
    site.write("keep.txt", "");
    site
}

/// Runs `command` natively and recorded. Both must end with `status`, print the same and leave `keep.txt`.
fn recorded(site: &Site, options: &str, command: &str, status: i32) -> Ended {
    let native = site.run(&format!("{command}; exit $?")).expect_code(status);
    let recorded =
        site.run(&format!("rm -rf t; relive record -q {options} -o t {command}; exit $?")).expect_code(status);
    assert_eq!(recorded.text(), native.text(), "{options} {command}");
    assert!(site.path("keep.txt").exists(), "{options} {command}");
    recorded
}

/// Also requires that relive says nothing while it records, and that the replay repeats the run.
fn transparent(site: &Site, options: &str, command: &str, status: i32) {
    let recorded = recorded(site, options, command, status);
    assert_eq!(messages(&recorded), [""; 0], "{options} {command}");
    assert_eq!(site.run("relive replay t; exit $?").expect_code(status).text(), recorded.text(), "{options} {command}");
}

#[test]
fn each_action_and_each_way_to_inherit_a_filter_works_at_each_level() {
    let site = site_with(&["cases"]);
    for level in ["serial", "sync", "atomics", "preloaded", "syscall"] {
        transparent(&site, &format!("--level {level}"), "./cases", 0);
    }
}

#[test]
fn they_work_in_a_static_program() {
    transparent(&site_with(&["cases-static"]), "", "./cases-static", 0);
}

#[test]
fn a_replay_dies_where_a_filter_has_killed_the_first_process() {
    let site = site_with(&["cases"]);
    for level in ["serial", "sync", "syscall"] {
        transparent(&site, &format!("--level {level}"), "./cases killed", SIGSYS_STATUS);
    }
}

#[test]
fn a_test_that_confines_itself_passes_and_keeps_its_file() {
    let site = site_with(&["no_removal", "no_removal-static"]);
    for test in ["./no_removal", "./no_removal-static"] {
        transparent(&site, "", test, 0);
        assert_eq!(site.run(&format!("relive record --keep-failed {test}")).expect_code(0).stderr, "");
        site.run(&format!("relive hunt -n 2 {test} && test -e keep.txt")).expect_code(0);
    }
}

#[test]
fn a_filter_survives_execve_from_one_level_to_another() {
    let site = site_with(&["no_removal", "no_removal-static", "deny-static"]);
    site.write("script", "rm keep.txt\n");
    site.run("chmod +x script").expect_code(0);
    for command in [
        "./no_removal rm keep.txt",
        "./no_removal-static rm keep.txt",
        "./no_removal ./deny-static 80 0x50001 rm keep.txt",
        // `execvp` needs `ENOEXEC` to start a shell.
        "./no_removal ./script",
    ] {
        transparent(&site, "", command, 1);
    }
}

#[test]
fn a_filter_sees_the_calls_of_the_dynamic_loader_and_none_of_the_runtime() {
    let site = site_with(&["deny"]);
    let (openat, prctl, pwrite64, kill_process) = (257, 157, 18, "0x80000000");
    transparent(&site, "", &format!("./deny {openat} {kill_process} true"), SIGSYS_STATUS);
    transparent(&site, "", &format!("./deny {openat} 0x50001 true"), 127);
    for own_call in [prctl, pwrite64] {
        transparent(&site, "", &format!("./deny {own_call} {kill_process} wc deny"), 0);
    }
}

#[test]
fn the_kernel_gets_the_filter_for_a_program_that_is_not_recorded() {
    let site = site_with(&["no_removal", "deny-static"]);
    let ended = recorded(&site, "--level sync", "./no_removal ./deny-static 80 0x50001 rm keep.txt", 1);
    expect_message(&ended, &["deny-static is not recorded"]);
    // This recording has ended when `rm` starts.
    site.write("late.sh", "head -c 4M /dev/urandom >/dev/null; rm keep.txt\n");
    for level in ["serial", "sync"] {
        recorded(&site, &format!("--level {level} --max-size 1M"), "./no_removal sh late.sh", 1);
    }
}

#[test]
fn an_execve_that_fails_after_the_kernel_got_the_filter_has_a_line() {
    let site = site_with(&["deny"]);
    site.run("gcc -Wl,--dynamic-linker=/no/such/loader -o broken \"$GUESTS\"/seccomp/deny.c").expect_code(0);
    let ended = recorded(&site, "", "./deny 80 0x50001 ./broken", 5);
    expect_message(&ended, &["execve has failed after the kernel got its seccomp filter"]);
    assert_eq!(site.run("relive replay t").expect_code(5).text(), "execve: ENOENT\n");
}

#[test]
fn a_listener_is_refused_with_a_line() {
    let site = site_with(&["listener"]);
    site.run("./listener").expect_code(0);
    for level in ["serial", "sync"] {
        let ended = site.run(&format!("relive record --keep-failed --level {level} ./listener")).expect_code(1);
        expect_message(&ended, &["seccomp with SECCOMP_FILTER_FLAG_NEW_LISTENER", "fails with EINVAL"]);
        expect_message(&ended, &["relive may have caused this failure"]);
        assert_eq!(site.run("relive replay").expect_code(1).text(), "listener: EINVAL\n");
    }
}

#[test(full)]
fn a_filter_is_in_force_in_a_rank() {
    let site = Mpi::Mpich.site_with("seccomp/rank.c");
    site.write("keep.txt", "");
    site.run("relive record -o t -- $MPIRUN -n 2 ./guest && test -e keep.txt && relive replay t").expect_code(0);
}
