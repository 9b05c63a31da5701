//! The report of `relive locks` as text.

use super::{Blocked, CycleStep, Inversion, Nesting, Report, Running, Stack, Verdict, transfers};
use crate::text::{TIMES, counted, duration, remarks, table};
use relive_debuginfo::frames;
use relive_languages::Claim;
use std::fmt::Write;

/// How many threads that wait in the same way are named.
const NAMED_MAX: usize = 4;
/// How many running threads are listed.
const RUNNING_MAX: usize = 8;
/// How many frames of a stack are shown, and how many of them on one line.
const FRAMES_MAX: usize = 12;
const FRAMES_PER_LINE: usize = 3;
/// Describes a deadlock whose threads the replay does not show.
pub(super) const SEEN_BY_RECORDER: &str = "all threads of one process waited for each other when it was recorded";

impl Stack {
    /// ` at f() a.c:3, called from g() a.c:9`; empty if the stack is unknown. Of the frames in other people's packages,
    /// it has only those that the user's code has called.
    pub(super) fn at(&self) -> String {
        let has_own = !self.0.iter().all(frames::is_dependency);
        let mut shown = Vec::new();
        for (index, frame) in self.0.iter().enumerate() {
            if !(has_own && frames::is_dependency(frame) && self.0.get(index + 1).is_none_or(frames::is_dependency)) {
                shown.push(frames::describe(frame));
            }
        }
        shown.dedup();
        // The user's code is at the outer end.
        if shown.len() > FRAMES_MAX {
            shown.splice(FRAMES_PER_LINE..=shown.len() - (FRAMES_MAX - FRAMES_PER_LINE), ["...".to_owned()]);
        }
        let lines: Vec<String> = shown.chunks(FRAMES_PER_LINE).map(|line| line.join(", called from ")).collect();
        if lines.is_empty() { String::new() } else { format!(" at {}", lines.join(",\n      called from ")) }
    }
}

/// `thread 0.0 -> B -> thread 0.1 -> A -> thread 0.0`
pub(super) fn cycle(steps: &[CycleStep]) -> String {
    let step = |it: &CycleStep| {
        let object = if it.object.class == "thread" { "join" } else { &it.object.name };
        format!("{} -> {object} -> ", it.thread)
    };
    steps.iter().map(step).chain(steps.first().map(|first| first.thread.clone())).collect()
}

impl Inversion {
    /// `A -> B -> A`
    pub(super) fn order(&self) -> String {
        let names = self.steps.iter().chain(self.steps.first()).map(|step| step.holds.name.as_str());
        names.collect::<Vec<_>>().join(" -> ")
    }

    fn text(&self, title: &str) -> String {
        let mut text = format!("{title}: {}\n", self.order());
        for Nesting { thread, holds, held_since, takes, stack } in &self.steps {
            let _ = writeln!(text, "  {thread} takes {} {}{}", takes.class, takes.name, stack.at());
            let _ = writeln!(text, "    while it holds {}, taken{}", holds.name, held_since.at());
        }
        text
    }
}

/// Lists blocked threads. Those that wait in the same way share an entry.
fn list<'a>(text: &mut String, all: impl Iterator<Item = &'a Blocked>) {
    let mut entries: Vec<(&Blocked, Vec<&str>)> = Vec::new();
    for blocked in all {
        let is_same = |it: &Blocked| {
            (&it.description, &it.stack, &it.holders) == (&blocked.description, &blocked.stack, &blocked.holders)
        };
        match entries.iter_mut().find(|entry| is_same(entry.0)) {
            Some(entry) => entry.1.push(&blocked.thread),
            None => entries.push((blocked, Vec::new())),
        }
    }
    for (blocked, others) in entries {
        let _ = writeln!(text, "  {} {}", blocked.thread, blocked.description);
        if !blocked.stack.0.is_empty() {
            let _ = writeln!(text, "   {}", blocked.stack.at());
        }
        if !blocked.origin.0.is_empty() {
            let verb = if blocked.is_fork_child { "forked" } else { "created" };
            let _ = writeln!(text, "    it was {verb}{}", blocked.origin.at());
        }
        if blocked.is_fork_child {
            text.push_str(
                "    it is in a fork child, which has its parent's locks but not the threads that held them\n",
            );
        }
        for holder in &blocked.holders {
            if holder.stack.0.is_empty() && !holder.has_ended && !blocked.is_fork_child {
                let _ = writeln!(text, "    {} holds it", holder.thread);
                continue;
            }
            let verb = match holder.has_ended {
                _ if blocked.is_fork_child => "held it at the fork, and took it",
                true => "has ended without unlocking it, and took it",
                false if holder.claim == Claim::IsAhead => "is ahead of it, and waits to lock it for writing",
                false if holder.claim == Claim::Took => "took it, but another thread may release it; that was",
                false => "holds it, and took it",
            };
            let _ = writeln!(text, "    {} {verb}{}", holder.thread, holder.stack.at());
        }
        let (named, more) = others.split_at(others.len().min(NAMED_MAX));
        let more = if more.is_empty() { String::new() } else { format!("; and {} more", more.len()) };
        if !named.is_empty() {
            let _ = writeln!(text, "    likewise {}{more}", named.join("; "));
        }
    }
}

