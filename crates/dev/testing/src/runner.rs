//! Lists and runs the tests of one binary, with the command line and the output of the standard test harness.
//!
//! The standard harness cannot skip a running test or end one that hangs. This runner can, because each test runs in a
//! process of its own.
#![allow(clippy::print_stdout, reason = "the runner reports to the developer")]

mod process;
mod selection;

pub use inventory::submit;
pub(crate) use process::reset_signals;
pub use process::skip;
pub use selection::Tier;

use crate::{BUILD, Build};
use libtest_mimic::{Arguments, Trial};
use std::process::ExitCode;
use std::sync::RwLock;

/// One test.
pub struct Test {
    name: String,
    tier: Tier,
    is_alone: bool,
    body: Box<dyn FnOnce() -> Result<(), String>>,
}

/// A function with the attribute `#[test]`.
pub struct Registered(pub fn() -> Test);

inventory::collect!(Registered);

impl Test {
    /// A test that fails if `body` panics or returns an error.
    pub fn new(name: String, tier: Tier, body: impl FnOnce() -> Result<(), String> + 'static) -> Self {
        Self { name, tier, is_alone: false, body: Box::new(body) }
    }

    /// A quick test, which is named by its path within the binary.
    pub fn of_function(module: &str, name: &str, function: fn()) -> Self {
        let name = match module.split_once("::") {
            Some((_binary, path)) => format!("{path}::{name}"),
            None => name.to_owned(),
        };
        Self::new(name, Tier::Quick, move || {
            function();
            Ok(())
        })
    }

    /// Moves the test to [`Tier::Full`].
    pub fn full(self) -> Self {
        Self { tier: Tier::Full, ..self }
    }

    /// Moves the test to [`Tier::Long`].
    pub fn long(self) -> Self {
        Self { tier: Tier::Long, ..self }
    }

    /// Runs no other test at the same time, because the program's threads need all cores.
    pub fn alone(self) -> Self {
        Self { is_alone: true, ..self }
    }
}

/// Runs the registered and the `generated` tests that the command line selects. Call it through `run_tests!`.
pub fn run(build: Build, generated: fn() -> Vec<Test>) -> ExitCode {
    BUILD.get_or_init(|| build);
    let mut tests: Vec<Test> = inventory::iter::<Registered>().map(|registered| registered.0()).collect();
    tests.extend(generated());
    if let Some(name) = process::own_test() {
        let test = tests.into_iter().find(|test| test.name == name).expect("the runner names one of its tests");
        return process::report((test.body)());
    }
    tests.sort_by(|one, other| one.name.cmp(&other.name));
    for pair in tests.windows(2) {
        assert_ne!(pair[0].name, pair[1].name, "two tests have the same name");
    }
    let (mut tests, mut left_out) = selection::divide(tests);
    // In the middle of a run, each of these would leave cores idle until the tests before it have ended.
    tests.sort_by_key(|test| test.is_alone);
    let mut arguments = Arguments::from_args();
    // Many tests wait for a timeout or a child, and one more test at a time keeps the cores busy meanwhile.
    arguments.test_threads.get_or_insert_with(|| std::thread::available_parallelism().map_or(1, usize::from) + 1);
    left_out.retain(|test| test.name.contains(arguments.filter.as_deref().unwrap_or_default()));
    if !left_out.is_empty() && !arguments.list {
        println!("{}", selection::describe(&left_out));
    }
    let cache = tempfile::tempdir().expect("a folder for relive's cache");
    let settings = process::Settings { cache: cache.path().to_owned(), shows_output: arguments.nocapture };
    let trials = tests.into_iter().map(|test| trial(test, settings.clone())).collect();
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn trial(test: Test, settings: process::Settings) -> Trial {
    static CORES: RwLock<()> = RwLock::new(());
    let Test { name, tier, is_alone, .. } = test;
    Trial::ignorable_test(name.clone(), move || {
        if is_alone {
            let _all = CORES.write();
            return process::run(&name, tier, &settings);
        }
        let _shared = CORES.read();
        process::run(&name, tier, &settings)
    })
}
