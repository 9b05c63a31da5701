//! Formats a race report as text.
//!
//! The first screen has the number of races, one line for each, and then the first race in detail: where, which data,
//! which threads, and why the accesses are unordered. The most important information comes first and furthest left;
//! stacks, locks and the fingerprint are indented under it. Certain races come first and possible races last, in their
//! own section. Suppressed races are only counted.

mod access;
mod object;
pub(crate) mod page;
mod words;

pub(crate) use words::{digits, verb};
pub use words::{first_cause, headline};

use crate::raw::{BrokenOff, Certainty, NO_THREAD, RaceKind};
use crate::report::{Race, Report, Verdict};
use page::{Page, Paint};
use std::fmt;
use words::plural;

/// Formatting options for the text report.
#[derive(Clone, Copy, Debug)]
pub struct Style {
    /// Whether to use terminal colours.
    pub colour: bool,
    /// Columns that a line should not exceed.
    pub width: usize,
    /// Whether to quote source lines from files that can be read.
    pub sources: bool,
}

impl Default for Style {
    fn default() -> Self {
        Self { colour: false, width: 100, sources: true }
    }
}

/// Maximum number of races in the overview list.
const LISTED_MAX: usize = 10;

impl Report {
    /// Writes the report as text.
    ///
    /// # Errors
    /// Any error from `out`.
    pub fn text(&self, out: &mut dyn fmt::Write, style: Style) -> fmt::Result {
        let page = &mut Page::new(out, style);
        page.line(0, Paint::Bold, &self.summary())?;
        if self.verdict() == Verdict::Undecided {
            for line in self.to_decide() {
                page.hanging(2, 4, Paint::Plain, line)?;
            }
            page.hanging(2, 4, Paint::Plain, "--suppressions hides those that you know to be atomic")?;
        }
        let shown: Vec<&Race> = self.races.iter().filter(|race| race.suppressed.is_none()).collect();
        list(page, &shown)?;
        for (index, race) in shown.iter().enumerate() {
            let possible = race.certainty == Certainty::PossibleAtomic;
            if possible && (index == 0 || shown[index - 1].certainty != Certainty::PossibleAtomic) {
                page.blank()?;
                page.line(0, Paint::Plain, "Possible races: accesses like these may be meant as atomics.")?;
            }
            self.race(page, race)?;
        }
        self.rest(page)
    }

    /// The one-line summary with the number of races in each class.
    pub fn summary(&self) -> String {
        let counts = self.counts();
        let races = counts.certain + counts.after_first;
        let is_counted = |race: &&Race| race.suppressed.is_none() && race.certainty != Certainty::PossibleAtomic;
        let what = match self.races.iter().filter(is_counted).map(|race| race.kind).max() {
            None | Some(RaceKind::Data) => "data race",
            Some(RaceKind::Free | RaceKind::UseAfterFree | RaceKind::PendingBuffer) => "race",
            Some(RaceKind::ForeignUnlock | RaceKind::DestroyedLocked) => "error",
        };
        let certainty = match (counts.certain, counts.after_first) {
            (_, 0) => String::new(),
            (0, _) => ", after the first race".to_owned(),
            (certain, after) => format!(": {certain} certain, {after} after the first race"),
        };
        let unplaced = self.unplaced.bytes;
        let found = match (races, &self.diverged) {
            (0, _) if unplaced > 0 => None,
            (0, Some(_)) => Some("no data races found before the replay diverged from its recording".to_owned()),
            (0, None) if self.broken_off.is_some() => {
                Some("no data races found before the recording broke off".to_owned())
            }
            (0, None) if !self.complete => Some("no data races found in what was observed".to_owned()),
            (0, None) if counts.undecided > 0 => Some("undecided".to_owned()),
            (0, None) => Some("no data races".to_owned()),
            _ => Some(plural(races as u64, what) + &certainty),
        };
        let unplaced = (unplaced > 0).then(|| {
            let race = match (self.unplaced.certain, unplaced) {
                (true, 1) => "races",
                (true, _) => "race",
                (false, _) => "may race",
            };
            format!("{} {race}, accesses not found", plural(unplaced, "byte"))
        });
        let possible = (counts.possible > 0).then(|| format!("{} possible (atomic?)", counts.possible));
        let suppressed = (counts.suppressed > 0).then(|| format!("{} suppressed", counts.suppressed));
        let parts: Vec<String> = [found, unplaced, possible, suppressed].into_iter().flatten().collect();
        parts.join("; ")
    }