impl Report {
    /// The threads that were blocked when the recording ended, and the deadlock among them.
    pub fn blocked_text(&self) -> String {
        // The caller has said already why the recording ends.
        self.blocked_threads() + &remarks(if self.is_cut_short { &self.partial } else { &[] }, &self.notes)
    }

    fn blocked_threads(&self) -> String {
        let mut text = String::new();
        let (stuck, mut others): (Vec<&Blocked>, Vec<&Blocked>) = self.blocked.iter().partition(|it| it.deadlocked);
        // Next to a deadlock, the idle threads of a test runner say nothing.
        let is_elsewhere = |it: &Blocked| !stuck.is_empty() && stuck.iter().all(|stuck| stuck.process != it.process);
        others.retain(|it| !(it.stack.0.iter().all(frames::is_system) && is_elsewhere(it)));
        if !stuck.is_empty() {
            let _ = writeln!(text, "Deadlock: {} can never continue", counted(stuck.len(), "thread"));
            self.cycles.iter().for_each(|steps| _ = writeln!(text, "  cycle: {}", cycle(steps)));
            list(&mut text, stuck.into_iter());
        } else if self.has_deadlock() {
            let _ = writeln!(text, "Deadlock: {SEEN_BY_RECORDER}");
        }
        if !others.is_empty() {
            let is_over = others.iter().all(|blocked| blocked.is_left);
            let when = if is_over { "when the process ended" } else { "when the recording ended" };
            let _ = match self.verdict {
                Verdict::Deadlock => writeln!(text, "Also blocked {when}:"),
                Verdict::Undecided => {
                    writeln!(text, "Blocked {when}; relive can't tell whether these waits would end:")
                }
                Verdict::NoDeadlock if is_over => writeln!(text, "Still waiting {when}:"),
                Verdict::NoDeadlock => writeln!(text, "Blocked {when}, but not deadlocked:"),
            };
            self.possible_cycles.iter().for_each(|steps| _ = writeln!(text, "  possible cycle: {}", cycle(steps)));
            list(&mut text, others.into_iter());
        }
        transfers::list(&mut text, "Receives without a message", &self.pending_receives);
        transfers::list(&mut text, "Messages that were not received", &self.unreceived);
        if !self.running.is_empty() {
            text.push_str("Running when the recording ended:\n");
        }
        for Running { thread, stack, .. } in self.running.iter().take(RUNNING_MAX) {
            let seen = if stack.0.is_empty() { "" } else { ", last seen" };
            let _ = writeln!(text, "  {thread}{seen}{}", stack.at());
        }
        if let Some(more @ 1..) = self.running.len().checked_sub(RUNNING_MAX) {
            let _ = writeln!(text, "  and {more} more");
        }
        text
    }

    /// The whole report.
    pub fn text(&self) -> String {
        let mut sections = vec![self.blocked_threads()];
        sections.extend(self.inversions.iter().map(|inversion| inversion.text("Lock-order inversion")));
        for inversion in &self.possible_inversions {
            let text = inversion.text("Possible lock-order inversion");
            sections.push(text + "  This can deadlock only if each step runs in a thread of its own.\n");
        }
        if !self.contention.is_empty() {
            let rows = self.contention.iter().map(|it| {
                let place = it.stack.0.first().map_or_default(frames::describe);
                let (contended, acquisitions) = (it.contended.to_string(), it.acquisitions.to_string());
                [duration(it.wait_ns), duration(it.hold_ns), contended, acquisitions, it.object.name.clone(), place]
            });
            let rows = table(["waited", "held", "waits", "locks", "lock", "longest waits at"], 4, rows);
            sections.push(format!("Most contended locks:\n{rows}{TIMES}\n"));
        }
        let deadlock = match self.verdict {
            Verdict::Deadlock => "A deadlock",
            Verdict::Undecided => "Undecided whether there is a deadlock",
            Verdict::NoDeadlock => "No deadlock",
        };
        let inversions = match self.inversions.len() {
            0 if self.lacks_locks => "can't tell whether there is a lock-order inversion".to_owned(),
            0 if self.blocked.iter().any(|it| it.deadlocked && !it.holders.is_empty()) => {
                "no other lock-order inversion".to_owned()
            }
            0 => "no lock-order inversion".to_owned(),
            count => counted(count, "lock-order inversion"),
        };
        let possible = match self.possible_inversions.len() {
            0 => String::new(),
            count => format!("; {}", counted(count, "possible inversion")),
        };
        let scope = if self.is_cut_short { " in the part that was replayed" } else { "" };
        sections
            .push(format!("{}{deadlock}, and {inversions}{scope}{possible}.\n", remarks(&self.partial, &self.notes)));
        sections.retain(|section| !section.is_empty());
        sections.join("\n")
    }
}
