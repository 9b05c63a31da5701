//! Differential tests of the translator against the processor, with random programs of all instructions.
//!
//! Each program comes from a seed. The oracle steps through it natively. Translated runs must then have the same faults,
//! ticks, registers and memory. `RELIVE_RANDOM_CASES` sets the number of programs of each test, and
//! `RELIVE_RANDOM_FIRST` the first seed.
//!
//! This is a binary of its own because it takes over the handlers of all faults.

mod catalogue;
mod compare;
mod flow;
mod operands;
mod oracle;
#[path = "../translated/process.rs"]
#[allow(dead_code)]
mod process;
mod program;
mod random;
mod runner;
mod sandbox;
mod scheduler;
mod translator;
mod writer;

use compare::{Comparison, Mismatch};
use oracle::Oracle;
use program::Program;
use relive_dbi::{Inserter, Plain, Site, Tool};
use sandbox::{Bank, Sandbox};
use scheduler::Counting;
use std::cell::Cell;
use std::collections::HashSet;
use std::io::Write;
use std::ops::Range;
use std::sync::Once;
use translator::{Disturbance, Setup, Translator};

/// `RELIVE_LONG=1` multiplies the number of programs by this.
const LONG_FACTOR: u64 = 40;
/// A failure shows this many of the instructions that led to it.
const SHOWN_STEPS: usize = 60;

const UNDISTURBED: Disturbance = Disturbance { stops: false, interrupts: false };
const STOPPED: Disturbance = Disturbance { stops: true, interrupts: false };

/// The seeds of a test that takes `count` of them from `first` on by default.
fn seeds(first: u64, count: u64) -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let is_long = std::env::var_os("RELIVE_LONG").is_some_and(|value| value != "0");
    let first = number("RELIVE_RANDOM_FIRST").unwrap_or(first);
    first..first + number("RELIVE_RANDOM_CASES").unwrap_or(if is_long { count * LONG_FACTOR } else { count })
}

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes every panic name the seed. A panic in the translator aborts the process, which loses captured output.
fn name_seed_in_panics() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if let Some(seed) = SEED.get() {
                let first_line = panic.to_string().lines().take(2).collect::<Vec<_>>().join(" ");
                let _ = writeln!(std::io::stderr(), "RELIVE_RANDOM_FIRST={seed} RELIVE_RANDOM_CASES=1: {first_line}");
            }
            usual(panic);
        }));
    });
}

/// What the programs of a test have reached, so that a test cannot pass by doing little.
#[derive(Debug, Default)]
struct Totals {
    programs: usize,
    steps: usize,
    suspended_steps: usize,
    faults: usize,
    stops: usize,
    interruptions: usize,
    emptied: u64,
    /// The number of different instructions that have run without a fault.
    codes: usize,
}

fn describe(program: &Program<'_>, oracle: &Oracle, mismatch: &Mismatch) -> String {
    let shown = &oracle.steps[(mismatch.step + 1).saturating_sub(SHOWN_STEPS)..=mismatch.step];
    let lines: String = shown.iter().map(|step| program.line(step.frame.context.ip)).collect();
    format!("{}\nThat is before the last of these instructions, in step {}:\n{lines}", mismatch.what, mismatch.step)
}

