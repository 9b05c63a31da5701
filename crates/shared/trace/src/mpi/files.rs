//! The list of the files that a rank has used, if its trace holds the order. It names the files that a replay on the
//! real library may replace, and explains a divergence of such a replay.
//!
//! The rank appends a [`Use`] before its first use of a path, and another before its first write there.

/// The name of the list in the rank's folder.
pub const NAME: &str = "used-files";
/// The bytes of a [`Use`] before its path.
pub const HEAD_BYTES: usize = 32;

/// Bits of [`Use::flags`].
pub mod flag {
    /// The file existed before the call.
    pub const EXISTS: u32 = 1;
    /// What the program does may depend on whether it exists.
    pub const LOOKS: u32 = 2;
    /// The call may create or change it.
    pub const WRITES: u32 = 4;
    /// It is a regular file, and the program may depend on its contents.
    pub const READS: u32 = 8;
    /// Only in format 20, and ignored: the recorder has found the file so after the rank had ended.
    pub const AT_END: u32 = 16;
}

/// A call that names a file, and the state of that file before the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Use<'a> {
    /// When, in nanoseconds since 1970 UTC.
    pub time_ns: u64,
    /// The file's size.
    pub bytes: u64,
    /// Its modification time, in the same unit.
    pub modified_ns: u64,
    /// Bits of [`flag`].
    pub flags: u32,
    /// Its absolute path.
    pub path: &'a [u8],
}

impl<'a> Use<'a> {
    /// What is stored before the path.
    #[must_use]
    pub fn head(&self) -> [u8; HEAD_BYTES] {
        let words =
            [self.time_ns, self.bytes, self.modified_ns, u64::from(self.flags) | (self.path.len() as u64) << 32];
        core::array::from_fn(|at| words[at / 8].to_le_bytes()[at % 8])
    }

    /// Takes the first use from `rest`. Returns `None` if that is incomplete.
    pub fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let words = rest.split_off(..HEAD_BYTES)?.as_chunks().0;
        let [time_ns, bytes, modified_ns, last] = core::array::from_fn(|at| u64::from_le_bytes(words[at]));
        Some(Self { time_ns, bytes, modified_ns, flags: last as u32, path: rest.split_off(..(last >> 32) as usize)? })
    }
}
