//! The command line of `cargo xtask stress`.

use crate::harness::check::Mode;
use std::io;
use std::num::NonZeroUsize;
use std::path::PathBuf;

/// The ways to record a guest: without its inputs, and at each level.
const RECORDED_MODES: [Mode; 7] =
    [Mode::Replay, Mode::Environment, Mode::Atomics, Mode::DebugInfoOnly, Mode::Serial, Mode::Syscall, Mode::Chaos];
/// Many trials sleep for most of their time, so fewer would leave the processors idle.
const JOBS_PER_PROCESSOR: usize = 4;

/// Records and replays the guests on oversubscribed processors, with random stops.
#[derive(Clone, Debug, clap::Parser)]
#[command(name = "cargo xtask stress", bin_name = "cargo xtask stress")]
pub struct Options {
    /// Names from guests/registry.toml [default: all]
    #[arg(value_name = "GUEST")]
    pub(super) guests: Vec<String>,
    /// The number of recordings
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) recordings: u64,
    /// Begin no recording after this time
    #[arg(long, value_name = "N")]
    pub(super) seconds: Option<u64>,
    /// The seed of the first recording; the others count on from it [default: from the clock]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// Give every recording the first seed
    #[arg(long, requires = "seed")]
    pub(super) same_seed: bool,
    /// Only this mode: replay (--order-only), environment (--level sync), atomics, untaught, serial, syscall or chaos.
    /// The mode native runs the guests without relive, to show whether they tolerate the stress
    #[arg(long = "mode", value_name = "MODE", value_parser = parse_mode)]
    modes: Vec<Mode>,
    /// The number of recordings at a time [default: four for each processor]
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// The binary to test; without this option, a release build is made
    #[arg(long, value_name = "FILE")]
    pub(super) relive: PathBuf,
    /// The folder for compiled guests and for traces
    #[arg(long, hide = true)]
    pub(super) scratch: PathBuf,
}

fn parse_mode(name: &str) -> Result<Mode, String> {
    let mut modes = RECORDED_MODES.into_iter().chain([Mode::Native]);
    modes.find(|mode| mode.name() == name).ok_or_else(|| "see --help for the modes".to_owned())
}

impl Options {
    /// Reads a command line, whose first word is the program's name. Ends the process after `--help` or a mistake.
    pub fn from_words(words: impl IntoIterator<Item = std::ffi::OsString>) -> Self {
        clap::Parser::parse_from(words)
    }

    pub(super) fn modes(&self) -> &[Mode] {
        if self.modes.is_empty() { &RECORDED_MODES } else { &self.modes }
    }

    pub(super) fn jobs(&self) -> usize {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        self.jobs.map_or(processors * JOBS_PER_PROCESSOR, usize::from)
    }

    /// The same options for commands that run in other folders.
    pub(super) fn with_absolute_paths(&self) -> io::Result<Self> {
        let missing = |error: io::Error| io::Error::other(format!("{}: {error}", self.relive.display()));
        let relive = self.relive.canonicalize().map_err(missing)?;
        Ok(Self { relive, scratch: self.scratch.canonicalize()?, ..self.clone() })
    }
}
