//! Describes the output buffers of system calls: where the kernel writes, how much, and for which results.
//!
//! The tables and the documentation use these descriptions. The `written` module turns them into address ranges.

/// One output buffer of a system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output {
    /// The index of the pointer argument. Nothing is written through a null pointer.
    pub argument: u8,
    /// How many bytes the kernel writes.
    pub bytes: Bytes,
    /// The results for which the kernel writes the buffer.
    pub when: When,
}

/// The results of a call for which the kernel writes an output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// The call did not fail.
    Success,
    /// The result is greater than zero.
    Positive,
    /// Every result.
    Always,
    /// The call failed with this errno.
    Error(u16),
    /// The call did not fail, or failed with this errno.
    SuccessOr(u16),
    /// Every result except a failure with this errno.
    Unless(u16),
}

impl When {
    /// Whether the output is written when the call returns `result`.
    pub const fn holds(self, result: isize) -> bool {
        match self {
            When::Success => result >= 0,
            When::Positive => result > 0,
            When::Always => true,
            When::Error(errno) => result == -(errno as isize),
            When::SuccessOr(errno) => result >= 0 || result == -(errno as isize),
            When::Unless(errno) => result != -(errno as isize),
        }
    }
}

/// The size and layout of an [`Output`]. The `u8` fields are argument indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bytes {
    /// A constant number of bytes.
    Fixed(u32),
    /// A constant number of bytes that are written only for certain flags.
    Flagged {
        /// The size in bytes.
        bytes: u32,
        /// The argument that holds the flags.
        argument: u8,
        /// The flags to test.
        mask: u32,
        /// Whether the output needs one of the flags to be set (`true`) or all of them to be clear (`false`).
        set: bool,
    },
    /// The result is the number of bytes.
    Result,
    /// A header of this many bytes, followed by as many bytes as the result.
    ResultAnd(u32),
    /// The result is the number of bytes, capped at the buffer size. It may be the length before truncation.
    Capped {
        /// The argument with the buffer size in bytes.
        length: u8,
    },
    /// The result is the number of bytes if they fit. A larger result only reports the size needed, and nothing is
    /// written.
    Fitting {
        /// The argument with the buffer size in bytes.
        length: u8,
    },
    /// The whole buffer, however much data the kernel had.
    Whole {
        /// The argument with the buffer size in bytes.
        length: u8,
    },
    /// All elements of an array that the program passed.
    Array {
        /// The argument whose low 32 bits are the number of elements.
        count: u8,
        /// The size of an element in bytes.
        each: u32,
    },
    /// The result is the number of elements, capped at the buffer's capacity.
    Counted {
        /// The size of an element in bytes.
        each: u32,
        /// The argument whose low 32 bits are the capacity in elements.
        most: u8,
    },
    /// A buffer with a 32-bit value-result length: the smaller of the length's values before and after the call. The
    /// length itself must be a separate, earlier output.
    Value {
        /// The argument that points to the length.
        length: u8,
    },
    /// Like [`Bytes::Value`], but includes the length, because the kernel does not touch the length if the buffer is
    /// null.
    Address {
        /// The argument that points to the length.
        length: u8,
    },
    /// As many elements as a 32-bit value-result count holds after the call, or none if it was zero before. The count
    /// itself must be a separate, earlier output.
    Elements {
        /// The argument that points to the count.
        length: u8,
        /// The size of an element in bytes.
        each: u32,
    },
    /// The result is the number of bytes, scattered over an `iovec` array.
    Buffers {
        /// The argument with the number of buffers.
        count: u8,
    },
    /// A `msghdr`: its changed fields, the sender's address, the data and the control messages.
    Message,
    /// The result is the number of `mmsghdr` entries, each with the outputs of a `msghdr`.
    Messages {
        /// The argument whose low 32 bits are the length of the array.
        count: u8,
    },
    /// An `fd_set` in words of 64 bits.
    Descriptors {
        /// The argument with the number of bits.
        count: u8,
    },
    /// The remaining time of a timeout, 16 bytes for any result, unless the timeout was zero or is not writable.
    Timeout,
    /// One byte for each page of a range.
    Pages {
        /// The argument with the length of the range.
        length: u8,
    },
    /// A mask of NUMA nodes in words of 64 bits.
    Nodes {
        /// The argument with the number of bits plus one.
        most: u8,
    },
    /// The capability sets, whose number depends on the version in the header.
    Capabilities {
        /// The argument that points to the header.
        header: u8,
    },
    /// A structure whose first 32 bits hold its size.
    Sized {
        /// The argument with the buffer size in bytes.
        most: u8,
    },
    /// A `file_handle`.
    Handle,
    /// The value that an `xattr_args` points to.
    Attribute,
    /// An `ifconf` and the list that it points to.
    Interfaces,
    /// A `fiemap` and the extents that follow it.
    Extents,
    /// An `ifreq` and the answer to the ethtool command that it points to.
    Ethtool,
}

impl Bytes {
    /// Whether the output is one contiguous range whose length follows from the arguments and the result alone.
    pub(crate) const fn is_contiguous(self) -> bool {
        matches!(
            self,
            Self::Fixed(_)
                | Self::Flagged { .. }
                | Self::Result
                | Self::ResultAnd(_)
                | Self::Capped { .. }
                | Self::Fitting { .. }
                | Self::Whole { .. }
                | Self::Array { .. }
                | Self::Counted { .. }
                | Self::Descriptors { .. }
                | Self::Pages { .. }
                | Self::Nodes { .. }
        )
    }
}
