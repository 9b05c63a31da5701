//! Sees each system call of a hunt's run before it is made. It holds back those that need the run to be alone, and logs
//! the [footprint](relive_trace::footprint) of the others.

mod calls;
mod files;
mod sockets;

use crate::state::footprint::{log, need_to_be_alone, pause};
use calls::Effect;
use core::sync::atomic::Ordering::SeqCst;
pub(in crate::scheduler) use files::text_at;
use files::{Change, Place};
use relive_trace::fnv;
use relive_trace::footprint::{FootprintLog, Use, allowed};

/// How many pauses a thread waits for another one to log what it has made. After that it needs to be alone.
const PAUSES_MAX: u32 = 1000;

/// What is left to log once a call has been made.
#[derive(Clone, Copy)]
enum After {
    /// A file that did not exist a moment ago.
    Sight(Place),
    /// The file that the call has made at that place.
    Entry(Place),
    /// The same if the result is its descriptor.
    Opened(Place),
    Socket(sockets::After),
    Inotify,
}

/// A system call of the program whose effects are not logged yet.
pub(crate) struct PendingCall {
    log: &'static FootprintLog,
    after: After,
}

/// Whether [`before_call`] must see this system call.
#[inline]
pub(crate) fn wants(number: usize, arguments: &[usize; 6]) -> bool {
    log().is_some() && calls::effect(number, arguments).is_some()
}

/// Returns once the run may make this system call.
#[inline]
pub(crate) fn before_call(number: usize, arguments: &[usize; 6]) -> Option<PendingCall> {
    admit(log()?, number, arguments)
}

#[inline(never)]
fn admit(log: &'static FootprintLog, number: usize, arguments: &[usize; 6]) -> Option<PendingCall> {
    let effect = calls::effect(number, arguments)?;
    if log.is_full() {
        need_to_be_alone(&[b"more files than relive can keep track of"]);
    }
    let after = prepare(log, effect)?;
    if after.makes_something() {
        // The hunt forbids everything before it reads the count, so it knows all that the run has made.
        log.pending_calls.fetch_add(1, SeqCst);
        while log.allowed.load(SeqCst) == allowed::NOTHING {
            log.pending_calls.fetch_sub(1, SeqCst);
            pause();
            log.pending_calls.fetch_add(1, SeqCst);
        }
    }
    Some(PendingCall { log, after })
}

fn prepare(log: &FootprintLog, effect: Effect) -> Option<After> {
    match effect {
        Effect::Looks(place) => return (!files::look(log, place)).then_some(After::Sight(place)),
        Effect::Lists(place) => files::list(log, place),
        Effect::Changes(place) => files::change(log, place, Change::File),
        Effect::Removes(place) => files::remove(log, place),
        Effect::Makes(place) => {
            files::try_entry(log, place);
            files::look(log, place);
            return Some(After::Entry(place));
        }
        Effect::WritesOrMakes(place) => return files::write_or_make(log, place).then_some(After::Opened(place)),
        Effect::Links(from, to) => {
            files::change(log, from, Change::File);
            return prepare(log, Effect::Makes(to));
        }
        Effect::Renames(from, to) => {
            files::remove(log, from);
            files::remove(log, to);
            return Some(After::Entry(to));
        }
        Effect::Socket(call) => return sockets::prepare(log, call).map(After::Socket),
        Effect::Inotify => return Some(After::Inotify),
        Effect::Outside(name) => need_to_be_alone(&[name.as_bytes()]),
    }
    None
}

impl After {
    fn makes_something(self) -> bool {
        !matches!(self, Self::Sight(_) | Self::Socket(sockets::After::Connected(_)))
    }
}

impl PendingCall {
    /// Logs what the call has done.
    #[inline(never)]
    pub(crate) fn finish(self, result: isize) {
        const INOTIFY: &[u8] = b"the limit on inotify instances";
        let Self { log, after } = self;
        match after {
            After::Socket(after) => sockets::finish(log, after, result),
            After::Inotify => log.add(if result < 0 { Use::Tries } else { Use::Gets }, fnv::hash(INOTIFY), &[INOTIFY]),
            _ if result < 0 => {}
            After::Sight(place) => _ = files::look(log, place),
            After::Entry(place) => files::add_entry(log, place),
            After::Opened(place) => files::add_opened(log, place, result.cast_unsigned()),
        }
        if after.makes_something() {
            log.pending_calls.fetch_sub(1, SeqCst);
        }
    }
}

/// Whether the log has that, once the other threads of the run have logged what they have just made.
fn has_soon(log: &FootprintLog, how: Use, key: u64) -> bool {
    for _ in 0..PAUSES_MAX {
        if log.pending_calls.load(SeqCst) == 0 || log.has(how, key) {
            break;
        }
        pause();
    }
    log.has(how, key)
}
