//! The words in which `relive hunt --why` reports a cause.

mod inspect;
mod json;
pub(crate) mod visit;

use crate::{ByChanges, ByInput, BySchedule, Cause, Made, Source};
pub use inspect::{InspectError, compare};
use json::TimedVisit;
pub use json::{Trigger, Verdict};
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use relive_store::process_tree;
use relive_timeline::printable;
use relive_trace::recording::Recording;
use relive_trace::stalls::{Action, Kind, Location, Visit};
use relive_why::{Scene, Site};
use std::ffi::OsString;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// The most functions that are shown of the reader of random bytes.
const CALLERS_MAX: usize = 6;
/// More stalls than this are only counted.
const CHANGES_SHOWN: usize = 2;
const COMMAND_CHARACTERS_MAX: usize = 32;
const GOROUTINES_MAX: usize = 4;
const SECONDS_PER_DAY: u64 = 86_400;

/// The user's line that has called the place of `site`. It tells apart the tests that share a helper.
fn caller(site: &Site) -> Option<&Frame> {
    let own = site.place.function.as_deref()?;
    let mut callers = site.stack.iter().skip_while(|frame| frame.function.as_deref() != Some(own));
    // A closure has the name of its function and more.
    let is_other = |frame: &Frame| frame.function.as_ref().is_some_and(|name| !name.starts_with(own));
    callers.find(|frame| frame.line.is_some() && !frames::is_system(frame) && is_other(frame))
}

/// A time in milliseconds, with at least two digits.
pub fn length(time: Duration) -> String {
    let milliseconds = time.as_secs_f64() * 1000.0;
    format!("{milliseconds:.*} ms", usize::from(milliseconds < 9.95))
}

fn time_of_day(nanoseconds: u64) -> impl std::fmt::Display {
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_nanos(nanoseconds))
}

pub(crate) fn call_name(visit: &Visit) -> Option<&'static str> {
    Some(relive_syscall_table::find(visit.location.call? as usize)?.name)
}

/// The program without its folder, and the start of its arguments.
fn short_command(arguments: &[OsString]) -> Option<String> {
    let (program, others) = arguments.split_first()?;
    let words = [&[Path::new(program).file_name()?.to_owned()], others].concat();
    let whole = words.join(" ".as_ref()).to_string_lossy().into_owned();
    let start: String = whole.chars().take(COMMAND_CHARACTERS_MAX).collect();
    Some(if start == whole { whole } else { start + "…" })
}

/// A phrase such as "a stall of 20 ms".
pub fn describe(made: &Made) -> String {
    let stall = length(made.stall().unwrap_or_default());
    match made.change.action {
        Action::Stall(_) => format!("a stall of {stall}"),
        Action::EndSecond(_) => format!("a stall of {stall}, until the next second"),
        Action::ShortRead(1) => "a short read of 1 byte".to_owned(),
        Action::ShortRead(bytes) => format!("a short read of {bytes} bytes"),
        Action::Reorder(_) => "another order of a folder's entries".to_owned(),
        Action::SkipSecond => unreachable!("such a run is never reported"),
    }
}

/// One phrase for all that a run has had.
pub fn describe_all(made: &[Made]) -> String {
    if made.len() > 1 && made[0].stall().is_none() {
        return format!("another order of the entries of {} folders", made.len());
    } else if made.len() > CHANGES_SHOWN {
        return format!("{} stalls of {} in all", made.len(), length(made.iter().filter_map(Made::stall).sum()));
    }
    made.iter().map(describe).collect::<Vec<_>>().join(" and ")
}

fn schedule_headline(schedule: &BySchedule) -> (Verdict, String) {
    let &BySchedule { preemptions: count, preemptions_before, is_minimal, needs_buffering } = schedule;
    if needs_buffering {
        return (Verdict::MissingFence, "the failure needs a load that passes an earlier store, as x86 allows".into());
    } else if count == 0 {
        return (Verdict::DependsOnSchedule, "the failure needs no preemption, only this order of the threads".into());
    }
    let (bound, plural) = (if is_minimal { "" } else { "at most " }, if count == 1 { "" } else { "s" });
    let all = preemptions_before.max(count);
    (Verdict::DependsOnSchedule, format!("the failure needs {bound}{count} preemption{plural} of {all}"))
}

