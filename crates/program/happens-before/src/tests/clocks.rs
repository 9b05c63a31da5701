//! Tests each primitive: the happens-before edges that it creates and the segments that it ends.

use super::detect::exact_low_water;
use crate::{AddThreadError, Clocks, Epoch, THREADS_MAX};
use alloc::{vec, vec::Vec};

/// Threads 0 to `count - 1`, all created by thread 0.
fn threads(count: u32) -> Clocks {
    let clocks = Clocks::new(count.max(16));
    clocks.start(0).unwrap();
    for child in 1..count {
        clocks.create(0, child).unwrap();
    }
    clocks
}

fn now(clocks: &Clocks, thread: u32) -> Epoch {
    clocks.current(thread).epoch()
}

#[test]
fn a_lock_that_brings_nothing_new_ends_no_segment() {
    let clocks = threads(2);
    assert!(clocks.acquire(1, 7).is_none());
    let first = now(&clocks, 1);
    clocks.release(1, 7);
    assert_eq!(now(&clocks, 1).time(), first.time() + 1);
    assert!(clocks.acquire(1, 7).is_none());
    clocks.release(1, 7);
    let ended = clocks.acquire(0, 7).unwrap();
    assert!(!ended.happens_after(first) && clocks.current(0).happens_after(first));
    clocks.release(0, 7);
    assert!(clocks.acquire(0, 7).is_none());
}

#[test]
fn a_release_does_not_publish_later_segments() {
    let clocks = threads(2);
    clocks.release(0, 7);
    let later = now(&clocks, 0);
    assert!(clocks.acquire(1, 7).is_some());
    assert!(!clocks.current(1).happens_after(later));
}

#[test]
fn rwlock_orders_readers_with_writers_but_not_with_readers() {
    let clocks = threads(4);
    let (writer, reader) = (now(&clocks, 1), now(&clocks, 2));
    clocks.release(1, 7);
    assert!(clocks.acquire_shared(2, 7).is_some());
    assert!(clocks.current(2).happens_after(writer));
    clocks.release_shared(2, 7);
    assert!(clocks.acquire_shared(3, 7).is_some());
    assert!(clocks.current(3).happens_after(writer) && !clocks.current(3).happens_after(reader));
    assert!(clocks.acquire(3, 7).is_some());
    assert!(clocks.current(3).happens_after(reader));
    clocks.release(3, 7);
    assert!(clocks.acquire_shared(1, 7).is_some());
    assert!(clocks.current(1).happens_after(reader));
}

#[test]
fn posts_accumulate() {
    let clocks = threads(4);
    let posts = [now(&clocks, 1), now(&clocks, 2)];
    clocks.release(1, 7);
    clocks.release(2, 7);
    assert!(clocks.acquire(3, 7).is_some());
    assert!(posts.iter().all(|&post| clocks.current(3).happens_after(post)));
    assert!(clocks.acquire(3, 7).is_none());
}

#[test]
fn a_store_hides_what_was_there() {
    let clocks = threads(4);
    let (hidden, seen) = (now(&clocks, 1), now(&clocks, 2));
    clocks.store(1, 7);
    clocks.store(2, 7);
    assert!(clocks.acquire(3, 7).is_some());
    assert!(clocks.current(3).happens_after(seen) && !clocks.current(3).happens_after(hidden));
}

#[test]
fn read_modify_write_acquires_and_releases() {
    let clocks = threads(4);
    let (first, second) = (now(&clocks, 1), now(&clocks, 2));
    clocks.acquire_release(1, 7);
    clocks.acquire_release(2, 7);
    assert!(clocks.current(2).happens_after(first));
    assert!(clocks.acquire(3, 7).is_some());
    assert!(clocks.current(3).happens_after(first) && clocks.current(3).happens_after(second));
}

#[test]
fn a_slow_thread_does_not_acquire_the_next_generation() {
    for parties in [Some(2), None] {
        let clocks = threads(3);
        clocks.arrive(1, 7, parties);
        clocks.arrive(2, 7, parties);
        assert!(clocks.depart(1, 7).is_some());
        let between = now(&clocks, 1);
        clocks.arrive(1, 7, parties);
        assert!(clocks.depart(2, 7).is_some());
        assert!(!clocks.current(2).happens_after(between));
        clocks.arrive(2, 7, parties);
        assert!(clocks.depart(2, 7).is_some());
        assert!(clocks.current(2).happens_after(between));
        assert!(clocks.depart(1, 7).is_some());
    }
}

