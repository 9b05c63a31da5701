//! Names of the saved files in a trace.
//!
//! A trace saves a copy of each program and library, of large mapped files, and of the first line of each script. A
//! copy's name follows from the original's path, size and modification time, so no index is needed to find it.
//!
//! The copy of a binary has a *label*: its name begins with that of the original, by which the runtime and gdb
//! recognise libraries such as libc. A replay uses such a copy only if the original has changed. It always uses a copy
//! without a label. Before format 17 no copy had one, and only binaries that changed during the recording were saved.

/// The prefix of a saved file's name.
pub const PREFIX: &str = "kept-";
/// Length of a saved file's name: the prefix, then path hash, size, and modification time (seconds, nanoseconds) in
/// hexadecimal.
pub const NAME_BYTES: usize = PREFIX.len() + 16 + 1 + 16 + 1 + 16 + 1 + 8;
/// The greatest length of a label.
pub const LABEL_BYTES: usize = 32;
/// Words in an entry of a replay's list of files: the image's [`link`], path hash, size, modification time (seconds,
/// nanoseconds), device, inode, and one of [`source`]. The list is sorted by its first word.
pub const ENTRY_WORDS: usize = 8;
/// The dynamic loader's cache of library paths.
pub const LOADER_CACHE: &str = "/etc/ld.so.cache";

/// What an entry of a replay's list of files means.
pub mod source {
    /// The image uses the copy without a label.
    pub const COPY: u64 = 0;
    /// The image uses the labelled copy.
    pub const LABELLED_COPY: u64 = 1;
    /// The image uses this machine's file.
    pub const ORIGINAL: u64 = 2;
    /// The dynamic loader found a folder there.
    pub const FOLDER: u64 = 3;
    /// The hash is that of the recorded working directory, with a final slash.
    pub const WORKING_FOLDER: u64 = 4;
    /// The dynamic loader found nothing that is not in the list.
    pub const NO_OTHERS: u64 = 5;
    /// The image ran at the syscall level.
    pub const SYSCALL_LEVEL: u64 = 6;
    /// The image ran with the preloaded library.
    pub const PRELOADED: u64 = 7;
}

/// The FNV-1a hash of a path that is given in two parts.
pub fn hash(path: [&[u8]; 2]) -> u64 {
    crate::fnv::extend(crate::fnv::hash(path[0]), path[1])
}

/// The name of a saved file, with or without a label.
#[derive(Clone, Copy, Debug)]
pub struct Name {
    bytes: [u8; Self::BYTES_MAX],
    length: usize,
}

impl Name {
    /// The greatest length of a name.
    pub const BYTES_MAX: usize = LABEL_BYTES + 1 + NAME_BYTES;

    /// The [`name`] for `hash` and `identity`, labelled with the last component of `path` unless that is empty.
    pub fn new(path: &[u8], hash: u64, identity: [u64; 3]) -> Self {
        let original = path.rsplit(|&byte| byte == b'/').next().unwrap_or_default();
        let mut bytes = [b'.'; Self::BYTES_MAX];
        let mut at = 0;
        for &byte in original.iter().take(LABEL_BYTES) {
            bytes[at] = if is_in_labels(byte) && (at > 0 || byte != b'.') { byte } else { b'_' };
            at += 1;
        }
        at += usize::from(at > 0);
        bytes[at..at + NAME_BYTES].copy_from_slice(&name(hash, identity));
        Self { bytes, length: at + NAME_BYTES }
    }

    /// The name, which is ASCII.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    /// The label, which may be empty.
    pub fn label(&self) -> &[u8] {
        &self.bytes[..(self.length - NAME_BYTES).saturating_sub(1)]
    }
}

fn is_in_labels(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'+' | b'-')
}

/// The name of a saved file. `identity` is the original's size and modification time (seconds, nanoseconds).
pub fn name(hash: u64, identity: [u64; 3]) -> [u8; NAME_BYTES] {
    let mut name = [b'-'; NAME_BYTES];
    name[..PREFIX.len()].copy_from_slice(PREFIX.as_bytes());
    let mut at = PREFIX.len();
    for (value, digits) in [(hash, 16), (identity[0], 16), (identity[1], 16), (identity[2], 8)] {
        for place in 0..digits {
            let digit = (value >> (4 * (digits - 1 - place)) & 15) as u8;
            name[at + place] = if digit < 10 { b'0' + digit } else { b'a' + digit - 10 };
        }
        at += digits + 1;
    }
    name
}

/// Whether `text` is the name of a complete saved file. A copy in progress has a longer name.
pub fn is_name(text: &str) -> bool {
    let hexadecimal = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-');
    let Some((label, name)) = text.len().checked_sub(NAME_BYTES).and_then(|at| text.split_at_checked(at)) else {
        return false;
    };
    let is_label = label.is_empty() || label.ends_with('.') && label.bytes().all(is_in_labels);
    is_label && name.strip_prefix(PREFIX).is_some_and(|rest| rest.bytes().all(hexadecimal))
}

/// Identifies a process image by the thread that started it and its child number. The first image has no parent thread.
pub fn link(parent: u32, child_number: u32) -> u64 {
    u64::from(parent) << 32 | u64::from(child_number)
}

/// Whether a file with this `ctime` was created, changed or renamed after the recording started at `since`.
pub fn changed_since(status_changed: [u64; 2], since: [u64; 2]) -> bool {
    status_changed >= since
}

#[cfg(test)]
mod tests {
    use super::{Name, changed_since, hash, is_name, link, name};

    #[test]
    fn a_copy_is_named_by_path_size_and_time() {
        let name_of = |path, identity| String::from_utf8(name(hash([path, b""]), identity).to_vec()).unwrap();
        let one = name_of(b"/tmp/a", [0x1234, 0x66, 0x3B9A_C9FF]);
        assert!(is_name(&one) && one.ends_with("-0000000000001234-0000000000000066-3b9ac9ff"), "{one}");
        assert_ne!(one, name_of(b"/tmp/b", [0x1234, 0x66, 0x3B9A_C9FF]));
        assert!(!is_name(&format!("{one}.7")) && !is_name("kept-") && !is_name("p00000.trace"));
        assert_eq!(hash([b"/tmp", b"/a"]), hash([b"/tmp/a", b""]));
        assert_ne!(link(1, 2), link(2, 1));
    }

    #[test]
    fn a_label_is_short_and_harmless() {
        let long = "x".repeat(300);
        for (path, label) in [("/lib/libc.so.6", "libc.so.6"), ("../.a b\n", "_a_b_"), (&long, &long[..32]), ("", "")] {
            let name = Name::new(path.as_bytes(), 1, [2, 3, 4]);
            assert_eq!(name.label(), label.as_bytes());
            let text = str::from_utf8(name.as_bytes()).unwrap();
            assert!(is_name(text) && !is_name(&format!("../{text}")), "{text}");
        }
    }

    #[test]
    fn changed_since_includes_the_start_time() {
        assert!(changed_since([5, 7], [5, 7]) && changed_since([6, 0], [5, 7]));
        assert!(!changed_since([5, 6], [5, 7]) && !changed_since([6, 0], [u64::MAX; 2]));
    }
}
