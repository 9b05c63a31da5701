//! The files of tapes. A writer stores into a shared mapping, so SIGKILL loses nothing and an event needs no system
//! call.

use crate::control::{self, Control};
use crate::libc;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_sys::linux::constants::neg_errno::EEXIST;
use relive_sys::linux::constants::{PAGE, neg_errno};
use relive_sys::linux::syscall::{self, number, syscall6};
use relive_tape::header::{self, Ending, Header};

/// A tape doubles in size up to this step.
const GROWTH_MAX: usize = 4 << 20;

/// A tape that is being recorded.
pub(crate) struct Writer {
    id: u64,
    mapping: *mut u8,
    capacity: usize,
    /// The header and the records.
    used: usize,
}

/// Another writer has created the tape.
pub(crate) struct Exists;

impl Writer {
    /// Creates the tape. Returns `None` if the recording has stopped or stops now.
    pub(crate) fn create(control: Control, header: &Header) -> Result<Option<Self>, Exists> {
        if control.is_closed() {
            return Ok(None);
        }
        let path = control.path(header.id);
        let created = libc::with_file(path.with_nul(), syscall::O_RDWR | syscall::O_CREATE_NEW, |fd| {
            // The file is either empty, which readers ignore, or begins with a whole header.
            let written = check_limit(PAGE).map(|()| syscall::write(fd, &header.to_bytes()))?;
            if written < 0 {
                return Err(written);
            }
            allocate(fd, PAGE)?;
            libc::map(Some(fd), PAGE, true)
        });
        match created {
            Ok(mapping) => Ok(Some(Self { id: header.id, mapping, capacity: PAGE, used: header::BYTES })),
            Err(EEXIST) => Err(Exists),
            Err(error) => {
                stop(control, error);
                Ok(None)
            }
        }
    }

    /// Gives `encode` room for `bytes_max` bytes, and appends as many as it returns.
    #[inline]
    pub(crate) fn append(&mut self, bytes_max: usize, encode: impl FnOnce(&mut [u8]) -> usize) {
        let control = control::get();
        if control.is_closed() || self.capacity - self.used < bytes_max && !self.grow(control, bytes_max) {
            return;
        }
        // SAFETY: the range lies in the mapping, as just checked, and this writer alone uses it.
        self.used += encode(unsafe { core::slice::from_raw_parts_mut(self.mapping.add(self.used), bytes_max) });
        self.word(header::LENGTH_AT).store((self.used - header::BYTES) as u64, Ordering::Release);
    }

    pub(crate) fn append_bytes(&mut self, bytes: &[u8]) {
        self.append(bytes.len(), |room| {
            room.copy_from_slice(bytes);
            bytes.len()
        });
    }

    /// Replaces a byte or a word of the records. One store does it, so a kill leaves the old value or the new one.
    pub(crate) fn overwrite(&mut self, offset: usize, bytes: &[u8]) {
        if control::get().is_closed() || offset.saturating_add(bytes.len()) > self.used - header::BYTES {
            return;
        }
        // SAFETY: the range lies in the records, as just checked, and this writer alone uses it.
        unsafe {
            let place = self.mapping.add(header::BYTES + offset);
            if let Ok(word) = bytes.try_into() {
                place.cast::<u64>().write_unaligned(u64::from_ne_bytes(word));
            } else if let [byte] = *bytes {
                place.write(byte);
            }
        }
    }

    pub(crate) fn set_events(&self, events: u64) {
        self.set(header::EVENTS_AT, events);
    }

    pub(crate) fn set_ending(&self, ending: Ending) {
        self.set(header::ENDING_AT, ending.to_word());
    }

    fn set(&self, offset: usize, value: u64) {
        if !control::get().is_closed() {
            self.word(offset).store(value, Ordering::Release);
        }
    }

    #[inline]
    fn word(&self, offset: usize) -> &AtomicU64 {
        // SAFETY: the header is mapped, and its words are aligned.
        unsafe { &*self.mapping.add(offset).cast() }
    }

    #[cold]
    fn grow(&mut self, control: Control, bytes: usize) -> bool {
        let capacity = (self.capacity + self.capacity.min(GROWTH_MAX).max(bytes)).next_multiple_of(PAGE);
        let grown = libc::with_file(control.path(self.id).with_nul(), syscall::O_RDWR, |fd| {
            check_limit(capacity)?;
            allocate(fd, capacity)?;
            libc::map(Some(fd), capacity, true)
        });
        match grown {
            Ok(mapping) => *self = Self { mapping, capacity, ..*self },
            Err(error) => stop(control, error),
        }
        grown.is_ok()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // SAFETY: no reference into the mapping outlives the writer.
        unsafe { syscall::munmap(self.mapping as usize, self.capacity) };
    }
}

/// A file that grew past `RLIMIT_FSIZE` would kill the program with SIGXFSZ.
fn check_limit(bytes: usize) -> Result<(), isize> {
    if bytes as u64 > syscall::file_limit()[0] { Err(syscall::EFBIG) } else { Ok(()) }
}

/// Reserves disk space, because a store into a hole raises SIGBUS on a full disk.
fn allocate(fd: u32, bytes: usize) -> Result<(), isize> {
    const EOPNOTSUPP: isize = -95;
    loop {
        // SAFETY: neither call takes a pointer.
        let result = match unsafe { syscall6(number::FALLOCATE, fd as usize, 0, 0, bytes, 0, 0) } {
            // SAFETY: as above.
            EOPNOTSUPP => unsafe { syscall6(number::FTRUNCATE, fd as usize, bytes, 0, 0, 0, 0) },
            result => result,
        };
        if result != neg_errno::EINTR {
            return if result < 0 { Err(result) } else { Ok(()) };
        }
    }
}

fn stop(control: Control, error: isize) {
    match -error {
        27 => control.stop_recording(format_args!("a tape has reached the limit on the size of files")),
        28 | 122 => control.stop_recording(format_args!("the disk is full")),
        errno => control.stop_recording(format_args!("a process cannot write its tape (errno {errno})")),
    }
}

/// A recorded tape, which the launcher has verified.
pub(crate) struct Mapped {
    file: &'static [u8],
    pub(crate) records: &'static [u8],
}

impl Mapped {
    pub(crate) fn open(control: Control, id: u64) -> Self {
        let path = control.path(id);
        let mapped = libc::map_file(path.with_nul(), false).ok().and_then(|(start, length)| {
            // SAFETY: the file is mapped until `close`.
            let file = unsafe { core::slice::from_raw_parts(start.cast_const(), length) };
            Some(Self { file, records: Header::parse(file).ok()?.1 })
        });
        mapped.unwrap_or_else(|| control.refuse(format_args!("a process cannot read {}", path.as_str())))
    }

    pub(crate) fn name(&self) -> &'static [u8] {
        relive_tape::control::text(&self.file[header::BYTES - header::NAME_BYTES..header::BYTES]).as_bytes()
    }

    /// Unmaps the tape.
    ///
    /// # Safety
    /// No slice of it may be used afterwards.
    pub(crate) unsafe fn close(self) {
        // SAFETY: guaranteed by the caller.
        unsafe { syscall::munmap(self.file.as_ptr() as usize, self.file.len()) };
    }
}
