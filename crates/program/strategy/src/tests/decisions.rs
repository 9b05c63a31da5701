//! Checks single decisions: their ranges, their frequencies, and that a seed keeps its meaning.

use super::parameters;
use crate::{Candidate, Decision, Kind, Parameters, Planned, Policy, priority, random};
use std::collections::BTreeSet;

/// Each strategy, with its digest in [`a_seed_keeps_its_decisions`].
const DIGESTS: [(Kind, u64); 6] = [
    (Kind::RoundRobin, 0x8579_D1C7_2F3B_771E),
    (Kind::Driven, 0x2DD1_5DD1_1597_720B),
    (Kind::Pct, 0x2E0A_24EC_DA17_6853),
    (Kind::Uniform, 0xD02D_CA65_FBC4_EC36),
    (Kind::Starvation, 0xDE14_F779_BB01_D7E3),
    (Kind::RacingAccesses, 0x4799_142E_EEE7_551D),
];

/// Asks every question many times, and returns a hash of the answers.
fn digest(parameters: Parameters) -> u64 {
    let mut policy = Policy::new(parameters);
    let mut queue = Vec::new();
    let mut answers = Vec::new();
    for index in 0..40 {
        let chosen = policy.choose(&queue.iter().copied());
        assert_eq!(chosen.is_none(), queue.is_empty());
        answers.push(chosen.map_or(u64::MAX, u64::from));
        queue.push(Candidate { index, arrival: index.into(), priority: policy.first_priority() });
        answers.push(policy.slice(0).left(0));
        for planned in [
            policy.at_synchronisation(index.into(), || 0),
            policy.at_access(index.into(), index.into()),
            policy.at_slice_end(),
        ] {
            answers.push(planned.steps);
            answers.push(match planned.decision {
                Decision::Continue => 0,
                Decision::Offer => 1,
                Decision::Yield => 2,
                Decision::Delay(microseconds) => microseconds,
            });
        }
    }
    answers.into_iter().fold(policy.points(), |hash, answer| random::output(hash ^ answer))
}

/// If this fails, the seeds that users have kept give other schedules.
#[test]
fn a_seed_keeps_its_decisions() {
    for (kind, expected) in DIGESTS {
        let mut hash = 0;
        for seed in 0..48 {
            hash ^= digest(Parameters {
                kind,
                seed,
                process: 1,
                changes: seed as u32 % 4,
                expected_points: seed % 3 * 20,
                delay_us: 5,
                switches: 0,
            });
        }
        assert_eq!(hash, expected, "{kind:?}");
    }
}

#[test]
fn each_process_has_its_own_random_numbers() {
    let first = parameters(Kind::Uniform, 1);
    assert_ne!(digest(first), digest(Parameters { process: 1, ..first }));
}

#[test]
fn extreme_inputs_reach_no_assertion() {
    for (kind, _) in DIGESTS {
        for extreme in [0, 1, u64::MAX] {
            let parameters = Parameters {
                kind,
                seed: extreme,
                process: u32::MAX,
                changes: u32::MAX,
                expected_points: extreme,
                delay_us: extreme,
                switches: extreme,
            };
            digest(parameters);
            let mut policy = Policy::new(parameters);
            policy.at_access(extreme, extreme);
            assert!(!policy.slice(extreme).is_over(extreme));
        }
    }
}

#[test]
fn the_slices_of_a_recording_grow_up_to_a_limit() {
    let mut policy = Policy::new(parameters(Kind::RoundRobin, 1));
    for ended in 0..60 {
        let limit = 1 << (12 + ended / 4).min(21);
        let longest = (0..50).map(|_| policy.slice(0).left(0)).max().unwrap();
        assert!(limit / 2 < longest && longest <= limit, "{longest} ticks after {ended} slices");
        policy.at_slice_end();
    }
}

#[test]
fn driven_slices_do_not_depend_on_the_seed() {
    for seed in 0..20 {
        assert_eq!(Policy::new(parameters(Kind::Driven, seed)).slice(7).left(7), 1 << 18);
    }
}

#[test]
fn a_slice_ends_at_the_same_tick_wherever_its_thread_stops() {
    let mut slice = Policy::new(parameters(Kind::Driven, 0)).slice(100);
    slice.charge(500);
    assert_eq!(slice.used(110), 510);
    for ticks_between_stops in [0, 7, 1 << 15, u64::MAX] {
        let mut now = 100;
        while !slice.is_over(now) {
            // The translator stops a thread at the tick that exceeds its budget.
            now += slice.left(now).min(ticks_between_stops) + 1;
        }
        assert_eq!(now, 100 + (1 << 18) - 500 + 1);
    }
}

