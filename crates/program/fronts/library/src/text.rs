//! Formatting without an allocator.

use core::fmt::{self, Write};

/// A text of fewer than `N` bytes, padded with zeros. What does not fit is cut.
#[derive(Clone, Copy)]
pub(crate) struct Text<const N: usize> {
    pub(crate) padded: [u8; N],
    length: usize,
}

impl<const N: usize> Text<N> {
    pub(crate) const EMPTY: Self = Self { padded: [0; N], length: 0 };

    pub(crate) const fn letter(letter: u8) -> Self {
        let mut padded = [0; N];
        padded[0] = letter;
        Self { padded, length: 1 }
    }

    pub(crate) fn of(text: fmt::Arguments<'_>) -> Self {
        let mut buffer = Self::EMPTY;
        let _ = buffer.write_fmt(text);
        buffer
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        let fitting = &bytes[..bytes.len().min(N - 1 - self.length)];
        self.padded[self.length..][..fitting.len()].copy_from_slice(fitting);
        self.length += fitting.len();
    }

    pub(crate) fn as_str(&self) -> &str {
        relive_tape::control::text(&self.padded)
    }

    pub(crate) fn with_nul(&self) -> &[u8] {
        &self.padded[..=self.length]
    }
}

impl<const N: usize> Write for Text<N> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.push(text.as_bytes());
        Ok(())
    }
}

/// Prints one line on standard error. Only for what the launcher cannot learn through the control block.
pub(crate) fn print(line: fmt::Arguments<'_>) {
    relive_sys::linux::syscall::write(2, Text::<512>::of(format_args!("relive: {line}\n")).as_str().as_bytes());
}