/// The verdict, and the first sentence of the report.
pub fn headline(cause: &Cause) -> (Verdict, String) {
    let (verdict, condition) = match cause {
        Cause::Schedule(schedule) => return schedule_headline(schedule),
        Cause::Changes(changes) => match changes.made[changes.made.len() - 1].change.action {
            Action::SkipSecond => unreachable!("such a run is never reported"),
            Action::ShortRead(_) => {
                (Verdict::DependsOnVariation, "if a read from a socket returns only a part of the data".into())
            }
            Action::Reorder(_) => {
                (Verdict::DependsOnVariation, "if a folder lists its entries in another order".into())
            }
            Action::Stall(length_ns) | Action::EndSecond(length_ns) => {
                let time = match &changes.made[..] {
                    [_] => format!("for {}", length(Duration::from_nanos(length_ns))),
                    all => {
                        format!("{} times, for {} in all", all.len(), length(all.iter().filter_map(Made::stall).sum()))
                    }
                };
                let held_up = format!("if one of its threads is held up {time}");
                let condition = match (changes.wait, changes.overtaking) {
                    (Some(_), _) => format!("{held_up}, so that another one stops waiting"),
                    (None, Some(_)) => "if two of its processes make their calls in the other order".to_owned(),
                    (None, None) => held_up,
                };
                (Verdict::DependsOnStall, condition)
            }
        },
        Cause::EndOfSecond(_) => {
            (Verdict::DependsOnClock, "if a new second begins while one of its threads is held up".into())
        }
        Cause::Input(input) if let ByInput { reading: Some((_, [time, _])), next: Some(_), .. } = &**input => {
            let is_last_second = (Duration::from_nanos(*time).as_secs() + 1).is_multiple_of(SECONDS_PER_DAY);
            let event = if is_last_second { "midnight (UTC) comes" } else { "a new second begins" };
            (Verdict::DependsOnClock, format!("if {event} between two readings of the clock"))
        }
        Cause::Input(input) => match input.source {
            Source::WallClock => (Verdict::DependsOnClock, "or passes by the time that the clock shows".into()),
            Source::Durations => (
                Verdict::DependsOnClock,
                "or passes by the times that it measures, which include relive's own cost".into(),
            ),
            Source::TimeStamp => {
                (Verdict::DependsOnClock, "or passes by the value of the processor's time stamp counter".into())
            }
            Source::Random | Source::AtRandom => {
                (Verdict::DependsOnRandom, "or passes by the random bytes that it gets".into())
            }
        },
    };
    let verb = if matches!(cause, Cause::Changes(it) if it.needs_luck) { "often fails" } else { "fails" };
    (verdict, format!("the program {verb} {condition}"))
}

/// The rest of the report.
#[expect(missing_debug_implementations, reason = "it consists of functions")]
pub struct Report<'a> {
    /// The trace of the failing run.
    pub folder: &'a Path,
    /// Replays that trace up to a location.
    pub scene_at: &'a dyn Fn(&Location) -> Option<Scene>,
    /// Gets each line as soon as it is known.
    pub on_line: fn(String),
}

