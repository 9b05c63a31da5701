//! Derives the accesses of the `printf` and `scanf` families: the strings that are printed and the locations that are
//! stored to.
//!
//! The format alone determines where each argument is, by the System V ABI (3.5.7). Positional arguments, and
//! conversions that are not built into glibc, are not supported.

use super::shapes::{FormatArguments, Memory, ReturnedCall};
use relive_accesses::Kind;

/// The size in bytes of the general-purpose argument registers, and of all argument registers, in the register save
/// area.
const GENERAL_REGISTER_BYTES: u64 = 48;
const ALL_REGISTER_BYTES: u64 = GENERAL_REGISTER_BYTES + 128;

/// A cursor over variadic arguments, like a `va_list`.
struct Arguments {
    general: u64,
    floating: u64,
    overflow: u64,
    /// The register save area, or `None` if the arguments are in the call's own registers.
    saved: Option<u64>,
}

impl Arguments {
    fn of<M: Memory>(done: &ReturnedCall<'_, M>, from: FormatArguments) -> Option<Self> {
        Some(match from {
            FormatArguments::Passed(count) => {
                let overflow = done.call.stack.wrapping_add(8);
                Self { general: u64::from(count) * 8, floating: GENERAL_REGISTER_BYTES, overflow, saved: None }
            }
            FormatArguments::List(list) => {
                let [offsets, overflow] = done.call.list;
                let saved = done.memory.number(done.argument(list).wrapping_add(16), 8)?;
                Self { general: offsets & 0xFFFF_FFFF, floating: offsets >> 32, overflow, saved: Some(saved) }
            }
        })
    }

    fn general<M: Memory>(&mut self, done: &ReturnedCall<'_, M>) -> Option<u64> {
        if self.general >= GENERAL_REGISTER_BYTES {
            let address = self.overflow;
            self.overflow = address.wrapping_add(8);
            return done.memory.number(address, 8);
        }
        let offset = self.general;
        self.general += 8;
        match self.saved {
            Some(saved) => done.memory.number(saved.wrapping_add(offset), 8),
            None => Some(done.argument(offset as usize / 8)),
        }
    }

    fn skip_floating(&mut self, long: bool) {
        if long {
            self.overflow = self.overflow.wrapping_add(15) & !15;
            self.overflow = self.overflow.wrapping_add(16);
        } else if self.floating < ALL_REGISTER_BYTES {
            self.floating += 16;
        } else {
            self.overflow = self.overflow.wrapping_add(8);
        }
    }
}

/// A cursor over a format string.
struct Reader<'m, M> {
    memory: &'m M,
    at: u64,
}

