//! The size and direction that `_IOR`, `_IOW` and `_IOWR` encode in the number of an ioctl.
//!
//! The runtime uses them for requests that have no row.

/// What the number of an ioctl says about its argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// The size of the structure that the argument points to.
    pub bytes: usize,
    /// The kernel reads the structure (`_IOC_WRITE`).
    pub is_input: bool,
    /// The kernel writes the structure (`_IOC_READ`).
    pub is_output: bool,
}

impl Encoded {
    /// `None` for `_IO` and for the numbers that are older than the encoding.
    pub const fn of(request: u32) -> Option<Self> {
        let bytes = (request >> 16 & 0x3fff) as usize;
        let (is_input, is_output) = (request >> 30 & 1 != 0, request >> 31 != 0);
        if bytes > 0 && (is_input || is_output) { Some(Self { bytes, is_input, is_output }) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::Encoded;

    #[test]
    fn size_and_direction_are_decoded() {
        // VIDIOC_QUERYCAP, FICLONE, FITRIM
        assert_eq!(Encoded::of(0x8068_5600), Some(Encoded { bytes: 104, is_input: false, is_output: true }));
        assert_eq!(Encoded::of(0x4004_9409), Some(Encoded { bytes: 4, is_input: true, is_output: false }));
        assert_eq!(Encoded::of(0xc018_5879), Some(Encoded { bytes: 24, is_input: true, is_output: true }));
        assert_eq!([0x5401, 0x8946, 0x8000_1234, 0x0004_1234].map(Encoded::of), [None; 4]);
    }
}