impl Report<'_> {
    /// Makes the lines, and returns the same as JSON. A schedule has neither.
    pub fn make(&self, cause: &Cause) -> Option<Trigger> {
        match cause {
            Cause::Schedule(_) => None,
            Cause::Changes(changes) => Some(self.changes(changes)),
            Cause::EndOfSecond(made) => {
                let change = self.change(made);
                self.line("if no second ends during that stall, the program passes");
                Some(Trigger::EndOfSecond { changes: vec![change] })
            }
            Cause::Input(input) => Some(self.input(input)),
        }
    }

    fn line(&self, text: impl Into<String>) {
        (self.on_line)(printable(text.into()));
    }

    fn scene(&self, location: &Location) -> Option<Scene> {
        // The start of a process has no line.
        let is_start = location.ip == 0 && location.call.is_none() && location.count == 0;
        if is_start { None } else { (self.scene_at)(location) }
    }

    /// Names the thread and the process, as far as there are several.
    fn subject(&self, location: &Location, scene: Option<&Scene>) -> Option<String> {
        let recording = Recording::open(self.folder).ok()?;
        let members = process_tree::members(&recording, self.folder);
        let name = members.iter().find(|member| member.index == location.process)?.name();
        let command = scene.and_then(|scene| short_command(&scene.arguments)).unwrap_or(name);
        let process = format!("process {} ({command})", location.process);
        let thread = recording.thread(location.thread)?.index;
        let thread =
            scene.map_or_else(|| format!("thread {}", recording.name(thread)), |it| it.site.logical_thread.clone());
        Some(match (recording.process(location.process)?.threads.len(), members.len()) {
            (_, 1) => thread,
            (1, _) => process,
            _ => format!("{thread} of {process}"),
        })
    }

    /// Makes a sentence about a visit, whose subject stands between `opening` and `deed`, and then its source line.
    fn say(&self, opening: &str, visit: &Visit, deed: &str) -> json::Visit {
        let scene = self.scene(&visit.location);
        let subject = self.subject(&visit.location, scene.as_ref()).unwrap_or_else(|| "a thread".to_owned());
        let (site, goroutines) = scene.map(|scene| (scene.site, scene.goroutines)).unzip();
        let place = site.as_ref().map_or_default(|site| format!(", in {}", frames::describe(&site.place)));
        let mut lines = vec![format!("{opening}{subject} {deed}{place}")];
        if let Some(site) = &site {
            if let Some((line, text)) = site.place.line.zip(site.source.as_ref())
                && !frames::is_system(&site.place)
            {
                lines.push(format!("  {line:>4} | {text}"));
                lines.extend(caller(site).map(|frame| format!("  called from {}", frames::describe(frame))));
            }
            if visit.kind == Kind::Input && visit.object == relive_trace::script::source::RANDOM as u64 {
                let named =
                    site.stack.iter().filter(|frame| frame.function.is_some() && !frames::is_system_module(frame));
                let mut callers: Vec<String> = named.map(frames::function).collect();
                callers.dedup();
                callers.truncate(CALLERS_MAX);
                if site.stack.iter().any(|frame| frames::function(frame).contains("RandomState")) {
                    lines.push("  they seed every HashMap of that thread, so the order of any one may decide".into());
                } else if !callers.is_empty() {
                    lines.push(format!("  the stack of that reading: {}", callers.join(", ")));
                }
            }
        }
        if visit.change.is_some() {
            let newest = goroutines.iter().flatten().rev().take(GOROUTINES_MAX);
            lines.extend(newest.map(|(name, place)| format!("  {name} was in {}", frames::describe(place))));
        }
        for line in lines {
            self.line(line);
        }
        let site = site.as_ref().map(relive_why::json::site);
        json::Visit { process: visit.location.process, call: call_name(visit), site }
    }

    fn change(&self, made: &Made) -> TimedVisit {
        let when = match (made.visit.kind, call_name(&made.visit)) {
            (Kind::Start, _) => " at its start".to_owned(),
            (Kind::Woken, _) => " at the end of its wait".to_owned(),
            (Kind::AfterWake, None) => " after it woke another thread".to_owned(),
            (Kind::AfterWake, Some(call)) => format!(" after {call}()"),
            (Kind::StreamRead | Kind::FolderRead, _) | (_, None) => String::new(),
            (_, Some(call)) => format!(" before {call}()"),
        };
        let visit = self.say("", &made.visit, &format!("had {}{when}", describe(made)));
        TimedVisit { visit, seconds: made.stall().map(|time| time.as_secs_f64()) }
    }

    /// Says where the first and the last of `all` were.
    pub fn places(&self, all: &[Made]) -> Vec<TimedVisit> {
        let Some((first, further)) = all.split_first() else { return Vec::new() };
        let mut made = vec![self.change(first)];
        if let Some((last, between)) = further.split_last() {
            if !between.is_empty() {
                self.line(format!("then it had {}", describe_all(between)));
            }
            made.push(self.change(last));
        }
        made
    }

    fn changes(&self, changes: &ByChanges) -> Trigger {
        let made = self.places(&changes.made);
        let wait = changes.wait.map(|wait| {
            let limit = Duration::from_nanos(wait.limit_ns);
            let visit = self.say("meanwhile ", &wait, &format!("stopped waiting after {}", length(limit)));
            Box::new(TimedVisit { visit, seconds: Some(limit.as_secs_f64()) })
        });
        let overtaking = changes.overtaking.map(|call| {
            self.say("so ", &call, &format!("came first with its {}()", call_name(&call).unwrap_or("call")))
        });
        changes.other_work.inspect(|call| {
            self.say("meanwhile ", call, &format!("went on to {}()", call_name(call).unwrap_or("a call")));
        });
        match changes.passes_with {
            shorter if changes.made.len() > 1 && !shorter.is_zero() => {
                self.line(format!("with a last stall of {}, the program passes", length(shorter)));
            }
            Duration::ZERO => self.line("without that, the program passes"),
            shorter => self.line(format!("with a stall of {}, the program passes", length(shorter))),
        }
        if let Some(divisor) = changes.clock_divisor {
            self.line(format!(
                "relive slowed the clocks of both runs {divisor} times; at real speed the program may fail anyway"
            ));
        }
        Trigger::Changes {
            changes: made,
            count: changes.made.len(),
            passes_with: changes.passes_with.as_secs_f64(),
            wait,
            overtaking: overtaking.map(Box::new),
            clock_divisor: changes.clock_divisor,
        }
    }

    fn input(&self, input: &ByInput) -> Trigger {
        let mut readings = Vec::new();
        if let Some((visit, [failing, passing])) = &input.reading {
            let (what, other) = match input.source {
                Source::WallClock => (time_of_day(*failing).to_string(), time_of_day(*passing).to_string()),
                Source::TimeStamp | Source::Durations => ("the counter".to_owned(), "another value".to_owned()),
                Source::Random | Source::AtRandom => ("those bytes".to_owned(), "other bytes".to_owned()),
            };
            readings.push(self.say("", visit, &format!("read {what}")));
            readings.extend(input.next.map(|next| self.say("then ", &next, "read the clock again")));
            let which = if input.next.is_some() { "the first" } else { "that" };
            self.line(format!("with {other} in {which} reading, the program passes"));
        } else if input.source == Source::AtRandom {
            self.line(
                "the kernel passes those bytes at the start (AT_RANDOM); Go seeds its maps and its select with them",
            );
        }
        Trigger::Input { readings }
    }
}
