//! The list of commands. Each has a module here, which uses the shared modules of the crate but no other command.
//!
//! The doc comments of the clap types are the text of `--help`. The shell completions, the man pages and `docs/cli.md`
//! are generated from these types.

mod completions;
mod core_file;
mod critical_path;
mod doctor;
mod dump;
mod export;
mod hunt;
mod locks;
mod log;
mod ls;
mod man;
mod pack;
mod ps;
mod races;
mod record;
mod replay;
mod rm;
mod run;
mod save;
mod scrub;
mod stats;
mod trim;
mod unpack;
mod view;
mod why;

use crate::recorder::args::RecordArgs;
use anyhow::Result;
use clap::{CommandFactory, Parser, Subcommand};
use relive_processes::redact::Pattern;

/// Record a parallel program once, replay it as often as you need.
#[derive(Debug, Parser)]
#[command(name = "relive", version, about)]
pub(crate) struct Arguments {
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The definition of the command line, with its help.
pub(crate) fn definition() -> clap::Command {
    crate::help::arrange(Arguments::command())
}

/// The commands of `relive`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a program and record it
    Record(Box<RecordArgs>),
    /// Record a program under adversarial thread schedules until it fails
    Hunt(hunt::HuntArgs),
    /// Follow the bad value of a crash back to where it came from
    Why(why::WhyArgs),
    /// List lines, calls, writes or output with their values, as if prints had been added
    Log(Box<log::LogArgs>),
    /// Write a core file of a recorded process, at its end or at any position
    Core(core_file::CoreArgs),
    /// Replay a recording
    Replay(replay::args::ReplayArgs),
    /// Find data races by replaying a recording
    Races(races::RacesArgs),
    /// Find deadlocks, lock-order inversions and contended locks in a recording
    Locks(locks::LocksArgs),
    /// Show what decided the run time, and predict the effect of changes
    CriticalPath(critical_path::CriticalPathArgs),
    /// Write the timeline of a recording as one HTML page
    View(view::ViewArgs),
    /// Write the timeline of a recording for Perfetto, Pajé tools or a spreadsheet
    Export(export::ExportArgs),
    /// Run a program under the binary translator, without recording it
    #[command(hide = true)]
    Run(run::RunArgs),
    /// Show statistics of a recording
    Stats(stats::StatsArgs),
    /// Print the records of a trace
    Dump(dump::DumpArgs),
    /// Save what a running `record --keep-last` has; the program goes on
    Save(save::SaveArgs),
    /// Make a short trace from the end of a long one
    Trim(trim::TrimArgs),
    /// Pack a trace and the programs it needs into one file, without its secrets
    Pack(pack::PackArgs),
    /// Blank the secrets in a report
    Scrub(scrub::ScrubArgs),
    /// Extract a packed trace into a folder
    Unpack(unpack::UnpackArgs),
    /// List the processes of a recording, with their arguments and how they ended
    Ps(ps::PsArgs),
    /// List the traces
    Ls(ls::LsArgs),
    /// Remove traces
    Rm(rm::RmArgs),
    /// Check whether recording works on this machine, and for a given program
    Doctor(doctor::DoctorArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Print the manual page
    Man(man::ManArgs),
}

impl Command {
    /// Whether the command may start a program under the runtime.
    pub(crate) fn starts_program(&self) -> bool {
        // The test then runs as a part of the outer recording.
        if matches!(self, Self::Record(options) if options.keep_failed) {
            return false;
        }
        matches!(
            self,
            Self::Record(_)
                | Self::Hunt(_)
                | Self::Why(_)
                | Self::Log(_)
                | Self::Core(_)
                | Self::Replay(_)
                | Self::Races(_)
                | Self::Locks(_)
                | Self::CriticalPath(_)
                | Self::View(_)
                | Self::Export(_)
                | Self::Run(_)
                | Self::Trim(_)
                | Self::Pack(_)
        )
    }

    /// The patterns of `--redact-env`.
    pub(crate) fn redacted(&self) -> Vec<Pattern> {
        match self {
            Self::Record(options) => options.redact_env.clone(),
            Self::Hunt(options) => options.redact_env.iter().cloned().flat_map(Pattern::new).collect(),
            _ => Vec::new(),
        }
    }

    /// Runs the command and returns its exit status.
    pub(crate) fn run(self) -> Result<u8> {
        match self {
            Self::Record(options) => record::run(&options),
            Self::Hunt(options) => hunt::run(&options),
            Self::Why(options) => why::run(&options),
            Self::Log(options) => log::run(*options),
            Self::Core(options) => core_file::run(&options),
            Self::Replay(options) => replay::run(&options.with_gdb_options()),
            Self::Races(options) => races::run(&options),
            Self::Locks(options) => locks::run(&options),
            Self::CriticalPath(options) => critical_path::run(&options),
            Self::View(options) => view::run(&options),
            Self::Export(options) => export::run(&options),
            Self::Run(options) => run::run(&options),
            Self::Stats(options) => stats::run(&options),
            Self::Dump(options) => dump::run(&options),
            Self::Save(options) => save::run(&options),
            Self::Trim(options) => trim::run(&options),
            Self::Pack(options) => pack::run(&options),
            Self::Scrub(options) => scrub::run(&options),
            Self::Unpack(options) => unpack::run(&options),
            Self::Ps(options) => ps::run(&options),
            Self::Ls(options) => ls::run(&options),
            Self::Rm(options) => rm::run(&options),
            Self::Doctor(options) => doctor::run(&options),
            Self::Completions(options) => completions::run(&options, definition()),
            Self::Man(options) => man::run(&options, definition()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arguments, Command, definition};
    use clap::Parser;

    #[test]
    fn the_help_of_each_command_ends_with_a_valid_example() {
        for command in definition().get_subcommands().filter(|command| !command.is_hide_set()) {
            let help = command.get_after_help().unwrap().to_string();
            let example = help.lines().last().unwrap().strip_prefix("Example: ").unwrap();
            let words = example.split(' ').take_while(|word| !["|", ">", "<"].contains(word));
            assert_eq!(definition().try_get_matches_from(words).unwrap().subcommand_name(), Some(command.get_name()));
        }
    }

    #[test]
    fn expert_options_are_only_in_the_long_help() {
        let mut replay = definition().find_subcommand("replay").unwrap().clone();
        let short = replay.render_help().to_string();
        assert!(short.contains("Debuggers:") && !short.contains("--ptrace"), "{short}");
        assert!(replay.render_long_help().to_string().contains("--ptrace"));
    }

    #[test]
    fn the_definitions_are_consistent() {
        definition().debug_assert();
    }

    #[test]
    fn options_after_the_program_belong_to_the_program() {
        let parsed = Arguments::parse_from(["relive", "record", "-o", "t", "prog", "-o", "--", "x"]);
        let Command::Record(record) = parsed.command else { panic!("not record") };
        assert_eq!(record.program, ["prog", "-o", "--", "x"]);
        assert_eq!(record.output.as_deref(), Some(std::path::Path::new("t")));
    }
}
