//! A signal at every instruction: a tracer single-steps each kind of intercepted call in a recording, and then sends a
//! signal at each of those steps. The guest checks that it behaves as natively, and its output must replay.
//!
//! Only the long tier takes every step of every call. The others take a sample, and every step of a plain lock.

use relive_testing::repetitions;
use relive_testing::sandbox::Sandbox;
use relive_testing::stepping::{Ended, Injection, Signal, Step, Stepper};
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

/// Sends the signals for one kind of call, at no more than `samples` steps.
type Plan = fn(trials: &mut Trials, samples: usize) -> Result<(), Ended>;

/// The calls of one kind.
struct Trials<'a> {
    stepper: &'a mut Stepper,
    kind: usize,
    latest: Vec<Injection>,
    reached: usize,
    missed: usize,
}

impl Trials<'_> {
    fn steps(&mut self, injections: &[Injection]) -> Result<Vec<Step>, Ended> {
        self.latest = injections.to_vec();
        // The translator and the allocator take other paths at first.
        for _ in 0..3 {
            self.stepper.interrupt(self.kind, injections)?;
        }
        // Now and then a call takes a long path, as for a new chunk of the trace. No later call would reach its steps.
        let mut paths = Vec::new();
        for _ in 0..3 {
            paths.push(self.stepper.steps(self.kind, injections)?.unwrap_or_default());
        }
        paths.sort_by_key(Vec::len);
        Ok(paths.swap_remove(1))
    }

    /// Sends `earlier`, and then `signal` at each of a sample of `steps`.
    fn sample(&mut self, earlier: &[Injection], steps: &[Step], signal: Signal, samples: usize) -> Result<(), Ended> {
        let stride = steps.len().div_ceil(samples).max(1);
        // The kinds share much code, so each begins at another step.
        for &step in steps.iter().skip(self.kind % stride).step_by(stride) {
            self.latest = [earlier, &[Injection { step, signal }]].concat();
            let is_reached = self.stepper.interrupt(self.kind, &self.latest)?;
            self.reached += usize::from(is_reached);
            self.missed += usize::from(!is_reached);
        }
        Ok(())
    }

    fn steps_of_call(&mut self) -> Result<Vec<Step>, Ended> {
        Ok(self.steps(&[])?.into_iter().filter(|step| step.is_in_call).collect())
    }
}

fn one_signal(trials: &mut Trials, samples: usize) -> Result<(), Ended> {
    let steps = trials.steps_of_call()?;
    let is_plain_lock = trials.stepper.kinds[trials.kind] == "mutex";
    trials.sample(&[], &steps, Signal::First, if is_plain_lock { usize::MAX } else { samples })
}

/// Takes the entries of system calls, and the steps just before them.
fn at_system_calls(trials: &mut Trials, samples: usize) -> Result<(), Ended> {
    let steps = trials.steps_of_call()?;
    let near: Vec<Step> = steps.windows(2).filter(|pair| pair[1].is_entry()).flatten().copied().collect();
    trials.sample(&[], &near, Signal::First, samples)
}

/// The second signal comes while the first is deferred, delivered or handled.
fn two_signals(trials: &mut Trials, samples: usize) -> Result<(), Ended> {
    let call = trials.steps_of_call()?;
    let cases = [(call[0], Signal::Queued, Signal::Queued), (call[call.len() / 2], Signal::First, Signal::Second)];
    for (step, first, second) in cases {
        let earlier = [Injection { step, signal: first }];
        let steps = trials.steps(&earlier)?;
        trials.sample(&earlier, &steps, second, samples)?;
    }
    Ok(())
}

