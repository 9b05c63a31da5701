//! What a parked goroutine waits for, and which timers may still wake one.
//!
//! The functions on its stack say why it is parked. Their names change less than the runtime's numbers for the reasons.

use super::{Runtime, is_housekeeping, name};
use crate::process::{Process, receiver};
use crate::{Lock, LockWord, LogicalThread, Wait};
use relive_findings::names::Frame;

/// The frame of the function that parks a goroutine on a semaphore lies within this many words.
const NEARBY_WORDS: u64 = 64;
const CHANNELS_MAX: usize = 256;
const PROCESSOR_RUNS: u64 = 1;
const TIMER_IS_STOPPED: u64 = 3;
/// How far the state of a `Mutex`, and of the one inside an `RWMutex`, lies before the semaphore of its waiters.
const STATE_BEFORE_SEMAPHORE: u64 = 4;
const STATE_BEFORE_READERS: u64 = 12;

/// The timers that have not expired.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The channels to which some of them will send.
    channels: Vec<u64>,
    /// The goroutines that the others will start.
    pub(super) functions: Vec<LogicalThread>,
    pub(super) is_scheduler_busy: bool,
}

fn others(class: &'static str, verb: &str, name: String) -> Wait {
    Wait::Others { class, description: format!("waits {verb} {class} {name}").trim_end().to_owned(), name }
}

/// The operand of the `<-` in `line`.
fn channel_in(line: &str) -> Option<&str> {
    let (before, after) = line.split_once("<-")?;
    let is_part = |letter: char| letter.is_alphanumeric() || "_.[]".contains(letter);
    let sent_to = before.trim_end().rsplit(|it| !is_part(it)).next().filter(|it| !["", "return", "case"].contains(it));
    sent_to.or(after.split(|it| !is_part(it)).next()).filter(|it| !it.is_empty())
}

impl Runtime {
    pub(super) fn timers(&self, process: &Process<'_>) -> Timers {
        let offsets = &self.layout.processor;
        let mut timers = Timers::default();
        for processor in Self::pointers(process, self.layout.processors, 8) {
            timers.is_scheduler_busy |= process.number(processor, offsets.status, 4) == Some(PROCESSOR_RUNS);
            for timer in Self::pointers(process, processor.wrapping_add(offsets.timers), offsets.timer_stride) {
                self.add_timer(process, timer, &mut timers);
            }
        }
        timers
    }

    fn add_timer(&self, process: &Process<'_>, timer: u64, timers: &mut Timers) -> Option<()> {
        let offsets = &self.layout.processor;
        let status = offsets.timer_status.and_then(|status| process.number(timer, status, 4));
        if process.word(timer, offsets.timer_when)? == 0 || status == Some(TIMER_IS_STOPPED) {
            return None;
        }
        // A function value points to the address of its code.
        let function_of = |value: u64| Some(self.function(process, process.word(value, 0)?));
        let argument = process.word(timer, offsets.timer_argument)?;
        match function_of(process.word(timer, offsets.timer_function)?)? {
            "time.sendTime" => timers.channels.push(argument),
            "time.goFunc" => {
                let function = function_of(argument).filter(|function| !is_housekeeping(function))?;
                let wait = Wait::Outside(format!("will call {function}()"));
                timers.functions.push(LogicalThread { name: "a timer".to_owned(), wait, ..LogicalThread::default() });
            }
            _ => {}
        }
        Some(())
    }

    fn channels(&self, process: &Process<'_>, goroutine: u64) -> Vec<u64> {
        let first = process.pointer(goroutine, self.layout.goroutine.waiting);
        let waiters = std::iter::successors(first, |&waiter| process.pointer(waiter, self.layout.waiter.next));
        waiters.take(CHANNELS_MAX).filter_map(|waiter| process.pointer(waiter, self.layout.waiter.channel)).collect()
    }

    /// The semaphore on which `goroutine` waits. Only its stack refers to the record of that wait.
    fn semaphore(&self, process: &Process<'_>, goroutine: u64) -> Option<u64> {
        let offsets = &self.layout.waiter;
        let words = process.words(process.word(goroutine, self.layout.goroutine.saved_sp)?, NEARBY_WORDS);
        let stack = Self::stack_of(process, goroutine)?;
        let is_waiter =
            |&word: &u64| !stack.contains(&word) && process.word(word, offsets.goroutine) == Some(goroutine);
        words.into_iter().filter(is_waiter).find_map(|waiter| process.pointer(waiter, offsets.semaphore))
    }

