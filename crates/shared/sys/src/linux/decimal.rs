//! Numbers as text, for paths and messages in code that does without `core::fmt`.

/// The decimal digits of `value`, which are written to `buffer`.
pub fn digits(mut value: u64, buffer: &mut [u8; 20]) -> &[u8] {
    let count = value.checked_ilog10().unwrap_or(0) as usize + 1;
    for digit in buffer[..count].iter_mut().rev() {
        *digit = b'0' + (value % 10) as u8;
        value /= 10;
    }
    &buffer[..count]
}
