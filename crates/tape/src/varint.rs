//! Unsigned LEB128 numbers: seven bits per byte, lowest first. Signed numbers go through [`zigzag`] first.
//!
//! Tapes, traces and event logs all use this codec. It lives here because this crate is published, and so cannot depend
//! on the others. Released formats fix its bytes.

/// The length of the longest number.
pub const BYTES_MAX: usize = 10;

/// Why bytes are no number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// They end inside the number.
    Truncated,
    /// The number has more than 64 bits.
    Overflow,
}

/// Passes the bytes of `number` to `put`.
#[inline]
pub fn write(mut number: u64, put: &mut impl FnMut(u8)) {
    while number >= 0x80 {
        put(number as u8 | 0x80);
        number >>= 7;
    }
    put(number as u8);
}

/// Writes `number` at `offset`, and returns the offset after it.
///
/// # Panics
/// If the number does not fit.
#[inline]
#[must_use]
pub fn write_at(into: &mut [u8], mut offset: usize, number: u64) -> usize {
    write(number, &mut |byte| {
        into[offset] = byte;
        offset += 1;
    });
    offset
}

/// Takes a number from the start of `rest`.
///
/// # Errors
/// If the number is incomplete or too large.
#[inline]
pub fn read(rest: &mut &[u8]) -> Result<u64, Error> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first().ok_or(Error::Truncated)?;
        if shift == 63 && byte > 1 {
            break;
        }
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Error::Overflow)
}

/// Maps 0, -1, 1, -2 to 0, 1, 2, 3, so that small negative numbers are short too.
#[inline]
pub const fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

/// The inverse of [`zigzag`].
#[inline]
pub const fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, Error, read, unzigzag, write_at, zigzag};

    #[test]
    fn numbers_have_fixed_bytes() {
        let largest = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
        for (number, mut bytes) in [(0, &[0][..]), (127, &[0x7f]), (128, &[0x80, 1]), (u64::MAX, &largest)] {
            let mut buffer = [0; 1 + BYTES_MAX];
            let end = write_at(&mut buffer, 1, number);
            assert_eq!(&buffer[1..end], bytes);
            assert_eq!(read(&mut &bytes[..bytes.len() - 1]), Err(Error::Truncated));
            assert_eq!(read(&mut bytes), Ok(number));
            assert!(bytes.is_empty());
        }
    }

    #[test]
    fn more_than_64_bits_are_refused() {
        for last in [2, 0x80] {
            let mut bytes = [0x80; BYTES_MAX];
            bytes[BYTES_MAX - 1] = last;
            assert_eq!(read(&mut &bytes[..]), Err(Error::Overflow));
        }
    }

    #[test]
    fn signs_alternate() {
        for (signed, unsigned) in [(0, 0), (-1, 1), (1, 2), (i64::MAX, u64::MAX - 1), (i64::MIN, u64::MAX)] {
            assert_eq!(zigzag(signed), unsigned);
            assert_eq!(unzigzag(unsigned), signed);
        }
    }
}
