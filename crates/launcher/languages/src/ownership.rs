//! Decides whether the thread that has taken a lock of Go or Python is the only one that can release it.
//!
//! Both languages let any thread release a lock. But a program releases it once for each time that it takes it. So if the
//! function that took the lock is still running, and its own release is yet to come, no other thread has one to make.
//! This module looks for that release in the source, whose blocks it knows by their indentation. Whatever it does not
//! recognise leaves the lock without an owner, and so leads to no verdict.

use crate::{Claim, Holder, Lock, LockState, LogicalThread, Wait};
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use std::collections::BTreeMap;

/// The methods that take a lock, each with the one that releases it.
const METHODS: [(&str, &str); 3] = [(".Lock(", ".Unlock()"), (".RLock(", ".RUnlock()"), (".acquire(", ".release()")];
/// The statements that may skip the rest of a block.
const JUMPS: [&str; 5] = ["return", "break", "continue", "goto", "raise"];

/// A line with code.
#[derive(Clone, Copy)]
struct Line<'a> {
    number: u32,
    indentation: usize,
    code: &'a str,
}

fn lines_from(source: &str, first: u32) -> impl Iterator<Item = Line<'_>> {
    let numbered = (1..).zip(source.lines()).skip(first.saturating_sub(1) as usize);
    numbered.filter_map(|(number, text)| {
        let code = text.split("//").next()?.split('#').next()?.trim();
        let indentation = text.len() - text.trim_start().len();
        (!code.is_empty()).then_some(Line { number, indentation, code })
    })
}

/// Whether a function that took a lock in the line `taken`, and is now in the line `now`, has yet to release it.
fn will_release(source: &str, taken: u32, now: u32) -> bool {
    let mut lines = lines_from(source, taken);
    let Some(first) = lines.next().filter(|line| line.number == taken) else { return false };
    let managed = first.code.strip_prefix("with ").and_then(|rest| rest.split(':').next());
    let least = first.indentation + usize::from(managed.is_some());
    let block: Vec<Line<'_>> = lines.take_while(|line| line.indentation >= least).collect();
    if !(taken..=block.last().map_or(taken, |line| line.number)).contains(&now) {
        return false;
    }
    if let Some(managed) = managed {
        let is_taken_again = |lock: &str| mentions(&block, &format!("{}.acquire(", lock.trim()));
        // A call may take other locks than the one that the statement releases.
        return !managed.contains('(') && !managed.split(',').any(is_taken_again);
    }
    METHODS.iter().any(|(takes, releases)| {
        let Some(lock) = first.code.strip_suffix(')').and_then(|call| call.strip_suffix(takes)) else { return false };
        let calls = Calls { takes: format!("{lock}{takes}"), releases: format!("{lock}{releases}") };
        calls.release_follows(&block, first.indentation, now)
    })
}

