//! Requests for file descriptors, from a recorded process to the launcher.
//!
//! A process that has changed its user may not open the session's files by name. It sends a request over a Unix socket,
//! and the launcher replies with a descriptor. The control block can't carry the request, because it is one of those
//! files.

use crate::saved_files::{LABEL_BYTES, Name};

/// Bytes of a request.
pub const REQUEST_BYTES: usize = 16;
/// Length of the launcher's socket name, which is in the abstract namespace.
pub const NAME_BYTES: usize = PREFIX.len() + DIGITS;

const PREFIX: &[u8; 7] = b"relive/";
const DIGITS: usize = 10;

/// A file of the session that a process requests. The numbers are indices of process images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FdRequest {
    /// The control block.
    Control,
    /// The user-space ELF loader, for `execve`.
    Starter,
    /// The library to preload.
    Library,
    /// The data file of an image, which the launcher has created.
    Data(u32),
    /// The inputs file of an image.
    Inputs(u32),
    /// The snapshot at which a segment begins.
    Snapshot(u32),
    /// The launcher's spool, for reading.
    Spool,
    /// `opened.list`, for appending.
    Opened,
    /// Asks the launcher to save the file that the requester has open as `descriptor`. The copy's label follows the
    /// request ([`FdRequest::with_label`]). The reply is a descriptor of no use.
    SavedFile {
        /// The descriptor in the requesting process.
        descriptor: u32,
        /// The hash of the file's path ([`crate::saved_files::hash`]), which is part of the copy's name.
        path: u64,
    },
}

impl FdRequest {
    /// Encodes the request.
    pub fn to_bytes(self) -> [u8; REQUEST_BYTES] {
        let (what, number, path) = match self {
            FdRequest::Control => (1u32, 0, 0),
            FdRequest::Starter => (2, 0, 0),
            FdRequest::Library => (3, 0, 0),
            FdRequest::Data(image) => (4, image, 0),
            FdRequest::Inputs(image) => (5, image, 0),
            FdRequest::Opened => (6, 0, 0),
            FdRequest::SavedFile { descriptor, path } => (7, descriptor, path),
            FdRequest::Snapshot(segment) => (8, segment, 0),
            FdRequest::Spool => (9, 0, 0),
        };
        let mut bytes = [0; REQUEST_BYTES];
        bytes[..4].copy_from_slice(&what.to_le_bytes());
        bytes[4..8].copy_from_slice(&number.to_le_bytes());
        bytes[8..].copy_from_slice(&path.to_le_bytes());
        bytes
    }

    /// Encodes the request, followed by a label that is padded with zeros.
    pub fn with_label(self, name: &Name) -> [u8; REQUEST_BYTES + LABEL_BYTES] {
        let mut bytes = [0; REQUEST_BYTES + LABEL_BYTES];
        bytes[..REQUEST_BYTES].copy_from_slice(&self.to_bytes());
        bytes[REQUEST_BYTES..][..name.label().len()].copy_from_slice(name.label());
        bytes
    }

    /// Decodes a request; `None` unless [`Self::to_bytes`] can produce these bytes.
    pub fn from_bytes(bytes: [u8; REQUEST_BYTES]) -> Option<Self> {
        let ([what, number], path) = (words(&bytes), bytes.last_chunk().copied().map(u64::from_le_bytes)?);
        let wanted = match what {
            1 => FdRequest::Control,
            2 => FdRequest::Starter,
            3 => FdRequest::Library,
            4 => FdRequest::Data(number),
            5 => FdRequest::Inputs(number),
            6 => FdRequest::Opened,
            7 => FdRequest::SavedFile { descriptor: number, path },
            8 => FdRequest::Snapshot(number),
            9 => FdRequest::Spool,
            _ => return None,
        };
        (wanted.to_bytes() == bytes).then_some(wanted)
    }
}

/// The first two 32-bit words.
fn words(bytes: &[u8; REQUEST_BYTES]) -> [u32; 2] {
    let (words, _) = bytes.as_chunks();
    [0, 1].map(|at| u32::from_le_bytes(words[at]))
}

/// The socket name of the launcher with this process id.
pub fn name(launcher: u32) -> [u8; NAME_BYTES] {
    let mut name = [b'0'; NAME_BYTES];
    name[..PREFIX.len()].copy_from_slice(PREFIX);
    let mut left = launcher;
    for digit in name[PREFIX.len()..].iter_mut().rev() {
        *digit = b'0' + (left % 10) as u8;
        left /= 10;
    }
    name
}

/// Extracts the launcher's process id from the control block's path, `/proc/PID/fd/N`. Extra slashes may precede the
/// id.
pub fn launcher_of(control: &[u8]) -> Option<u32> {
    let rest = control.strip_prefix(b"/proc/")?;
    let start = rest.iter().position(|&byte| byte != b'/')?;
    let digits = rest[start..].split(|&byte| byte == b'/').next()?;
    let decimal = |value: u32, &digit: &u8| {
        let digit = digit.is_ascii_digit().then(|| u32::from(digit - b'0'))?;
        value.checked_mul(10)?.checked_add(digit)
    };
    digits.iter().try_fold(0, decimal)
}

#[cfg(test)]
mod tests {
    use super::{FdRequest, launcher_of, name};

    #[test]
    fn requests_round_trip_and_invalid_ones_are_rejected() {
        let all = [
            FdRequest::Control,
            FdRequest::Starter,
            FdRequest::Library,
            FdRequest::Data(0),
            FdRequest::Data(u32::MAX),
            FdRequest::Inputs(258),
            FdRequest::Snapshot(7),
            FdRequest::Spool,
            FdRequest::Opened,
            FdRequest::SavedFile { descriptor: 3, path: u64::MAX - 1 },
        ];
        for wanted in all {
            assert_eq!(FdRequest::from_bytes(wanted.to_bytes()), Some(wanted));
        }
        for (at, value) in [(0, 0), (0, 10), (1, 1), (4, 1), (15, 1)] {
            let mut bytes = FdRequest::Control.to_bytes();
            bytes[at] = value;
            assert_eq!(FdRequest::from_bytes(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn launcher_pid_is_parsed_from_the_control_path() {
        assert_eq!(launcher_of(b"/proc////////12/fd/////////7\0"), Some(12));
        assert_eq!(launcher_of(b"/proc/4294967295/fd/7"), Some(u32::MAX));
        for path in [&b"/c"[..], b"/proc/", b"/proc/self/fd/7", b"/proc/4294967296/fd/7"] {
            assert_eq!(launcher_of(path), None);
        }
        assert_eq!(&name(12), b"relive/0000000012");
        assert_eq!(&name(u32::MAX), b"relive/4294967295");
    }
}
