//! Tests that after a timed wait a replayed thread sees the same progress of the other threads as in the recording.
//!
//! Only time orders the threads of these guests, so a replay may have to hold a thread back or make it check again.

use relive_testing::guest;
use relive_testing::replay_check::{check, check_without_retry};
use std::path::Path;

/// A command that builds the guest `name` and runs it with `arguments`.
fn with<const N: usize>(name: &'static str, arguments: [&'static str; N]) -> impl Fn(&Path) -> Vec<String> {
    move |scratch| {
        let program = guest::guest(scratch, name).to_str().expect("UTF-8").to_owned();
        std::iter::once(program).chain(arguments.map(str::to_owned)).collect()
    }
}

#[test(alone)]
fn a_thread_sees_the_recorded_progress_after_a_sleep() {
    check(true, with("timed_waits", ["10", "often", "sleep"]));
}

#[test(full, alone)]
fn the_derived_order_also_holds_other_threads_back() {
    for mode in ["often", "futex", "child"] {
        check_without_retry(with("timed_waits", ["10", mode, "sleep"]));
    }
}

#[test(full, alone)]
fn a_thread_sees_the_recorded_progress_after_a_poll_timeout() {
    for way in ["poll", "ppoll", "select", "epoll"] {
        check(true, with("timed_waits", ["10", "often", way]));
    }
}

#[test(full, alone)]
fn a_thread_repeats_timed_waits_until_it_sees_a_change() {
    for way in ["sleep", "poll", "ppoll", "select", "epoll"] {
        check(false, with("timed_waits", ["30", "until", way]));
    }
}

#[test(full, alone)]
fn a_thread_blocks_in_the_kernel_after_a_timed_wait() {
    for way in ["sleep", "poll", "ppoll", "select", "epoll"] {
        check(false, with("timed_waits", ["10", "futex", way]));
        check(false, with("timed_waits", ["10", "child", way]));
    }
}

#[test(full, alone)]
fn a_thread_spins_without_any_call_after_a_timed_wait() {
    for way in ["sleep", "poll"] {
        check(false, with("timed_waits", ["10", "spin", way]));
    }
}

#[test(full, alone)]
fn a_thread_reads_the_clock_until_it_sees_a_change() {
    for way in ["sleep", "yield", "spin", "counter", "poll"] {
        check(true, with("deadlines", ["10", way]));
    }
}
