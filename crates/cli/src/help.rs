//! Arranges the help: commands and options under headings, the everyday ones first, and an example at each end.
//!
//! An option has the same heading in every command, so the headings stand here and not at each definition.

use clap::{Command, Id};
use std::fmt::Write;

/// Each heading, with an example for each of its commands. The first word of an example is the command.
const COMMANDS: [(&str, &[&str]); 4] = [
    (
        "Everyday commands",
        &[
            "record -o crash -- ./server --port 8080",
            "replay crash --gdb",
            "hunt --why --time 10m -- ./queue_test",
            "races --live -- ./queue_test",
        ],
    ),
    (
        "Explain a recording",
        &[
            "why crash --value balance",
            "log crash --line bank.c:37,amount --writes balance",
            "locks stuck",
            "ps crash",
            "view crash -o crash.html",
            "critical-path slow --scale queue_lock=0.5",
            "export slow -o slow.csv",
            "core crash -o core",
            "stats crash",
        ],
    ),
    (
        "Manage traces",
        &[
            "ls",
            "rm server-1",
            "pack crash -o crash.relive",
            "scrub crash < report.txt",
            "unpack crash.relive",
            "save flight -o now",
            "trim long --keep-last 10s -o short",
        ],
    ),
    (
        "Set up and examine relive",
        &[
            "doctor ./server",
            "completions bash > ~/.local/share/bash-completion/completions/relive",
            "man | man -l -",
            "dump crash --thread 0.1 --from 100",
        ],
    ),
];

/// The options under this heading are left out of `-h`.
const EXPERT: &str = "Expert options";

/// Each heading with its options. All others come first.
const OPTIONS: [(&str, &str); 6] = [
    ("Debuggers", "gdb lldb at-race serve gdb-command gdb-batch"),
    ("Failures", "check timeout races suppressions annotations"),
    ("Long runs", "keep-last duration max-size wait"),
    ("Sharing a trace", "redact-env cpu"),
    ("MPI jobs", "rank messages"),
    (
        EXPERT,
        "order-only environment chaos seed spurious-wakeups part learn learnt before-exec stall-timeout ptrace \
         serve-any-user checkpoint-memory repeat allow-processor allow-other-data dbi serial search refresh",
    ),
];

fn heading(command: &str, option: &str) -> Option<&'static str> {
    match (command, option) {
        // These only qualify an expert option there.
        ("record", "timeout") | ("replay", "time") | ("hunt", "level") => Some(EXPERT),
        ("races", "suppressions" | "annotations") | ("trim", "keep-last") => None,
        _ => OPTIONS.iter().find(|(_, names)| names.split(' ').any(|name| name == option)).map(|group| group.0),
    }
}

fn arrange_options(mut command: Command, example: &str) -> Command {
    // clap lists the headings in the order in which their options were changed.
    for (title, _) in OPTIONS {
        let belongs = |option: &str| heading(command.get_name(), option) == Some(title);
        let options = command.get_arguments().filter(|option| option.get_long().is_some_and(belongs));
        for id in options.map(|option| option.get_id().clone()).collect::<Vec<Id>>() {
            command = command.mut_arg(id, |option| option.help_heading(title).hide_short_help(title == EXPERT));
        }
    }
    let notes = command.get_after_help().map_or_default(|text| format!("{text}\n\n"));
    command.after_help(format!("{notes}Example: relive {example}"))
}

/// Returns the definition of the command line with its help arranged.
pub(crate) fn arrange(mut relive: Command) -> Command {
    let head = *relive.get_styles().get_header();
    let mut list = String::new();
    for (title, examples) in COMMANDS {
        let _ = writeln!(list, "\n{head}{title}:{head:#}");
        for example in examples {
            let name = example.split(' ').next().unwrap_or_default();
            let about = relive.find_subcommand(name).and_then(Command::get_about).expect("each command has a summary");
            let _ = writeln!(list, "  {name:<14} {about}");
            relive = relive.mut_subcommand(name, |command| arrange_options(command, example));
        }
    }
    relive
        .help_template(format!(
            "{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n{head}Options:{head:#}\n{{options}}{{after-help}}"
        ))
        .after_help(
            "`relive COMMAND -h` shows a command's everyday options, and `relive help COMMAND` all.\n\n\
             Example: relive hunt --why -- ./queue_test",
        )
}