    fn race(&self, page: &mut Page<'_>, race: &Race) -> fmt::Result {
        page.blank()?;
        page.hanging(0, 4, Paint::Headline, &format!("#{} {}", race.number, headline(race)))?;
        let mut times = if race.count > 1 { format!("; seen {} times", race.count) } else { String::new() };
        let bytes = race.bytes_in_all();
        if bytes > race.size() {
            let place = if race.other_lines.is_empty() { "at these two locations" } else { "in all" };
            times = format!("{times}; {bytes} bytes race {place}");
        }
        page.hanging(2, 4, Paint::Plain, &format!("{}{times}", words::certainty(race)))?;
        object::write(page, self, race)?;
        if !race.other_lines.is_empty() {
            page.hanging(2, 4, Paint::Plain, &format!("it also races at {}", race.other_locations().join(", ")))?;
        }
        if let Some(hint) = race.hint() {
            page.hanging(2, 4, Paint::Plain, &format!("hint: {hint}"))?;
        }
        for (index, access) in race.accesses.iter().enumerate() {
            page.blank()?;
            access::write(page, self, race, access, index == 1 && race.accesses[0].thread == access.thread)?;
        }
        page.blank()?;
        access::write_order(page, self, race)?;
        let suppress = race.suppression.as_ref().map_or_default(|rule| format!("; to suppress it: {rule}"));
        page.hanging(2, 4, Paint::Dim, &format!("fingerprint {}{suppress}", race.fingerprint))
    }

    /// Writes the sections that follow the races.
    fn rest(&self, page: &mut Page<'_>) -> fmt::Result {
        if let Some(diverged) = &self.diverged {
            page.blank()?;
            let place = match diverged.thread {
                NO_THREAD => diverged.what.clone(),
                thread => {
                    format!("{}, after its event {}: {}", words::thread(self, thread), diverged.event, diverged.what)
                }
            };
            let found = if self.races.is_empty() { "" } else { " What is reported above happened before that." };
            page.hanging(0, 2, Paint::Plain, &format!("The replay diverged from its recording here: {place}.{found}"))?;
        } else if !self.complete {
            page.blank()?;
            page.line(0, Paint::Plain, "The analysis did not see the whole run: there may be more races.")?;
        }
        if let Some(broken_off) = &self.broken_off {
            page.blank()?;
            page.hanging(0, 2, Paint::Plain, &coverage(broken_off))?;
        }
        if self.atomic_pairs > 0 {
            page.blank()?;
            let pairs = plural(self.atomic_pairs as u64, "pair");
            page.line(0, Paint::Plain, &format!("Unordered atomic operations, which are not races: {pairs}."))?;
        }
        if !self.unobserved.is_empty() {
            page.blank()?;
            page.line(0, Paint::Bold, "Not observed:")?;
            for one in &self.unobserved {
                page.hanging(2, 4, Paint::Plain, &format!("{} ({})", one.what, plural(one.count, "time")))?;
            }
        }
        for (title, lines) in [("For better names:", &self.advice), ("Suppressions that hid nothing:", &self.unused)] {
            if !lines.is_empty() {
                page.blank()?;
                page.line(0, Paint::Bold, title)?;
                lines.iter().try_for_each(|line| page.hanging(2, 4, Paint::Plain, line))?;
            }
        }
        Ok(())
    }
}

/// Says why the recording ended early, and how much of the run was analysed.
pub(crate) fn coverage(BrokenOff { why, events, threads, processes }: &BrokenOff) -> String {
    let (events, threads) = (plural(*events, "event"), plural(*threads, "thread"));
    let processes = if *processes > 1 { format!(" in {processes} processes") } else { String::new() };
    format!(
        "The recording broke off: {why}. The search covered {events} of {threads}{processes}, and not the rest of the run."
    )
}

/// Writes the overview with one line for each race, if there are several.
fn list(page: &mut Page<'_>, shown: &[&Race]) -> fmt::Result {
    if shown.len() < 2 {
        return Ok(());
    }
    page.blank()?;
    for race in shown.iter().take(LISTED_MAX) {
        let certainty = match race.certainty {
            Certainty::Certain => "",
            Certainty::AfterFirst => "after the first: ",
            Certainty::PossibleAtomic => "possible: ",
        };
        page.hanging(2, 5, Paint::Plain, &format!("{:>2} {certainty}{}", race.number, headline(race)))?;
    }
    if let Some(more) = shown.len().checked_sub(LISTED_MAX).filter(|&more| more > 0) {
        page.line(5, Paint::Plain, &format!("and {more} more"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
