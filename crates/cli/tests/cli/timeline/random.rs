//! The verdicts on seeded random programs whose true answer is known. The programs `guests/hangs/planned*` carry them out.
//!
//! Each worker takes a lock of its own, meets the others, prints a dot, and does its action. Then it releases the locks
//! that it should, signals that it is done, and prints another dot. Its argument has four characters:
//!
//! 1. how it holds its lock: with a `d`eferred or a `p`lain release, for `r`eading, or `h`anded over to any worker;
//! 2. the worker that releases this lock;
//! 3. its action: `n`one, `s`leep for an hour, take the target's `l`ock, or wait in the way `a` or `b` until it is done;
//! 4. that target.

use super::record_hang;
use super::verdicts::{hanging, record_hanging_job};
use relive_testing::mpi::Mpi;
use relive_testing::rng::Rng;
use relive_testing::seeds;
use relive_testing::site::Site;

/// What carries out a plan.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Threads,
    /// Threads of a language in which any of them may release any lock.
    WithoutOwners,
    Job,
}

struct Worker {
    style: char,
    releaser: usize,
    action: char,
    target: usize,
}

fn generate(seed: u64, most: usize, has_sleeper: bool) -> Vec<Worker> {
    let mut rng = Rng::new(seed);
    let count = 2 + rng.below(most - 1);
    let worker = |own| {
        let style = *rng.choose(&['d', 'd', 'p', 'r', 'h']);
        let releaser = if style == 'h' { rng.below(count) } else { own };
        let action = if has_sleeper && own == 0 { 's' } else { *rng.choose(&['n', 'n', 'l', 'l', 'l', 'l', 'a', 'b']) };
        Worker { style, releaser, action, target: rng.below(count) }
    };
    (0..count).map(worker).collect()
}

/// The action at the end of the chain of waits from `first` on. `None` if that has no end.
fn last_action(plan: &[Worker], first: &Worker) -> Option<char> {
    let mut worker = first;
    for _ in plan {
        worker = match worker.action {
            'n' | 's' => return Some(worker.action),
            'l' => &plan[plan[worker.target].releaser],
            _ => &plan[worker.target],
        };
    }
    None
}

/// Whether the waits alone prove the answer. They do not if a worker that sleeps could end one of them.
fn is_provable(plan: &[Worker], kind: Kind) -> bool {
    let has_owner = |lock: usize| kind != Kind::WithoutOwners && plan[lock].style != 'h';
    let owner = |worker: &Worker| (worker.action == 'l' && has_owner(worker.target)).then(|| &plan[worker.target]);
    let last_owner =
        |first| std::iter::successors(Some(first), |&worker| owner(worker)).take(plan.len() + 1).last().unwrap();
    let has_cycle_of_owners = plan.iter().any(|worker| owner(last_owner(worker)).is_some());
    let is_accounted_for = |worker| last_action(plan, worker) == Some('n') || last_owner(worker).action == 's';
    plan[0].action != 's' || has_cycle_of_owners || plan.iter().all(is_accounted_for)
}

fn check_one(site: &Site, plan: &[Worker], kind: Kind) {
    let is_job = kind == Kind::Job;
    let words: Vec<String> =
        plan.iter().map(|it| format!("{}{}{}{}", it.style, it.releaser, it.action, it.target)).collect();
    let ends: Vec<Option<char>> = plan.iter().map(|worker| last_action(plan, worker)).collect();
    let done = ends.iter().filter(|&&end| end == Some('n')).count();
    let launcher = if is_job { format!("$MPIRUN -n {}", plan.len()) } else { String::new() };
    let arguments = format!("-o T -- {launcher} $GUEST {}", words.join(" "));
    if done == plan.len() {
        site.run(&format!("relive record {arguments}")).expect_code(0);
    } else if is_job {
        record_hanging_job(site, &arguments, plan.len() + done);
    } else {
        record_hang(site, &arguments, plan.len() + done, 0);
    }
    let report = site.json("relive locks --json T || test $? = 66 && rm -r T");
    if is_provable(plan, kind) || report["verdict"] != "undecided" {
        let truth = if ends.contains(&None) { "deadlock" } else { "no_deadlock" };
        assert_eq!(report["verdict"], truth, "{words:?}: {report:#}");
    }
}

/// No verdict may be wrong, and none undecided that has a proof. The first worker sleeps in every other program.
fn check(site: &Site, kind: Kind, cases: u64) {
    for seed in seeds::all(if relive_testing::long() { 5 * cases } else { cases }) {
        check_one(site, &generate(seed, if kind == Kind::Job { 3 } else { 4 }, seed % 2 == 1), kind);
    }
}

#[test(full)]
fn in_c() {
    check(&hanging("planned.c"), Kind::Threads, 20);
}

#[test(full)]
fn in_go() {
    check(&hanging("planned.go"), Kind::WithoutOwners, 12);
}

#[test(full)]
fn in_python() {
    check(&hanging("planned.py"), Kind::WithoutOwners, 6);
}

#[test(full)]
fn in_mpi() {
    check(&Mpi::Open.site_with("hangs/planned_ranks.c").with_variable("GUEST", "./guest"), Kind::Job, 6);
}