#[test]
fn generations_of_different_threads_may_overlap() {
    let clocks = threads(5);
    let (first, second) = (now(&clocks, 1), now(&clocks, 3));
    for thread in 1..5 {
        clocks.arrive(thread, 7, Some(2));
    }
    assert!(clocks.depart(4, 7).is_some() && clocks.depart(2, 7).is_some());
    assert!(clocks.current(4).happens_after(second) && !clocks.current(4).happens_after(first));
    assert!(clocks.current(2).happens_after(first) && !clocks.current(2).happens_after(second));
}

#[test]
fn departure_without_arrival_acquires_nothing() {
    let clocks = threads(3);
    clocks.arrive(1, 7, None);
    assert!(clocks.depart(2, 7).is_none() && clocks.depart(2, 8).is_none());
}

#[test]
fn create_and_join_add_edges() {
    let clocks = Clocks::new(16);
    clocks.start(0).unwrap();
    let before = now(&clocks, 0);
    clocks.create(0, 1).unwrap();
    let after = now(&clocks, 0);
    assert!(clocks.current(1).happens_after(before) && !clocks.current(1).happens_after(after));
    let child = now(&clocks, 1);
    clocks.end(1);
    assert!(!clocks.current(0).happens_after(child));
    assert!(clocks.join(0, 1).is_some());
    assert!(clocks.current(0).happens_after(child));
    assert!(clocks.join(0, 1).is_none());
}

#[test]
fn a_thread_number_is_reused_only_after_its_end() {
    let clocks = threads(3);
    let former = now(&clocks, 1);
    assert_eq!(clocks.create(0, 1), Err(AddThreadError::InUse));
    clocks.end(1);
    assert_eq!(clocks.create(0, 1), Err(AddThreadError::InUse));
    assert_eq!(clocks.start(1), Err(AddThreadError::InUse));
    assert!(clocks.join(0, 1).is_some());
    assert_eq!(clocks.create(2, 1), Err(AddThreadError::InUse));
    let creator = now(&clocks, 0);
    assert_eq!(clocks.create(0, 1), Ok(()));
    assert_eq!(now(&clocks, 1).time(), former.time() + 1);
    assert!(clocks.current(1).happens_after(former) && clocks.current(1).happens_after(creator));
    assert!(!clocks.current(0).happens_after(now(&clocks, 1)));
    assert_eq!(clocks.create(0, THREADS_MAX), Err(AddThreadError::TooMany));
}

#[test]
fn a_forgotten_object_brings_nothing() {
    let clocks = threads(2);
    for key in [100, 200, 1 << 40] {
        clocks.release(0, key);
    }
    clocks.arrive(0, 150, None);
    clocks.forget(100);
    assert!(clocks.acquire(1, 100).is_none());
    clocks.forget_range(101..u64::MAX);
    assert!(clocks.acquire(1, 200).is_none() && clocks.acquire(1, 1 << 40).is_none());
    assert!(clocks.depart(0, 150).is_none());
    clocks.release(0, 300);
    clocks.forget_range(200..300);
    assert!(clocks.acquire(1, 300).is_some());
}

#[test]
fn memory_of_objects_is_given_back() {
    let clocks = threads(3);
    let before = clocks.bytes();
    for key in 0..10_000 {
        clocks.release(1, key * 64);
    }
    let many = clocks.bytes();
    assert!(many > before + 10_000 * 16);
    // Thread 0 has not acquired any of the releases yet.
    let low_water = exact_low_water(&clocks);
    clocks.sweep(&low_water);
    assert!(clocks.acquire(2, 0).is_some() && clocks.acquire(0, 640).is_some());
    for thread in [0, 2] {
        drop(clocks.acquire(thread, 9_999 * 64));
    }
    let low_water = exact_low_water(&clocks);
    clocks.sweep(&low_water);
    assert!(clocks.bytes() < before + 1000, "{} of {many} bytes are left", clocks.bytes());
}

#[test]
#[should_panic(expected = "thread 9 is not registered")]
fn an_unknown_thread_is_a_broken_invariant() {
    threads(2).release(9, 1);
}

