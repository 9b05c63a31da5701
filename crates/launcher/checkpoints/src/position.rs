//! The text form of a moment, which `relive why` prints and the debugger's `goto` reads: the clock, a colon, and the address of
//! the instruction in hexadecimal.

use relive_trace::control::debugger::Moment;

/// The text of `at`.
pub fn format(at: Moment) -> String {
    format!("{}:{:x}", at.clock, at.ip)
}

/// The inverse of [`format()`].
pub fn parse(text: &str) -> Option<Moment> {
    let (clock, ip) = text.split_once(':')?;
    Some(Moment { clock: clock.parse().ok()?, ip: u64::from_str_radix(ip, 16).ok()? })
}

/// Reads a position that the user has copied from a report, perhaps with its brackets.
pub fn parse_argument(text: &str) -> Result<Moment, &'static str> {
    parse(text.trim_matches(['[', ']'])).ok_or("a position has the form 812:401a2c")
}
