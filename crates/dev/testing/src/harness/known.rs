//! Reads and validates the list of known failures, `guests/known_failures.tsv`.
//!
//! The file is reviewed and sorted. Each line has a guest, a mode, the text of the failure and its reason. A test fails
//! if a listed guest works again or fails in another way.

use super::check::Mode;
use super::registry;
use std::sync::OnceLock;

/// One line of the file.
#[derive(Debug)]
pub struct Known {
    guest: String,
    mode: String,
    /// Text that the failure message must contain.
    symptom: String,
    /// Why the guest fails.
    reason: String,
}

impl Known {
    /// Succeeds only if `outcome` is this failure.
    pub fn judge(&self, outcome: Result<(), String>) -> Result<(), String> {
        match outcome {
            Err(cause) if cause.contains(&self.symptom) => Ok(()),
            Err(cause) => Err(format!("is known to fail with `{}`, but failed otherwise: {cause}", self.symptom)),
            Ok(()) => Err(format!("works, but is listed as a known failure: {}", self.reason)),
        }
    }
}

/// Every known failure.
pub fn all() -> &'static [Known] {
    static ALL: OnceLock<Vec<Known>> = OnceLock::new();
    ALL.get_or_init(|| lines().iter().map(|line| parse(line)).collect())
}

/// The entry for this guest in this mode.
pub fn find(guest: &str, mode: Mode) -> Option<&'static Known> {
    all().iter().find(|known| known.guest == guest && known.mode == mode.name())
}

/// The errors in the file, one line each.
pub fn complaints() -> Vec<String> {
    let mut found = Vec::new();
    let lines = lines();
    if !lines.is_sorted() {
        found.push("known_failures.tsv is not sorted".to_owned());
    }
    for known in all() {
        let (guest, mode) = (&known.guest, &known.mode);
        if !registry::guests().iter().any(|other| other.name == *guest) {
            found.push(format!("known_failures.tsv names {guest}, which is not a guest"));
        }
        if !Mode::ALL.iter().any(|other| other.name() == mode) {
            found.push(format!("known_failures.tsv names {mode}, which is not a mode"));
        }
        if known.symptom.trim().is_empty() || known.reason.trim().is_empty() {
            found.push(format!("known_failures.tsv gives no symptom or no reason for {guest} in {mode}"));
        }
        if all().iter().filter(|other| other.guest == *guest && other.mode == *mode).count() > 1 {
            found.push(format!("known_failures.tsv has {guest} in {mode} twice"));
        }
    }
    found
}

fn lines() -> Vec<String> {
    let path = registry::folder().join("known_failures.tsv");
    let text = std::fs::read_to_string(&path).expect("the list of known failures");
    text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()).map(str::to_owned).collect()
}

/// Reads one line of the file.
pub fn parse(line: &str) -> Known {
    let mut fields = line.splitn(4, '\t').map(str::to_owned);
    let mut next = || fields.next().unwrap_or_default();
    Known { guest: next(), mode: next(), symptom: next(), reason: next() }
}