    fn mutex(&self, process: &Process<'_>, goroutine: u64, stack: &[Frame], distance: u64) -> Option<Wait> {
        let address = self.semaphore(process, goroutine)?.checked_sub(distance)?;
        let name = process.name_of(address, stack, |line| receiver(line, &[".Lock(", ".RLock(", ".Do("]));
        let private = [".state", ".mu", ".w", ".m"];
        let name = private.iter().fold(name.as_str(), |name, part| {
            // Each may also be the name of the user's own member.
            let is_private = *part == ".state" || stack.iter().any(|frame| has_member(frame, part));
            if is_private { name.strip_suffix(part).unwrap_or(name) } else { name }
        });
        let word = LockWord { address, size: 4, mask: 1, is_inverted: false };
        Some(Wait::Lock(Lock {
            class: "mutex",
            name: name.to_owned(),
            word: Some(word),
            holder: None,
            may_be_signal: false,
        }))
    }

    /// What the parked `goroutine` with this `stack` waits for.
    pub(super) fn wait(&self, process: &Process<'_>, goroutine: u64, stack: &[Frame], timers: &Timers) -> Wait {
        let is_in =
            |function: &str| stack.iter().take_while(|it| it.is_standard).any(|it| name(it).ends_with(function));
        let channels = self.channels(process, goroutine);
        let channel = || match channels.first() {
            Some(&address) => process.name_of(address, stack, channel_in),
            None => "nil".to_owned(),
        };
        let inner = stack.iter().take_while(|frame| frame.is_standard).map(name);
        let called = || inner.clone().filter(|name| name.starts_with("sync.")).last().unwrap_or("an iterator");
        let unknown = || Wait::Others {
            class: "call",
            name: called().to_owned(),
            description: format!("waits in {}()", called()),
        };
        if is_in("time.Sleep") {
            Wait::Outside("sleeps".to_owned())
        } else if is_in("runtime.netpollblock") {
            Wait::Outside("waits for input or output".to_owned())
        } else if channels.iter().any(|channel| timers.channels.contains(channel)) {
            Wait::Outside("waits for a timer".to_owned())
        } else if is_in("runtime.chanrecv") {
            others("channel", "to receive from", channel())
        } else if is_in("runtime.chansend") {
            others("channel", "to send to", channel())
        } else if is_in("runtime.selectgo") || is_in("runtime.block") {
            let addresses: Vec<String> = channels.iter().map(|address| format!("{address:#x}")).collect();
            others("select", "in", addresses.join(", "))
        } else if is_in("sync.(*Mutex).lockSlow") {
            self.mutex(process, goroutine, stack, STATE_BEFORE_SEMAPHORE).unwrap_or_else(unknown)
        } else if is_in("sync.(*RWMutex).RLock") {
            self.mutex(process, goroutine, stack, STATE_BEFORE_READERS).unwrap_or_else(unknown)
        } else if ["sync.(*RWMutex).Lock", "sync.(*WaitGroup).Wait", "sync.(*Cond).Wait", "runtime.coroswitch"]
            .into_iter()
            .any(is_in)
        {
            unknown()
        } else {
            // The garbage collector and its like wake such a goroutine.
            Wait::Outside("waits in the runtime".to_owned())
        }
    }
}

/// Whether `frame` is a method of a type of package `sync` that has a mutex as its member `part`.
fn has_member(frame: &Frame, part: &str) -> bool {
    match part {
        ".mu" => name(frame).starts_with("internal/sync."),
        ".w" => name(frame).starts_with("sync.(*RWMutex)"),
        _ => name(frame).starts_with("sync.(*Once)"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_channel_is_named_by_its_operand() {
        let lines = ["<-held", "x := <-s.done", "out[i] <- 1", "return <-result", "for x := range jobs {"];
        assert_eq!(lines.map(super::channel_in), [Some("held"), Some("s.done"), Some("out[i]"), Some("result"), None]);
    }
}