/// Follows `plan` in a recording with `flag`, or natively, and replays the recording. The long tier takes all kinds of
/// call, and so does an empty list of `kinds`.
fn check(flag: Option<&str>, plan: Plan, samples: usize, kinds: &[&str]) {
    let sandbox = Sandbox::new();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../guests/transparency/stepped.c");
    let is_atomics = flag == Some("--level=atomics");
    let atomics = if is_atomics { "-DATOMICS" } else { "-UATOMICS" };
    let flags = ["-std=gnu11", "-Wall", "-Wextra", "-Werror", "-D_GNU_SOURCE", "-Wl,-z,now", atomics];
    let program = sandbox.build_with("stepped", &format!("#include \"{}\"\n", source.display()), &flags);
    let fifo = sandbox.path("releases");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let releases = File::options().read(true).write(true).open(&fifo).unwrap();
    let mut child = if let Some(flag) = flag {
        sandbox.start(["record", "-q", flag, "--", "./stepped", "releases"], Stdio::piped())
    } else {
        let mut guest = Command::new(program);
        guest.arg(fifo).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let mut stepper = Stepper::attach(&mut child, releases);
    let (mut reached, mut missed) = (0, 0);
    for (kind, name) in stepper.kinds.clone().into_iter().enumerate() {
        if !(relive_testing::long() && !is_atomics || kinds.is_empty() || kinds.contains(&&*name)) {
            continue;
        }
        let mut trials = Trials { stepper: &mut stepper, kind, latest: Vec::new(), reached: 0, missed: 0 };
        let outcome = plan(&mut trials, repetitions(samples, usize::MAX));
        assert!(outcome.is_ok(), "{name} failed with {:x?}: {:?}", trials.latest, sandbox.finish(child));
        reached += trials.reached;
        missed += trials.missed;
    }
    // A call takes another path when the trace needs a new chunk, or the other thread is slower.
    assert!(reached > missed, "{reached} steps were reached again, and {missed} were not");
    let greeting = stepper.greeting.clone();
    stepper.detach();
    let recorded = sandbox.finish(child);
    assert!(recorded.status == Some(0) && recorded.stdout.starts_with("values "), "{recorded:?}");
    assert_eq!(recorded.stderr, "");
    if flag.is_none() {
        return;
    }
    // The first replay derives an order, and the second follows it.
    for _ in 0..2 {
        let replayed = sandbox.relive(["replay"]);
        let expected = (Some(0), greeting.clone() + &recorded.stdout);
        assert_eq!((replayed.status, replayed.stdout), expected, "{}", replayed.stderr);
    }
}

/// One of each way into the runtime.
const FEW: &[&str] = &["mutex", "semaphore", "system_call", "mask", "contended_mutex"];

#[test(full)]
fn the_guest_takes_a_signal_at_every_instruction_natively() {
    check(None, one_signal, 5, &[]);
}

#[test(full)]
fn a_parallel_recording_takes_a_signal_at_every_instruction() {
    check(Some("--level=sync"), one_signal, 30, FEW);
}

#[test(full)]
fn an_atomic_operation_takes_a_signal_at_every_instruction() {
    check(Some("--level=atomics"), one_signal, 100, &["biased_line", "locked_line", "shared_line"]);
}

#[test(long)]
fn a_parallel_recording_takes_a_signal_in_every_kind_of_call() {
    check(Some("--level=sync"), one_signal, 20, &[]);
}

#[test(full)]
fn a_parallel_recording_takes_a_second_signal_during_a_delivery() {
    check(Some("--level=sync"), two_signals, 100, &["mutex", "contended_semaphore"]);
}

#[test(long)]
fn a_signal_arrives_at_the_entry_of_each_system_call() {
    for level in ["--level=sync", "--level=serial", "--level=syscall"] {
        check(Some(level), at_system_calls, usize::MAX, &["raise", "kill", "contended_mutex"]);
    }
}

#[test(full)]
fn a_serial_recording_takes_a_signal_at_every_instruction() {
    check(Some("--level=serial"), one_signal, 50, FEW);
}

#[test(full)]
fn a_serial_recording_takes_a_second_signal_during_a_delivery() {
    check(Some("--level=serial"), two_signals, 100, &["mutex"]);
}

#[test(full)]
fn the_syscall_level_takes_a_signal_at_every_instruction() {
    check(Some("--level=syscall"), one_signal, 50, FEW);
}

#[test(full)]
fn the_syscall_level_takes_a_second_signal_during_a_delivery() {
    check(Some("--level=syscall"), two_signals, 100, &["mutex"]);
}