#[test]
#[should_panic(expected = "thread 1 has ended")]
fn an_ended_thread_does_nothing() {
    let clocks = threads(2);
    clocks.end(1);
    clocks.release(1, 1);
}

#[test]
fn a_thread_is_sole_after_joining_all_others() {
    let clocks = threads(3);
    assert!(!clocks.is_sole_thread(0));
    clocks.end(1);
    assert!(clocks.join(0, 1).is_some());
    assert!(!clocks.is_sole_thread(0));
    clocks.release(2, 7);
    clocks.end(2);
    assert!(!clocks.is_sole_thread(0));
    // The lock does not order what thread 2 did between that release and its end.
    assert!(clocks.acquire(0, 7).is_some());
    assert!(!clocks.is_sole_thread(0));
    assert!(clocks.join(0, 2).is_some());
    assert!(clocks.is_sole_thread(0));
    clocks.forget_thread(2);
    assert!(clocks.is_sole_thread(0));
    clocks.create(0, 3).unwrap();
    assert!(!clocks.is_sole_thread(0));
}

#[test]
fn release_returns_its_epoch_only_if_it_covers_all_releases() {
    let clocks = threads(4);
    let first = clocks.release(1, 7).unwrap();
    assert!(!clocks.current(2).happens_after(first));
    clocks.release(1, 8);
    assert!(clocks.acquire(2, 8).is_some());
    assert!(clocks.current(2).happens_after(first) && clocks.acquire(2, 7).is_none());
    // Two unordered releases, then one that happens after both.
    assert_eq!(clocks.release(3, 7), None);
    assert!(clocks.acquire(2, 7).is_some());
    let both = clocks.release(2, 7).unwrap();
    assert!(clocks.current(2).happens_after(both) && !clocks.current(3).happens_after(both));
    // The last writer's clock does not cover a reader's release.
    clocks.release_shared(3, 7);
    assert_eq!(clocks.release(1, 7), None);
}

#[test]
fn low_water_is_the_minimum_of_published_clocks() {
    let clocks = threads(3);
    let first = now(&clocks, 1);
    clocks.release(1, 7);
    for thread in [0, 2] {
        assert!(clocks.acquire(thread, 7).is_some());
    }
    assert!(exact_low_water(&clocks).has_passed(first) && !clocks.low_water().has_passed(first));
    clocks.publish(0);
    clocks.publish(1);
    assert!(!clocks.low_water().has_passed(first));
    clocks.publish(2);
    assert!(clocks.low_water().has_passed(first));
    let second = now(&clocks, 1);
    clocks.release(1, 7);
    clocks.end(2);
    assert!(clocks.acquire(0, 7).is_some());
    // A creator publishes its clock, and the child starts with that clock.
    clocks.create(0, 3).unwrap();
    clocks.publish(1);
    assert!(clocks.low_water().has_passed(second));
}

proptest::proptest! {
    /// Depending on their width, vectors are copied, shared or updated in place. None of these may change another
    /// holder's clock.
    #[test]
    fn clocks_of_any_width_are_those_of_plain_vectors(
        count in proptest::sample::select(vec![3usize, 5, 6, 32, 33]),
        steps in proptest::collection::vec((0..4usize, 0..3usize, 0..3u8), 1..120),
    ) {
        let clocks = threads(count as u32);
        let vector = |thread: usize| -> Vec<u64> {
            clocks.with_current(thread as u32, |clock| (0..count as u32).map(|other| clock.time_of(other)).collect())
        };
        let joined = |one: &[u64], other: &[u64]| -> Vec<u64> { one.iter().zip(other).map(|(a, b)| *a.max(b)).collect() };
        let (mut own, mut left): (Vec<_>, _) = ((0..count).map(vector).collect(), vec![vec![0; count]; 3]);
        for (who, object, how) in steps {
            let thread = [0, 1, count - 2, count - 1][who];
            match how {
                0 => drop(clocks.release(thread as u32, object as u64)),
                1 => drop(clocks.acquire(thread as u32, object as u64)),
                _ => clocks.acquire_in_place(thread as u32, object as u64),
            }
            let both = joined(&own[thread], &left[object]);
            let ends = how == 0 || both != own[thread];
            *(if how == 0 { &mut left[object] } else { &mut own[thread] }) = both;
            own[thread][thread] += u64::from(ends);
            proptest::prop_assert_eq!(&vector(thread), &own[thread]);
        }
    }
}
