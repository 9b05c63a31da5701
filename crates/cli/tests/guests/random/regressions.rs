//! Random programs that once failed, each named after the bug that it found.
//!
//! They run every time and with several recordings, because a failure may need a particular schedule.

use super::trial;

/// The number of recordings of each program.
const RECORDINGS: usize = 6;

fn check_regression(text: &str) {
    let interpreter = trial::interpreter();
    for _ in 0..RECORDINGS {
        if let Err(cause) = trial::check(&interpreter, text, trial::Level::Sync) {
            panic!("program {text}\n{cause}");
        }
    }
}

/// Readers of one lock can have equal timestamps, and the derived order may make one of them wait for the other.
#[test]
fn readers_with_equal_timestamps() {
    check_regression("T0{I2{I3{R0{N2}}}C0}I2{I2{R0{}}}");
}

/// A thread that takes over the mutex of a joined thread must be ordered after that thread's destructors.
#[test(full)]
fn dead_owner_that_was_joined() {
    check_regression("I2{T0{T0{K0e0}C0}}");
}

/// The process exits during the destructors of a detached thread, which has already left its start routine.
#[test(full)]
fn destructors_cut_off_by_the_end() {
    check_regression("I6{d0{K0K1}}I2{L6{}}");
}

/// A thread in a fork child reuses the stack of a thread that was running destructors in the parent. glibc leaves the
/// old thread-specific data in place.
#[test(full)]
fn data_of_a_stack_that_is_used_again() {
    check_regression("T0{K0K1}T0{K0K1}T0{K0K1}X0{T0{K0}T0{K0}T0{K0}}T0{K0K1}T0{K0K1}X0{T0{K0}T0{K0}T0{K0}}");
}

/// Compiled code tests the guard of a static itself, so a serial recording must not open it earlier than its replay.
#[test(full)]
fn a_guard_that_opens_between_two_context_switches() {
    let interpreter = trial::interpreter();
    for _ in 0..10 {
        trial::check(&interpreter, "H1H1H1I2{T2{I4{H1H2u1,206L0{u1,228}}}}", trial::Level::Chaos).unwrap();
    }
}