#[test]
fn a_lowered_priority_is_below_all_others() {
    let mut policy = Policy::new(parameters(Kind::Pct, 1));
    for arrival in 0..100 {
        assert!(priority::lowered(arrival) < policy.first_priority());
        assert!(priority::lowered(arrival + 1) < priority::lowered(arrival));
    }
}

#[test]
fn starvation_can_delay_a_thread_at_each_expected_point() {
    let mut points = BTreeSet::new();
    let mut delays = BTreeSet::new();
    for seed in 0..200 {
        let mut policy =
            Policy::new(Parameters { changes: 1, expected_points: 10, ..parameters(Kind::Starvation, seed) });
        for point in 1..=20 {
            if let Decision::Delay(microseconds) = policy.at_synchronisation(0, || 0).decision {
                points.insert(point);
                delays.insert(microseconds);
            }
        }
    }
    assert_eq!(points, (1..=10).collect());
    assert_eq!(delays, [100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600].into());
}

#[test]
fn slow_threads_are_delayed_for_a_limited_time_and_the_fast_one_never() {
    for seed in 0..20 {
        let mut policy =
            Policy::new(Parameters { changes: 1, expected_points: 1, ..parameters(Kind::SlowThreads, seed) });
        let mut slept = [0; 2];
        for index in [1, 0].repeat(2000) {
            policy.set_running(index);
            if let Decision::Delay(microseconds) = policy.at_synchronisation(0, || 0).decision {
                slept[index as usize] += microseconds;
            }
        }
        assert!((275_000..=300_000).contains(&slept[0]) && slept[1] == 0, "{slept:?}");
    }
}

#[test]
fn a_thread_yields_on_both_sides_of_a_racing_access_and_mostly_early() {
    for steps in [0, 1] {
        let wanted = Planned { decision: Decision::Yield, steps };
        let decide = |seed, hits| Policy::new(parameters(Kind::RacingAccesses, seed)).at_access(0, hits);
        let early = (0..2000).filter(|&seed| decide(seed, 1) == wanted).count();
        let late = (0..2000).filter(|&seed| decide(seed, 50) == wanted).count();
        assert!(late > 0 && early > 5 * late, "{early} early and {late} late");
    }
}

#[test]
fn only_the_chosen_arrival_at_an_access_is_delayed() {
    let mut policy = Policy::new(Parameters { changes: 1, delay_us: 7, ..parameters(Kind::DelayedAccess, 1) });
    assert_eq!(
        [1, 1, 2].map(|hits| policy.at_access(0, hits).decision),
        [Decision::Continue, Decision::Delay(7), Decision::Continue]
    );
}

#[test]
fn threads_yield_only_at_the_chosen_objects_and_not_always_there() {
    let mut policy = Policy::new(parameters(Kind::FewObjects, 1));
    let mut yields = |object: u64| {
        (0..200).filter(|_| policy.at_synchronisation(0, || object << 12).decision == Decision::Yield).count()
    };
    let chosen: Vec<usize> = (0..100).map(&mut yields).filter(|&count| count > 0).collect();
    assert!((5..70).contains(&chosen.len()) && chosen.iter().all(|count| (60..140).contains(count)), "{chosen:?}");
}

#[test]
fn the_threads_after_a_hot_loop_get_the_decisions_of_a_run_without_it() {
    let decisions = |additions: u64| {
        let mut policy = Policy::new(Parameters { changes: 2, expected_points: 20, ..parameters(Kind::Pct, 1) });
        policy.first_priority();
        for _ in 0..additions {
            policy.at_synchronisation(0, || 0);
        }
        assert_eq!(policy.restart_after_hot_loops(), additions > 0);
        core::array::from_fn::<_, 20, _>(|place| policy.at_synchronisation(place as u64, || 0))
    };
    assert_eq!(decisions(5000), decisions(0));
}

#[test]
fn busy_threads_that_take_turns_do_not_keep_their_order_for_ever() {
    let mut policy = Policy::new(parameters(Kind::RoundRobin, 1));
    let mut threads = [0, 1, 2, 3, 4, 5].map(|index| crate::Candidate { index, arrival: index.into(), priority: 0 });
    let mut has_followed_first = [false; 6];
    let mut running = 0;
    for arrival in 6..5000 {
        policy.at_slice_end();
        threads[running].arrival = arrival;
        let next = policy.choose(&threads.into_iter()).unwrap() as usize;
        has_followed_first[next] |= running == 0;
        running = next;
    }
    assert_eq!(has_followed_first[1..], [true; 5]);
}