impl<M: Memory> Reader<'_, M> {
    fn next(&mut self) -> Option<u8> {
        let byte = self.memory.byte(self.at)?;
        self.at = self.at.wrapping_add(1);
        Some(byte)
    }

    fn take(&mut self, wanted: impl Fn(u8) -> bool) -> Option<bool> {
        let found = wanted(self.memory.byte(self.at)?);
        self.at = self.at.wrapping_add(u64::from(found));
        Some(found)
    }

    /// Parses a number, or returns 0 if there are no digits. Returns `None` for an argument position (`n$`).
    fn digits(&mut self) -> Option<u64> {
        let mut number = 0u64;
        while let digit @ b'0'..=b'9' = self.memory.byte(self.at)? {
            number = number.saturating_mul(10).saturating_add(u64::from(digit - b'0'));
            self.at = self.at.wrapping_add(1);
        }
        (self.memory.byte(self.at)? != b'$').then_some(number)
    }

    /// Parses the C23 length modifiers `wN` and `wfN`. In glibc, every fast type except `int_fast8_t` is a `long`.
    fn width_in_bits(&mut self) -> Option<Length> {
        self.next()?;
        let is_fast = self.take(|byte| byte == b'f')?;
        let bits = self.digits().filter(|bits| matches!(bits, 8 | 16 | 32 | 64))?;
        Some(Length { bytes: if is_fast && bits > 8 { 8 } else { bits / 8 }, wide: false, long: false })
    }

    /// Parses a length modifier.
    fn length(&mut self) -> Option<Length> {
        let first = self.memory.byte(self.at)?;
        let bytes = match first {
            b'w' => return self.width_in_bits(),
            b'h' => 2,
            b'l' | b'q' | b'L' | b'j' | b'z' | b'Z' | b't' => 8,
            _ => return Some(Length { bytes: 4, wide: false, long: false }),
        };
        self.at = self.at.wrapping_add(1);
        let twice = matches!(first, b'h' | b'l') && self.take(|byte| byte == first)?;
        let bytes = if first == b'h' && twice { 1 } else { bytes };
        Some(Length {
            bytes,
            wide: first == b'l' && !twice,
            long: matches!(first, b'L' | b'q') || first == b'l' && twice,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Length {
    bytes: u64,
    /// True for a single `l`.
    wide: bool,
    /// True if a floating-point argument is a `long double`.
    long: bool,
}

/// Reports the reads of a `printf` format and of the strings that it prints.
pub(super) fn printed<M: Memory>(done: &mut ReturnedCall<'_, M>, format: usize, from: FormatArguments) -> Option<()> {
    let start = done.argument(format);
    done.string(start, u64::MAX, Kind::Read)?;
    let mut arguments = Arguments::of(done, from)?;
    let mut format = Reader { memory: done.memory, at: start };
    loop {
        match format.next()? {
            0 => return Some(()),
            b'%' => print_one(done, &mut format, &mut arguments)?,
            _ => {}
        }
    }
}

fn print_one<M: Memory>(
    done: &mut ReturnedCall<'_, M>,
    format: &mut Reader<'_, M>,
    arguments: &mut Arguments,
) -> Option<()> {
    while format.take(|byte| b"-+ #0'I".contains(&byte))? {}
    if format.take(|byte| byte == b'*')? {
        arguments.general(done)?;
    }
    format.digits()?;
    let mut precision = None;
    if format.take(|byte| byte == b'.')? {
        precision = if format.take(|byte| byte == b'*')? {
            // A negative precision counts as no precision.
            u64::try_from(arguments.general(done)? as i32).ok()
        } else {
            Some(format.digits()?)
        };
        format.digits()?;
    }
    let length = format.length()?;
    match format.next()? {
        b'%' | b'm' => {}
        b'd' | b'i' | b'o' | b'u' | b'x' | b'X' | b'b' | b'B' | b'c' | b'C' | b'p' => _ = arguments.general(done)?,
        b'e' | b'E' | b'f' | b'F' | b'g' | b'G' | b'a' | b'A' => arguments.skip_floating(length.long),
        conversion @ (b's' | b'S') => {
            let text = arguments.general(done)?;
            let wide = length.wide || conversion == b'S';
            match precision {
                // A null string is not read. For a wide string with a precision, the number of characters read depends
                // on the locale.
                _ if text == 0 => {}
                Some(_) if wide => return None,
                _ if wide => {
                    let characters = done.memory.length(text, 4, u64::MAX)?;
                    done.bytes(text, characters.saturating_add(1).saturating_mul(4), Kind::Read);
                }
                _ => done.string(text, precision.unwrap_or(u64::MAX), Kind::Read)?,
            }
        }
        b'n' => {
            let address = arguments.general(done)?;
            done.bytes(address, length.bytes, Kind::Write);
        }
        _ => return None,
    }
    Some(())
}

/// Reports the stores of a `scanf` format, of which `count` conversions succeeded.
pub(super) fn scanned<M: Memory>(
    done: &mut ReturnedCall<'_, M>,
    format: usize,
    from: FormatArguments,
    count: i32,
) -> Option<()> {
    let mut arguments = Arguments::of(done, from)?;
    let mut format = Reader { memory: done.memory, at: done.argument(format) };
    let mut left = count;
    while left > 0 {
        match format.next()? {
            0 => return None,
            b'%' => left -= i32::from(scan_one(done, &mut format, &mut arguments)?),
            _ => {}
        }
    }
    Some(())
}

/// Reports the store of one conversion. Returns true if it counts towards the result of `scanf`.
fn scan_one<M: Memory>(
    done: &mut ReturnedCall<'_, M>,
    format: &mut Reader<'_, M>,
    arguments: &mut Arguments,
) -> Option<bool> {
    let mut suppressed = false;
    while format.take(|byte| b"*'I".contains(&byte))? {
        suppressed |= done.memory.byte(format.at.wrapping_sub(1))? == b'*';
    }
    let width = format.digits()?;
    let allocates = format.take(|byte| byte == b'm')?;
    let length = format.length()?;
    let conversion = format.next()?;
    match conversion {
        b'%' => return Some(false),
        b'[' => skip_set(format)?,
        // `%as` is the old spelling of `%ms`.
        b'a' if b"sS[".contains(&done.memory.byte(format.at)?) => return None,
        _ => {}
    }
    if suppressed {
        return Some(false);
    }
    let mut address = arguments.general(done)?;
    if allocates {
        done.bytes(address, 8, Kind::Write);
        address = done.memory.number(address, 8)?;
    }
    let unit = if length.wide || matches!(conversion, b'C' | b'S') { 4 } else { 1 };
    let bytes = match conversion {
        b'd' | b'i' | b'o' | b'u' | b'x' | b'X' | b'b' | b'n' => length.bytes,
        b'p' => 8,
        b'e' | b'E' | b'f' | b'F' | b'g' | b'G' | b'a' | b'A' => match length {
            Length { long: true, .. } => 10,
            Length { wide: true, .. } => 8,
            _ => 4,
        },
        b'c' | b'C' => width.max(1).saturating_mul(unit),
        b's' | b'S' | b'[' => done.memory.length(address, unit, u64::MAX)?.saturating_add(1).saturating_mul(unit),
        _ => return None,
    };
    done.bytes(address, bytes, Kind::Write);
    Some(conversion != b'n')
}

/// Skips a scan set. A `]` in first position is a member of the set.
fn skip_set<M: Memory>(format: &mut Reader<'_, M>) -> Option<()> {
    format.take(|byte| byte == b'^')?;
    format.take(|byte| byte == b']')?;
    while match format.next()? {
        0 => return None,
        byte => byte != b']',
    } {}
    Some(())
}

#[cfg(test)]
mod tests;