fn mentions(lines: &[Line<'_>], text: &str) -> bool {
    lines.iter().any(|line| line.code.contains(text))
}

/// The text of the calls on one lock.
struct Calls {
    takes: String,
    releases: String,
}

impl Calls {
    /// Whether `lines` take the lock again only in a block that has released it.
    fn releases_before_each_take(&self, lines: &[Line<'_>]) -> bool {
        let mut released_at = None;
        for line in lines {
            if line.code.contains(&self.takes) && released_at.take() != Some(line.indentation) {
                return false;
            }
            released_at.take_if(|indentation| line.indentation < *indentation);
            if line.code == self.releases {
                released_at = Some(line.indentation);
            }
        }
        true
    }

    /// Whether each path from the line `now` through `block` has a release. The block's own statements have `indentation`.
    fn release_follows(&self, block: &[Line<'_>], indentation: usize, now: u32) -> bool {
        let mut may_be_skipped = false;
        let mut previous = Line { number: 0, indentation, code: "" };
        for (index, &line) in block.iter().enumerate() {
            let is_unconditional = line.indentation == indentation;
            if line.code.contains(&self.takes) {
                return false;
            }
            if is_unconditional && line.code.strip_prefix("defer ") == Some(&self.releases) {
                return !may_be_skipped && self.releases_before_each_take(&block[index..]);
            }
            if line.code == self.releases {
                if previous.code == "finally:" && previous.indentation == indentation {
                    return line.number >= now;
                }
                if is_unconditional {
                    return line.number >= now && !may_be_skipped;
                }
            }
            let jumps = line.code.split([' ', ';']).any(|word| JUMPS.contains(&word));
            may_be_skipped |= jumps && line.number >= now && previous.code != self.releases;
            previous = line;
        }
        false
    }
}

fn frame_will_release(taken: &Frame, now: &Frame) -> bool {
    let (Some(source), Some(taken), Some(now)) = (frames::source(taken), taken.line, now.line) else { return false };
    will_release(&String::from_utf8_lossy(&source), taken, now)
}

/// The frames of Go and Python, outermost first.
fn own_frames(stack: &[Frame]) -> Vec<&Frame> {
    let is_go = |file: &str| std::path::Path::new(file).extension().is_some_and(|extension| extension == "go");
    let is_own = |frame: &&Frame| frame.file.as_deref().is_some_and(|file| frame.module.is_none() || is_go(file));
    stack.iter().rev().filter(is_own).collect()
}

/// Whether a thread that took a lock with the stack `taken`, and has the stack `now`, will release it.
fn owns(taken: &[Frame], now: &[Frame], waits_for_it: bool) -> bool {
    let taken = own_frames(taken);
    let now = own_frames(now);
    for (depth, (then, frame)) in taken.iter().zip(&now).enumerate() {
        if then.function != frame.function || then.file != frame.file {
            return false;
        }
        if then.line != frame.line || depth + 1 == taken.len() {
            // A thread may lock twice and release once, in order to wait until another thread releases.
            let releases_twice = || now[depth..].iter().any(|inner| frame_will_release(inner, inner));
            return frame_will_release(then, frame) && (!waits_for_it || releases_twice());
        }
    }
    false
}

/// Sets the [`Claim`] of each holder that was found in the history of a [`LockState`].
pub fn settle_claims(threads: &mut [LogicalThread]) {
    let index_of: BTreeMap<String, usize> =
        threads.iter().enumerate().map(|(index, thread)| (thread.name.clone(), index)).collect();
    let mut known = BTreeMap::new();
    for waiter in 0..threads.len() {
        let Wait::Lock(mut lock) = threads[waiter].wait.clone() else { continue };
        let Some(state) = lock.state else { continue };
        for (position, holder) in lock.holders.iter_mut().enumerate() {
            if let Some(&index) = index_of.get(&holder.thread) {
                holder.claim = *known.entry((state, position)).or_insert_with(|| claim(state, holder, &threads[index]));
            }
        }
        threads[waiter].wait = Wait::Lock(lock);
    }
}

fn claim(state: LockState, holder: &Holder, thread: &LogicalThread) -> Claim {
    let awaited = if let Wait::Lock(Lock { state, .. }) = thread.wait { state } else { None };
    match (state, awaited) {
        (LockState::Owned(_), _) => Claim::Owns,
        (LockState::Unowned(word), Some(LockState::Readers { writers, .. })) if writers == word.address => {
            Claim::IsAhead
        }
        _ if owns(&holder.stack, &thread.stack, awaited == Some(state)) => Claim::Owns,
        _ => Claim::Took,
    }
}

#[cfg(test)]
mod tests {
    use super::will_release;

    /// The lines of `source` are separated by `|`. The first takes the lock, and the thread is in the one with `here`.
    fn is_owned(source: &str) -> bool {
        let now = source.split('|').position(|line| line.contains("here")).unwrap() as u32 + 1;
        will_release(&source.replace('|', "\n"), 1, now)
    }

    #[test]
    fn a_release_that_is_yet_to_come_makes_an_owner() {
        for source in [
            " m.Lock() // why| defer m.Unlock()|| return here()",
            " s.m.RLock()| here()| if bad {|  s.m.RUnlock()|  return| }| s.m.RUnlock()",
            " m.Lock()| defer m.Unlock()| if slow {|  m.Unlock()|  work()|  m.Lock()| }| here()",
            "with a, b:  # why| here()",
            "self.acquire()|try:| return here()|finally:| self.release()",
        ] {
            assert!(is_owned(source), "{source}");
        }
    }

    #[test]
    fn any_other_lock_may_have_been_handed_over() {
        for source in [
            " m.Lock()| go func() {|  defer m.Unlock()| }()| here()",
            " m.Lock()| go release()| here()| m.Lock()| m.Unlock()",
            " m.Lock()| defer m.Unlock()| go release()| here()| m.Lock()",
            " m.Lock()| if later {|  go release()|  here()|  return| }| m.Unlock()",
            " m.Lock()| here()| if !later {|  m.Unlock()| }",
            " m.Lock()| here()| other.m.Unlock()|}|func release() {| m.Unlock()",
            "with a:| pass|here()",
            "with jobs.get():| here()",
            "with a:| start(release)| here()| a.acquire()",
        ] {
            assert!(!is_owned(source), "{source}");
        }
    }
}
