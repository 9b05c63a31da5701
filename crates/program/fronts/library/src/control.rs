//! This process's view of the control block ([`relive_tape::control`]): slots, failures, and waits that the launcher's
//! watchdog can see.

use crate::libc;
use crate::text::Text;
use core::fmt::{self, Write};
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicPtr, AtomicU8, AtomicU64};
use relive_sys::linux::constants::SIGTRAP;
use relive_sys::linux::syscall;
use relive_tape::control::{self as layout, Failure, slot};
use relive_tape::header::{Ending, Kind, SUFFIX};

/// The exit status of a process that relive terminates.
pub(crate) const FAILED: u32 = 125;

static BLOCK: AtomicPtr<u8> = AtomicPtr::new(core::ptr::null_mut());
static PART: AtomicU64 = AtomicU64::new(0);

/// Proof that the control block is mapped.
#[derive(Clone, Copy)]
pub(crate) struct Control(*mut u8);

/// The slot of one tape in a replay.
#[derive(Clone, Copy)]
pub(crate) struct Slot {
    control: Control,
    pub(crate) index: usize,
}

/// Maps the control block, unless that has been done. Returns `None` if there is none.
pub(crate) fn attach() -> Option<Control> {
    if BLOCK.load(Acquire).is_null() {
        let value = libc::variable(layout::VARIABLE)?;
        let (part, path) = value.to_bytes_with_nul().split_at_checked(17)?;
        PART.store(u64::from_str_radix(core::str::from_utf8(&part[..16]).ok()?, 16).ok()?, Relaxed);
        // Two threads may both get here. Their mappings show the same memory.
        BLOCK.store(libc::map_file(path, true).ok()?.0, Release);
    }
    Some(Control(BLOCK.load(Acquire)))
}

/// The control block, for the functions of the interface, which is only handed out after [`attach`].
#[inline]
pub(crate) fn get() -> Control {
    Control(BLOCK.load(Relaxed))
}

/// The id of the part that this process belongs to.
pub(crate) fn part() -> u64 {
    PART.load(Relaxed)
}

