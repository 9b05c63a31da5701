//! Writes a thread's MPI log into chunks of the mapped data file. Nothing is buffered, so a kill loses nothing.

use core::arch::x86_64::{__m128i, _mm_set_epi64x};
use core::cell::{Cell, RefCell};
use core::ptr::null_mut;
use core::sync::atomic::{Ordering, compiler_fence};
use relive_rt::state::thread;
use relive_rt::stream::{chunk, limit};
use relive_trace::layout::{CHUNK_HEADER_BYTES, CHUNK_SIZES, ChunkHeader, MPI_LOG, NONE};
use relive_trace::mpi::entry::{Context, ENTRY_BYTES_MAX, Entry};
use relive_trace::mpi::{Counter, HEAD_BYTES, Head};

/// The writing end of a log. Both pointers are null once the recording has stopped.
#[derive(Debug)]
pub(super) struct Writer {
    head: Cell<*mut Head>,
    chunk: Cell<*mut ChunkHeader>,
    context: RefCell<Context>,
    /// Failed tests that entries account for.
    failures_stored: Cell<u64>,
}

fn allocate(thread: u32, sequence: u32, used: u32) -> *mut ChunkHeader {
    let seed = ChunkHeader {
        magic: 0,
        size: CHUNK_SIZES[(sequence as usize).min(CHUNK_SIZES.len() - 1)],
        thread,
        sequence,
        used,
        hash: 0,
        events: 0,
        // If there is no space, the recording is cut at this timestamp.
        clock: thread::current().clock(),
        run_kind: 0,
        flags: MPI_LOG,
        run_result: 0,
        run_count: 0,
        parent: NONE,
        child_number: 0,
        start_clock: 0,
    };
    chunk::allocate(&seed).unwrap_or(null_mut())
}

fn payload(chunk: *mut ChunkHeader) -> *mut u8 {
    chunk.cast::<u8>().wrapping_add(CHUNK_HEADER_BYTES as usize)
}

/// Stores a counter with one instruction.
///
/// # Safety
/// `to` must be a counter of a mapped head, which is aligned to 16 bytes.
#[inline]
unsafe fn publish(to: *mut Counter, counter: Counter) {
    compiler_fence(Ordering::SeqCst);
    let second = u64::from(counter.hash) | u64::from(counter.function) << 32;
    // SAFETY: guaranteed by the caller; a counter has these 16 bytes.
    unsafe { to.cast::<__m128i>().write_volatile(_mm_set_epi64x(second as i64, counter.calls as i64)) };
}

impl Writer {
    pub(super) fn open(thread: u32) -> Self {
        // A reader accepts a log only after the first chunk of its thread's stream.
        let is_recorded = relive_rt::stream::writer::is_recorded(thread::current());
        let chunk = if is_recorded { allocate(thread, 0, HEAD_BYTES as u32) } else { null_mut() };
        let head = if chunk.is_null() { null_mut() } else { payload(chunk).cast() };
        Self {
            head: Cell::new(head),
            chunk: Cell::new(chunk),
            context: RefCell::new(Context::START),
            failures_stored: Cell::new(0),
        }
    }

    pub(super) fn stop(&self) {
        self.head.set(null_mut());
        self.chunk.set(null_mut());
    }

    #[inline]
    pub(super) fn update(&self, change: impl FnOnce(&mut Head)) {
        // SAFETY: null, or the head in this thread's first chunk, which stays mapped.
        if let Some(head) = unsafe { self.head.get().as_mut() } {
            change(head);
            compiler_fence(Ordering::SeqCst);
        }
    }

    #[inline]
    pub(super) fn started(&self, counter: Counter) {
        if limit::is_reached() {
            self.stop();
        }
        self.update(|head| {
            // SAFETY: a counter of the mapped head.
            unsafe { publish(&raw mut head.started, counter) };
            head.polling = 0;
        });
    }

    #[inline]
    pub(super) fn finished(&self, counter: Counter) {
        // SAFETY: a counter of the mapped head.
        self.update(|head| unsafe { publish(&raw mut head.finished, counter) });
    }

    /// A test succeeds: stores the run of failures before it. The length of a run that is still open follows from the
    /// head.
    #[inline]
    pub(super) fn close_run(&self, live: &Head) {
        let count = live.tests_failed - self.failures_stored.replace(live.tests_failed);
        if count > 0 {
            self.append(&Entry::Failed { passed: live.tests_passed, count });
        }
        self.update(|head| head.tests_passed = live.tests_passed + 1);
    }

    #[inline]
    pub(super) fn append(&self, entry: &Entry<'_>) {
        // SAFETY: null, or this thread's live chunk, which no other thread writes. It has room for the longest entry.
        unsafe {
            if self
                .chunk
                .get()
                .as_ref()
                .is_some_and(|it| it.used + ENTRY_BYTES_MAX as u32 > it.size - CHUNK_HEADER_BYTES)
            {
                self.next_chunk();
            }
            if !self.chunk.get().is_null() {
                let room = &mut *payload(self.chunk.get()).add((*self.chunk.get()).used as usize).cast();
                let bytes = self.context.borrow_mut().encode(entry, room);
                compiler_fence(Ordering::SeqCst);
                (*self.chunk.get()).used += bytes as u32;
            }
        }
    }

    /// The last eight bytes that were appended, which stay mapped; `None` if the recording has stopped.
    pub(super) fn last_word(&self) -> Option<*mut u64> {
        // SAFETY: null, or this thread's live chunk.
        let used = unsafe { self.chunk.get().as_ref() }?.used as usize;
        Some(payload(self.chunk.get()).wrapping_add(used - size_of::<u64>()).cast())
    }

    /// # Safety
    /// The present chunk must not be null.
    #[cold]
    unsafe fn next_chunk(&self) {
        // SAFETY: guaranteed by the caller.
        let full = unsafe { &*self.chunk.get() };
        self.chunk.set(allocate(full.thread, full.sequence + 1, 0));
        if self.chunk.get().is_null() {
            self.stop();
        }
    }
}
