//! What a parked goroutine waits for.
//!
//! The functions on its stack say why it is parked. Their names change less than the runtime's numbers for the reasons.

use super::timers::Timers;
use super::{Runtime, name};
use crate::process::{Process, receiver};
use crate::{Lock, LockState, LockWord, Wait};
use relive_debuginfo::names::Frame;

/// The frame of the function that parks a goroutine on a semaphore lies within this many words.
const NEARBY_WORDS: u64 = 64;
const CHANNELS_MAX: usize = 256;
/// Offsets in an `RWMutex`. It begins with a `Mutex`, which begins with its state.
const MUTEX_SEMAPHORE: u64 = 4;
const WRITER_SEMAPHORE: u64 = 8;
const READER_SEMAPHORE: u64 = 12;
const READER_COUNTER: u64 = 16;
const READERS_AHEAD: u64 = 20;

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

    /// The wait of `goroutine` on the semaphore at `offset` in a `Mutex` or an `RWMutex`.
    fn mutex(&self, process: &Process<'_>, goroutine: u64, stack: &[Frame], offset: u64) -> Option<Wait> {
        let address = self.semaphore(process, goroutine)?.checked_sub(offset)?;
        let name = process.name_of(address, stack, |line| receiver(line, &[".Lock(", ".RLock(", ".Do("]));
        let state = if offset == WRITER_SEMAPHORE {
            let count = process.number(address, READERS_AHEAD, 4)? as u32;
            LockState::Readers { counter: address + READER_COUNTER, count, writers: address }
        } else {
            LockState::Unowned(LockWord { address, size: 4, mask: 1, is_inverted: false })
        };
        let name = without_private_members(&name, stack).to_owned();
        Some(Wait::Lock(Lock { class: "mutex", name, state: Some(state), holders: Vec::new() }))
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
        let in_call = || Wait::in_call(called().to_owned());
        if is_in("time.Sleep") {
            Wait::Timed("sleeps".to_owned())
        } else if is_in("runtime.mallocgc") {
            Wait::Timed("waits for the garbage collector".to_owned())
        } else if is_in("runtime.netpollblock") {
            Wait::Unknown("waits for input or output".to_owned())
        } else if channels.iter().any(|channel| timers.channels.contains(channel)) {
            Wait::Timed("waits for a timer".to_owned())
        } else if channels.iter().any(|&channel| timers.may_be_sending_to(process, channel)) {
            Wait::Unknown("waits on a channel that may be a timer's".to_owned())
        } else if channels.len() == CHANNELS_MAX {
            Wait::Unknown(format!("waits in a select of {CHANNELS_MAX} or more channels"))
        } else if is_in("runtime.chanrecv") {
            others("channel", "to receive from", channel())
        } else if is_in("runtime.chansend") {
            others("channel", "to send to", channel())
        } else if is_in("runtime.selectgo") || is_in("runtime.block") {
            let addresses: Vec<String> = channels.iter().map(|address| format!("{address:#x}")).collect();
            others("select", "in", addresses.join(", "))
        } else if is_in("sync.(*Mutex).lockSlow") {
            self.mutex(process, goroutine, stack, MUTEX_SEMAPHORE).unwrap_or_else(in_call)
        } else if is_in("sync.(*RWMutex).RLock") {
            self.mutex(process, goroutine, stack, READER_SEMAPHORE).unwrap_or_else(in_call)
        } else if is_in("sync.(*RWMutex).Lock") {
            self.mutex(process, goroutine, stack, WRITER_SEMAPHORE).unwrap_or_else(in_call)
        } else if ["sync.(*WaitGroup).Wait", "sync.(*Cond).Wait", "runtime.coroswitch"].into_iter().any(is_in) {
            in_call()
        } else {
            Wait::Unknown("waits in the runtime".to_owned())
        }
    }
}

/// The name of a mutex's state, without the members of package `sync`. The user's own members may have the same names, so
/// the methods on the waiter's `stack` decide.
fn without_private_members<'a>(state: &'a str, stack: &[Frame]) -> &'a str {
    let is_in = |prefix: &str| stack.iter().take_while(|it| it.is_standard).any(|it| name(it).starts_with(prefix));
    let members: &[&str] = if is_in("sync.(*RWMutex)") {
        &[".w.mu", ".w"]
    } else if is_in("sync.(*Once)") {
        &[".m.mu", ".m"]
    } else if is_in("internal/sync.") {
        &[".mu"]
    } else {
        &[]
    };
    let mutex = state.strip_suffix(".state").unwrap_or(state);
    members.iter().find_map(|member| mutex.strip_suffix(member)).unwrap_or(mutex)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_channel_is_named_by_its_operand() {
        let lines = ["<-held", "x := <-s.done", "out[i] <- 1", "return <-result", "for x := range jobs {"];
        assert_eq!(lines.map(super::channel_in), [Some("held"), Some("s.done"), Some("out[i]"), Some("result"), None]);
    }
}
