//! Tests the edges of OpenMP's constructs, with all tasks in one thread.

use crate::openmp::{Dependence, Member, NewTask, OpenMp, TaskStack};
use crate::{Clock, Clocks};
use alloc::vec::Vec;

const ROUTINE: u64 = 0x1000;

/// Runs `program` in a parallel region, with this many slots for tasks.
fn in_region(slots: u32, program: impl FnOnce(&mut Member<'_>)) {
    let (clocks, openmp) = (Clocks::new(1 + slots), OpenMp::new(1..1 + slots));
    assert_eq!(clocks.start(0), Ok(()));
    let mut member = Member { openmp: &openmp, clocks: &clocks, thread: 0, stack: &mut TaskStack::default() };
    member.fork([1, 2]);
    assert!(member.begin_implicit_task([1, 2]));
    program(&mut member);
}

fn now(member: &Member<'_>) -> Clock {
    member.clocks.current(0)
}

fn create(member: &mut Member<'_>, address: u64, dependences: &[(u64, bool)]) {
    let dependences = dependences.iter().map(|&(address, writes)| Dependence { address, writes }).collect();
    let task = member.create_task(NewTask { routine: ROUTINE, dependences, ..NewTask::default() });
    member.place_task(&task, address..address + 1);
}

/// Runs the task at `address`, and returns the clock of its body.
fn run(member: &mut Member<'_>, address: u64) -> Clock {
    assert!(member.begin_task(ROUTINE, address, None));
    let body = now(member);
    member.end_task();
    body
}

fn is_after(later: &Clock, earlier: &Clock) -> bool {
    later.happens_after(earlier.epoch())
}

#[test]
fn siblings_are_concurrent_until_the_taskwait() {
    in_region(4, |member| {
        let before = now(member);
        create(member, 1, &[]);
        create(member, 2, &[]);
        let between = now(member);
        let [first, second] = [run(member, 1), run(member, 2)];
        assert!(is_after(&first, &before) && !is_after(&first, &between));
        assert!(!is_after(&second, &first) && !is_after(&now(member), &first));
        member.wait_for_children();
        assert!(is_after(&now(member), &first) && is_after(&now(member), &second));
    });
}

#[test]
fn dependences_order_a_writer_with_readers_but_not_two_readers() {
    in_region(4, |member| {
        for (address, writes) in [(1, true), (2, false), (3, false), (4, true)] {
            create(member, address, &[(64, writes)]);
        }
        let [writer, reader, other_reader, last] = [1, 2, 3, 4].map(|address| run(member, address));
        assert!(is_after(&reader, &writer) && is_after(&other_reader, &writer) && !is_after(&other_reader, &reader));
        assert!(is_after(&last, &reader) && is_after(&last, &other_reader));
    });
}

#[test]
fn a_taskgroup_waits_for_grandchildren_and_a_taskwait_does_not() {
    in_region(4, |member| {
        member.begin_group();
        create(member, 1, &[]);
        assert!(member.begin_task(ROUTINE, 1, None));
        create(member, 2, &[]);
        member.end_task();
        let grandchild = run(member, 2);
        member.wait_for_children();
        assert!(!is_after(&now(member), &grandchild));
        member.end_group();
        assert!(is_after(&now(member), &grandchild));
    });
}

#[test]
fn a_task_without_a_free_slot_follows_the_oldest_task() {
    in_region(2, |member| {
        (1..=3).for_each(|address| create(member, address, &[]));
        let tasks: Vec<Clock> = (1..=3).map(|address| run(member, address)).collect();
        assert!(is_after(&tasks[2], &tasks[0]) && !is_after(&tasks[2], &tasks[1]));
    });
}
