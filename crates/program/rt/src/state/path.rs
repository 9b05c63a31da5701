//! Builds file paths, such as those of the trace's files, without allocating.

use super::control;
use crate::state::control::Mode;
use core::ffi::CStr;
use relive_sys::linux::{confinement, decimal};
use relive_trace::opened::OPENED;

/// Concatenates `parts` into a C string in `into`. Returns `None` if they do not fit.
pub fn join<'b, const PARTS: usize>(into: &'b mut [u8], parts: [&[u8]; PARTS]) -> Option<&'b CStr> {
    let mut at = 0;
    for part in parts {
        into.get_mut(at..at + part.len())?.copy_from_slice(part);
        at += part.len();
    }
    *into.get_mut(at)? = 0;
    CStr::from_bytes_until_nul(into).ok()
}

/// The NUL-terminated path of a file of the session.
#[derive(Debug)]
pub struct Path {
    bytes: [u8; 4200],
    len: usize,
}

impl Path {
    /// The data file of a process image. In a replay this is the file that receives the derived order.
    pub fn data(process: u32) -> Self {
        let control = control::control_block();
        let series: &[u8] = if control::mode() == Mode::Replay { b"/learn-p" } else { b"/p" };
        Self::new(&control.folder[..control.folder_len as usize], series, process, b".trace\0")
    }

    /// The inputs file of this process image, in a recording and in its replays.
    pub fn inputs() -> Self {
        let control = control::control_block();
        Self::new(&control.source[..control.source_len as usize], b"/p", control::file(), b".inputs\0")
    }

    /// The snapshot at which the segment with the index `file` begins.
    pub(crate) fn snapshot(file: u32) -> Self {
        let control = control::control_block();
        Self::new(&control.folder[..control.folder_len as usize], b"/p", file, b".snapshot\0")
    }

    /// The list of files that images were started from.
    pub fn opened() -> Self {
        let control = control::control_block();
        let mut path = Self { bytes: [0; 4200], len: 0 };
        path.push(&control.source[..control.source_len as usize]);
        path.push(OPENED.as_bytes());
        path.push(b"\0");
        path
    }

    /// The launcher's memory file that backs shared file mappings in a replay.
    pub fn pool() -> Self {
        Self::of_launcher(control::control_block().pool)
    }

    /// The file that the launcher has open as `fd`. A confined process has inherited it.
    pub(crate) fn of_launcher(fd: u32) -> Self {
        let mut path = Self { bytes: [0; 4200], len: 0 };
        path.push(b"/proc/");
        if confinement::is_confined() {
            path.push(b"thread-self");
        } else {
            path.decimal(control::control_block().launcher, 1);
        }
        path.push(b"/fd/");
        path.decimal(fd, 1);
        path.push(b"\0");
        path
    }

    /// The code cache with this key that recordings share. `writer` is 0, or the process that is still writing it.
    pub(crate) fn saved_code(key: u64, writer: u32) -> Self {
        let prefix = CStr::from_bytes_until_nul(&control::control_block().saved_code.prefix).unwrap_or_default();
        let mut path = Self { bytes: [0; 4200], len: 0 };
        for (part, number) in [(prefix.to_bytes(), (key >> 32) as u32), (b"-", key as u32), (b".", writer)] {
            path.push(part);
            path.decimal(number, 1);
        }
        path.push(b"\0");
        path
    }

    /// The file with the name of this process's thread `tid`.
    pub(crate) fn thread_name(tid: u32) -> Self {
        let mut path = Self { bytes: [0; 4200], len: 0 };
        path.push(b"/proc/self/task/");
        path.decimal(tid, 1);
        path.push(b"/comm\0");
        path
    }

    /// The path with its terminating NUL, for a system call.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    fn new(folder: &[u8], series: &[u8], process: u32, ending: &[u8]) -> Self {
        let mut path = Self { bytes: [0; 4200], len: 0 };
        path.push(folder);
        path.push(series);
        path.decimal5(process);
        path.push(ending);
        path
    }

    fn push(&mut self, part: &[u8]) {
        self.bytes[self.len..self.len + part.len()].copy_from_slice(part);
        self.len += part.len();
    }

    fn decimal5(&mut self, value: u32) {
        self.decimal(value, 5);
    }

    fn decimal(&mut self, value: u32, least: usize) {
        let mut buffer = [0; _];
        let digits = decimal::digits(value.into(), &mut buffer);
        for _ in digits.len()..least {
            self.push(b"0");
        }
        self.push(digits);
    }
}

#[cfg(test)]
mod tests {
    use super::{Path, join};

    #[test]
    fn parts_are_joined_where_there_is_room() {
        let mut into = [b'x'; 12];
        assert_eq!(join(&mut into, [b"/dev/fd/", b"70", b"/"]), Some(c"/dev/fd/70/"));
        assert_eq!(join(&mut into, [b"/dev/fd/", b"70", b"/x"]), None);
        assert_eq!(join(&mut into, [b"/dev/fd/", b"70", b"/", b"xy"]), None);
        assert_eq!(join(&mut into, [b"."]), Some(c"."));
    }

    #[test]
    fn file_names_have_five_digits_or_more() {
        for (value, want) in [(0, "00000"), (42, "00042"), (99_999, "99999"), (123_456, "123456")] {
            let mut p = Path { bytes: [0; 4200], len: 0 };
            p.decimal5(value);
            assert_eq!(&p.bytes[..p.len], want.as_bytes());
        }
    }
}