/// Runs the program of each seed with one of the setups, once for each disturbance.
fn check<T: Tool + 'static>(
    tool: fn() -> T,
    setups: &[Setup],
    disturbances: &[Disturbance],
    seeds: Range<u64>,
) -> Totals {
    let sandbox = Sandbox::take();
    runner::install();
    name_seed_in_panics();
    let translators: Vec<_> = setups.iter().map(|&setup| Translator::new(setup, tool())).collect();
    let mut totals = Totals::default();
    let mut codes = HashSet::new();
    for seed in seeds {
        SEED.set(Some(seed));
        let translator = &translators[seed as usize % translators.len()];
        let setup = translator.setup;
        let program = Program::new(&sandbox, seed, setup.counting == Counting::Suspendable);
        let oracle = Oracle::of(&program);
        translator.load(&program);
        for (round, &disturbance) in (0..).zip(disturbances) {
            let observed = translator.run(&program, &oracle, disturbance, !seed ^ round << 56);
            let comparison = Comparison { oracle: &oracle, observed: &observed, setup };
            if let Some(mismatch) = comparison.first_mismatch() {
                panic!("{}round {round}, {disturbance:?}, {setup:x?}", describe(&program, &oracle, &mismatch));
            }
            totals.stops += observed.script.stops.len();
            totals.interruptions += observed.interruptions.len();
        }
        let steps = &oracle.steps;
        let ran = (0..steps.len()).filter(|&index| oracle.faults.iter().all(|fault| fault.step != index));
        codes.extend(ran.map(|index| steps[index].instruction.code()));
        let is_suspended = |step: &&oracle::Step| !step.is_counted && sandbox::is_counted(step.frame.context.ip);
        totals.suspended_steps += steps.iter().filter(is_suspended).count();
        totals.programs += 1;
        totals.steps += steps.len();
        totals.faults += oracle.faults.len() - 1;
    }
    SEED.set(None);
    totals.codes = codes.len();
    totals.emptied = translators.iter().map(|translator| translator.engine.usage().emptied).sum();
    totals
}

/// Caches at each distance, with and without self-checks.
fn setups(counting: Counting, steps: bool) -> [Setup; 4] {
    [(None, None), (Some(Bank::HIGH), None), (None, Some(1)), (Some(Bank::LOW), Some(3))].map(|(near, watches)| Setup {
        near,
        watches,
        counting,
        steps,
    })
}

/// Whether the seeds are the default ones or more, for which the totals are known.
fn is_whole_sample() -> bool {
    std::env::var_os("RELIVE_RANDOM_CASES").is_none()
}

#[test]
fn programs_do_what_the_processor_does() {
    let setups = [setups(Counting::Off, false), setups(Counting::Suspendable, false)].concat();
    // The second run finds all blocks translated and linked.
    let totals = check(|| Plain, &setups, &[UNDISTURBED; 2], seeds(0, 48));
    assert!(!is_whole_sample() || totals.codes > 1000 && totals.faults > totals.programs, "{totals:?}");
}

/// A tool that fills every register that it can get, and the flags, with garbage.
struct Spoiler;

impl Tool for Spoiler {
    fn instrument(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        insert.clobber_flags();
        while let Some(register) = insert.scratch() {
            insert.code().constant(register, 0xDEAD_0000_0000_BEEF ^ site.ip());
        }
        insert.code().add_to(relive_dbi::tool_word(0), 1);
    }
}

#[test]
fn a_tool_spoils_only_what_is_dead() {
    let totals = check(|| Spoiler, &setups(Counting::Suspendable, true), &[UNDISTURBED, STOPPED], seeds(1_000_000, 8));
    assert!(!is_whole_sample() || totals.stops > totals.programs, "{totals:?}");
}

#[test]
fn steps_and_points_stop_at_their_instructions() {
    let setups = [&setups(Counting::Suspendable, true)[..], &setups(Counting::Always, true)[..1]].concat();
    let totals = check(|| Plain, &setups, &[STOPPED; 2], seeds(4_000_000, 15));
    assert!(!is_whole_sample() || totals.stops > 1000 && totals.suspended_steps > 0, "{totals:?}");
}

#[test]
fn budgets_end_at_their_ticks_across_flushes() {
    let setups = [&setups(Counting::Suspendable, false)[2..], &setups(Counting::Always, false)[..1]].concat();
    let totals = check(|| Plain, &setups, &[STOPPED; 4], seeds(2_000_000, 30));
    assert!(
        !is_whole_sample() || totals.stops > 1000 && totals.suspended_steps > 0 && totals.emptied > 0,
        "{totals:?}"
    );
}

#[test]
fn every_interruption_recovers_a_state_of_the_native_run() {
    let setups = [&setups(Counting::Suspendable, true)[..], &setups(Counting::Off, false)[..1]].concat();
    let disturbances = [false, true].map(|stops| Disturbance { stops, interrupts: true });
    let totals = check(|| Plain, &setups, &disturbances, seeds(3_000_000, 5));
    assert!(totals.interruptions > 2 * totals.steps, "{totals:?}");
}