impl Control {
    #[inline]
    pub(crate) fn word(self, offset: usize) -> &'static AtomicU64 {
        // SAFETY: the offsets come from the layout, for which the launcher has sized the block. It is never unmapped.
        unsafe { &*self.0.add(offset).cast() }
    }

    fn bytes(self, field: core::ops::Range<usize>) -> &'static [AtomicU8] {
        // SAFETY: as for `word`.
        unsafe { core::slice::from_raw_parts(self.0.add(field.start).cast(), field.len()) }
    }

    fn write_text<const N: usize>(self, offset: usize, text: fmt::Arguments<'_>) {
        for (place, &byte) in self.bytes(offset..offset + N).iter().zip(Text::<N>::of(text).with_nul()) {
            place.store(byte, Relaxed);
        }
    }

    pub(crate) fn is_replay(self) -> bool {
        self.word(layout::IS_REPLAY).load(Relaxed) != 0
    }

    #[inline]
    pub(crate) fn is_closed(self) -> bool {
        self.word(layout::IS_CLOSED).load(Relaxed) != 0
    }

    pub(crate) fn allows_other_data(self) -> bool {
        self.word(layout::ALLOWS_OTHER_DATA).load(Relaxed) != 0
    }

    pub(crate) fn launcher(self) -> u32 {
        self.word(layout::LAUNCHER).load(Relaxed) as u32
    }

    /// The path of the tape with this id.
    pub(crate) fn path(self, id: u64) -> Text<4200> {
        let mut path = Text::EMPTY;
        let folder = self.bytes(layout::FOLDER).iter().map(|byte| byte.load(Relaxed));
        folder.take_while(|&byte| byte != 0).for_each(|byte| path.push(&[byte]));
        let _ = write!(path, "/{id:016x}{SUFFIX}");
        path
    }

    /// The path of the event log with its final zero, if the launcher wants one.
    pub(crate) fn event_log(self) -> Option<&'static [u8]> {
        // SAFETY: the field lies in the block, and the launcher has written it before this process started.
        let field =
            unsafe { core::slice::from_raw_parts(self.0.add(layout::EVENT_LOG.start), layout::EVENT_LOG.len()) };
        let path = core::ffi::CStr::from_bytes_until_nul(field).ok()?;
        (!path.is_empty()).then(|| path.to_bytes_with_nul())
    }

    fn slot_count(self) -> usize {
        self.word(layout::SLOT_COUNT).load(Relaxed) as usize
    }

    pub(crate) fn slots(self) -> impl Iterator<Item = Slot> {
        (0..self.slot_count()).map(move |index| Slot { control: self, index })
    }

    /// The slot of the tape with this id.
    pub(crate) fn find(self, id: u64) -> Option<Slot> {
        let mut range = 0..self.slot_count();
        while !range.is_empty() {
            let middle = Slot { control: self, index: range.start.midpoint(range.end) };
            match middle.get(slot::ID).cmp(&id) {
                core::cmp::Ordering::Equal => return Some(middle),
                core::cmp::Ordering::Less => range.start = middle.index + 1,
                core::cmp::Ordering::Greater => range.end = middle.index,
            }
        }
        None
    }

    /// Stores a failure for the launcher, unless another one came first.
    fn report(self, failure: Failure, tape: u64, text: fmt::Arguments<'_>) {
        if self.word(layout::FAILURE).compare_exchange(0, Failure::Pending as u64, Acquire, Relaxed).is_ok() {
            self.write_text::<{ layout::MESSAGE.end - layout::MESSAGE.start }>(layout::MESSAGE.start, text);
            self.word(layout::FAILED_TAPE).store(tape, Relaxed);
            self.word(layout::FAILURE).store(failure as u64, Release);
        }
    }

    /// Stores a warning for the launcher, unless another one came first.
    pub(crate) fn warn(self, text: fmt::Arguments<'_>) {
        if self.word(layout::HAS_WARNING).swap(1, Relaxed) == 0 {
            self.write_text::<{ layout::WARNING.end - layout::WARNING.start }>(layout::WARNING.start, text);
        }
    }

    /// Ends the recording in all processes, which go on running.
    pub(crate) fn stop_recording(self, text: fmt::Arguments<'_>) {
        self.word(layout::IS_CLOSED).store(1, Release);
        self.report(Failure::Stopped, 0, text);
    }

    /// Ends the run because the program cannot be recorded or replayed.
    pub(crate) fn refuse(self, text: fmt::Arguments<'_>) -> ! {
        self.report(Failure::Refused, 0, text);
        self.await_kill()
    }

    /// Ends the replay because the owner of `tape` has diverged.
    #[cold]
    pub(crate) fn diverge(self, tape: u64, text: fmt::Arguments<'_>) -> ! {
        self.report(Failure::Diverged, tape, text);
        self.await_kill()
    }

    /// The launcher kills all processes at once. If this one exited first, its parent might act on that.
    fn await_kill(self) -> ! {
        loop {
            self.pause(100);
            let mut status = [0; 1024];
            if !libc::read_start(c"/proc/self/status", &mut status).windows(13).any(|it| it == b"TracerPid:\t0\n") {
                // Under a debugger the launcher does not kill the process, so that the user can inspect it here.
                syscall::tgkill(syscall::getpid(), syscall::gettid(), SIGTRAP);
                syscall::exit_group(FAILED);
            }
        }
    }

    /// Sleeps as part of a wait that only the launcher may end. Exits if the launcher is gone.
    pub(crate) fn pause(self, milliseconds: u32) {
        libc::sleep(milliseconds);
        self.exit_if_orphaned();
    }

    pub(crate) fn exit_if_orphaned(self) {
        if !syscall::process_exists(self.launcher()) {
            syscall::exit_group(FAILED);
        }
    }
}

impl Slot {
    #[inline]
    pub(crate) fn word(self, field: usize) -> &'static AtomicU64 {
        self.control.word(layout::slot_at(self.index) + field)
    }

    pub(crate) fn get(self, field: usize) -> u64 {
        self.word(field).load(Acquire)
    }

    #[inline]
    pub(crate) fn set(self, field: usize, value: u64) {
        self.word(field).store(value, Release);
    }

    pub(crate) fn is(self, kind: Kind) -> bool {
        self.get(slot::KIND) == kind as u64
    }

    pub(crate) fn recorded_ending(self) -> Ending {
        Ending::from_word(self.get(slot::RECORDED_ENDING))
    }

    /// Whether all recorded events have been replayed.
    pub(crate) fn is_drained(self) -> bool {
        self.get(slot::DONE) >= self.get(slot::EVENTS)
    }

    /// Makes this process the one that replays the tape. Returns `false` if another one does.
    pub(crate) fn claim(self) -> bool {
        self.word(slot::PID).compare_exchange(0, syscall::getpid().into(), Acquire, Relaxed).is_ok()
    }

    pub(crate) fn write_note(self, text: fmt::Arguments<'_>) {
        self.control.write_text::<{ layout::NOTE_BYTES }>(layout::note_at(self.index, self.control.slot_count()), text);
    }

    /// Shows the watchdog that the calling thread waits, until the result is dropped.
    pub(crate) fn waiting(self, text: fmt::Arguments<'_>) -> Waiting {
        self.write_note(text);
        self.word(slot::WAITERS).fetch_add(1, Release);
        Waiting(self)
    }
}

/// See [`Slot::waiting`].
pub(crate) struct Waiting(Slot);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.word(slot::WAITERS).fetch_sub(1, Release);
    }
}
