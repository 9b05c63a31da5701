//! The flags and value parsers that several commands have.

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use relive_processes::redact::Pattern;
use relive_session::replay::Allow;
use std::time::Duration;

/// The options of every command that replays.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Permissions {
    /// Replay even if MPI or RPC messages differ from the recording, as happens if they contain addresses or uninitialised
    /// bytes; or the output of a program that runs again; or the bytes of a pwrite; or output that the program computes
    /// from a redacted variable
    #[arg(long = "allow-other-data")]
    pub(crate) other_data: bool,
    /// Run the program for real, so that it writes its files and sends its packets again
    ///
    /// A trace without inputs needs that. An MPI job then runs on the real library even if its trace has the inputs, and
    /// relive first names the files that it may replace.
    #[arg(long)]
    pub(crate) run_again: bool,
    #[command(flatten)]
    pub(crate) trust: Trust,
}

/// The option of every command that replays a packed trace.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Trust {
    /// Replay a packed trace even if this kernel cannot confine its programs, which then have all your rights
    #[arg(long = "allow-unconfined")]
    pub(crate) unconfined: bool,
}

impl Permissions {
    /// What a replay of the recorded build may do. `processor` stands for `--allow-processor`.
    pub(crate) fn allow(self, processor: bool) -> Allow {
        let Self { other_data, run_again, trust: Trust { unconfined } } = self;
        Allow { rebuilt: false, processor, other_data, run_again, unconfined }
    }
}

/// The option of the commands that blank secrets.
#[derive(Debug, Args)]
pub(crate) struct Released {
    /// Do not blank the variable or file with this name, or the credentials in `arguments` or `input`; may be a pattern
    /// such as 'APP_*', and may be repeated
    #[arg(long, value_name = "NAME", value_parser = OsStringValueParser::new().try_map(Pattern::new))]
    pub(crate) keep: Vec<Pattern>,
}

/// The smallest value of `--max-size`. A smaller trace would hold almost nothing.
const MAX_SIZE_MIN_BYTES: u64 = 64 << 10;

/// Parses a number of bytes, with an optional suffix K, M, G or T for powers of 1024.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match &*text[digits.len()..].to_ascii_uppercase() {
        "" => 0,
        "K" | "KIB" => 10,
        "M" | "MIB" => 20,
        "G" | "GIB" => 30,
        "T" | "TIB" => 40,
        unit => return Err(format!("{unit} is not a unit of size; use K, M, G or T")),
    };
    let number: u64 = digits.parse().map_err(|_| "a whole number is needed, such as 500M".to_owned())?;
    let bytes = number.checked_mul(1 << shift).ok_or("it is too large")?;
    if bytes < MAX_SIZE_MIN_BYTES { Err("it must be at least 64K".to_owned()) } else { Ok(bytes) }
}

/// Parses a time such as `90s` or `1h 30m`.
pub(crate) fn time(text: &str) -> Result<Duration, String> {
    // The parser reads `M` as months, but a user who types it means minutes.
    if text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M") {
        return Err("M is not a unit of time; use m for minutes".to_owned());
    }
    humantime::parse_duration(text).map_err(|error| error.to_string())
}

/// Like [`time`], for a time that must not be zero.
pub(crate) fn positive_time(text: &str) -> Result<Duration, String> {
    let time = time(text)?;
    if time.is_zero() { Err("it must be more than zero".to_owned()) } else { Ok(time) }
}

#[cfg(test)]
mod tests {
    use super::{size, time};

    #[test]
    fn a_capital_m_is_no_time() {
        assert_eq!(time("1h 10m").map(|time| time.as_secs()), Ok(4200));
        assert!(time("10M").is_err() && time("1h10M5s").is_err());
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(size("500M"), Ok(500 << 20));
        assert_eq!(size("2g"), Ok(2 << 30));
        assert_eq!(size("3000000"), Ok(3_000_000));
        assert_eq!(size("4096KiB"), Ok(4 << 20));
        for wrong in ["", "M", "1.5G", "-3M", "5X", "63K", "99999999T", "3 G", "\u{661}M"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }
}
