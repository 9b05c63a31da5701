//! `relive scrub`: blanks the secrets in reports.

use crate::flags::{Released, Trust};
use crate::{embedded, exit, open, progress};
use anyhow::{Context, Result};
use clap::Args;
use relive_scrub::{Class, Replays, Secrets};
use relive_session::replay::Allow;
use std::io::{self, Read};
use std::path::PathBuf;

/// Arguments of `relive scrub`.
#[derive(Debug, Args)]
#[command(after_help = "It copies standard input to standard output, and puts letters x in place of the secrets that \
`relive pack` blanks: credentials, the values of variables from 8 bytes on, and the lines and words of private files. \
These come from the TRACE, which it replays, and from its own environment. Paths stay, and so do a number without its \
variable's name and whatever the program has computed from a secret.")]
pub(crate) struct ScrubArgs {
    /// The trace that the text is about: a folder, or a name in the trace folder [default: none]
    trace: Option<PathBuf>,
    #[command(flatten)]
    released: Released,
    /// Blank only what looks like a credential
    #[arg(long)]
    only_credentials: bool,
    #[command(flatten)]
    trust: Trust,
}

/// Copies standard input to standard output, without its secrets.
pub(super) fn run(options: &ScrubArgs) -> Result<u8> {
    let mut text = Vec::new();
    io::stdin().read_to_end(&mut text).context("read standard input")?;
    let trace = options.trace.as_deref().map(|named| open::find_to_replay(Some(named))).transpose()?;
    let (runtime, allow) = (embedded::runtime()?, Allow { unconfined: options.trust.unconfined, ..Allow::default() });
    let replays = Replays::new(&runtime, allow, &progress::watch_replays);
    let secrets = Secrets::find(trace.as_deref(), &replays).map_err(exit::of_scrubbing)?;
    let least = if options.only_credentials { Class::Credential } else { Class::Variable };
    crate::output::print(|out| out.write_all(&secrets.blank(&text, &options.released.keep, least)))?;
    Ok(0)
}
