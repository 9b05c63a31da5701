//! Unsigned LEB128 numbers: seven bits per byte, lowest first.

use crate::Malformed;

/// Passes the bytes of `number` to `put`.
pub(crate) fn write(mut number: u64, put: &mut impl FnMut(u8)) {
    while number >= 0x80 {
        put(number as u8 | 0x80);
        number >>= 7;
    }
    put(number as u8);
}

/// Takes a number from the start of `rest`.
pub(crate) fn read(rest: &mut &[u8]) -> Result<u64, Malformed> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = take(rest, 1)?[0];
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Malformed)
}

/// Takes `count` bytes from the start of `rest`.
pub(crate) fn take<'a>(rest: &mut &'a [u8], count: u64) -> Result<&'a [u8], Malformed> {
    rest.split_off(..count as usize).ok_or(Malformed)
}
