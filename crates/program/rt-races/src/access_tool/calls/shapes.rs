//! Derives how much of its caller's memory a libc function has read and written, at its return.
//!
//! Memory is read byte by byte through a trait, so all of this can be tested without a process. Another thread may have
//! changed a string since the function read it. In that case the two race, and the string's current length is used.

use super::{formats, numbers};
use core::ops::Range;
use relive_accesses::{Kind, TrackedCall};

/// Read access to the memory that holds a function's arguments.
pub(super) trait Memory {
    /// The byte at `address`, if it is readable. Callers request only bytes that the function itself read: the first
    /// byte of a string, and each byte that follows a non-terminating one.
    fn byte(&self, address: u64) -> Option<u8>;

    /// Hints that the function has read the byte at `address`, if it read anything.
    fn begins(&self, address: u64) {
        let _ = address;
    }

    /// Reads a little-endian number of `bytes` bytes.
    fn number(&self, address: u64, bytes: u64) -> Option<u64> {
        (0..bytes).try_fold(0, |number, at| Some(number | u64::from(self.byte(address.wrapping_add(at))?) << (8 * at)))
    }

    /// The number of elements before a string's terminator, up to `limit`.
    fn length(&self, start: u64, unit: u64, limit: u64) -> Option<u64> {
        let mut length = 0;
        if limit > 0 {
            self.begins(start);
        }
        while length < limit && self.number(start.wrapping_add(length.wrapping_mul(unit)), unit)? != 0 {
            length += 1;
        }
        Some(length)
    }
}

/// The results that mean that a function succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Success {
    Anything,
    NotNull,
    NotMinusOne,
    /// The result is a non-negative `int`.
    NotNegative,
    /// The result is an `int` above 0.
    Positive,
    /// The result is the `int` 0.
    Zero,
}

/// Where the arguments of a format are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FormatArguments {
    /// They are variadic and follow this many fixed arguments.
    Passed(u8),
    /// They are in the `va_list` with this argument index.
    List(usize),
}

/// How much of the memory that an argument points to is accessed. A `usize` field is the index of another argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// A fixed number of bytes, unless the pointer is null.
    Bytes(u64),
    /// A string, including its terminator.
    Whole,
    /// Like `Whole`, limited to the number of elements in the given argument.
    WholeUpTo(usize),
    /// As many elements as the result, plus one.
    Result,
    /// Like `Result`, limited to the number of elements in the given argument.
    ResultUpTo(usize),
    /// Up to and including the element that the result points to, or the whole string if the result is null.
    Hit,
    /// Like `Hit`, but a null result means the number of elements in the given argument.
    HitUpTo(usize),
    /// From the byte that the result points to until the length in the given argument, or that whole length if the
    /// result is null.
    HitFromEnd(usize),
    /// An integer and the character that ends it, in the base of the given argument, or else decimal.
    Number(Option<usize>),
    /// Like `Number`, also accepting the C23 prefix `0b`.
    C23Number(usize),
    /// The end pointer, which is stored only if the given argument is a valid base.
    EndOfNumber(usize),
    /// A floating-point number and the character that ends it. The given argument is where the function stores the end
    /// pointer.
    Fraction(Option<usize>),
    /// As many characters as the `int` result, plus a terminator.
    Text,
    /// Like `Text`, limited to the number of elements in the given argument.
    TextWithin(usize),
}

/// One effect of a function on its caller's memory. A `usize` field is an argument index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Read(usize, Extent),
    Write(usize, Extent),
    /// Reads the first two arguments up to the first difference, the terminator, or the limit in the given argument.
    Compare(Option<usize>),
    /// Reads the first two arguments up to the first difference or the limit in the given argument.
    CompareWithin(usize),
    /// Reads the destination of `strcat` or `strncat`, to which the source was appended whole or up to the given
    /// argument's limit.
    Extend(Option<usize>),
    /// The reads and writes of `strlcat` on its destination.
    Append,
    /// Searches the first string for the second, like `strstr`.
    Search,
    /// Searches for the third argument, whose length is the fourth, like `memmem`.
    SearchWithin,
    /// Writes this many bytes of the static object that it returns.
    WriteResult(u64),
    /// Reads `environ`, which stands for the whole environment.
    ReadEnvironment,
    /// The accesses of `strsep`.
    Strsep,
    /// The accesses of `strtok_r`.
    Strtok,
    /// The accesses of `getdelim`.
    GetDelimited,
    /// Stores a pointer to a new string through the first argument, like `asprintf`. The result is the string's length.
    AllocateString,
    /// Reads the `printf` format in the given argument and the strings that it prints.
    Format(usize, FormatArguments),
    /// The stores of the `scanf` format in the given argument.
    Scan(usize, FormatArguments),
}

/// A call that is returning, with what is needed to derive its accesses.
pub(super) struct ReturnedCall<'a, M> {
    pub(super) call: &'a TrackedCall,
    pub(super) unit: u64,
    pub(super) memory: &'a M,
    /// Receives each range that was read or written.
    pub(super) touch: &'a mut dyn FnMut(Range<u64>, Kind),
}

/// The extent of an access could not be derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unknown;

impl<M: Memory> ReturnedCall<'_, M> {
    pub(super) fn argument(&self, number: usize) -> u64 {
        self.call.arguments[number]
    }

    /// The result as an `int`.
    fn int_result(&self) -> i32 {
        self.call.result as i32
    }

    pub(super) fn succeeded(&self, success: Success) -> bool {
        match success {
            Success::Anything => true,
            Success::NotNull => self.call.result != 0,
            Success::NotMinusOne => self.call.result != u64::MAX,
            Success::NotNegative => self.int_result() >= 0,
            Success::Positive => self.int_result() > 0,
            Success::Zero => self.call.result as u32 == 0,
        }
    }

    /// Reports the accesses of one effect.
    pub(super) fn log_effect(&mut self, effect: Effect) -> Result<(), Unknown> {
        match effect {
            Effect::Read(argument, extent) => self.extent(argument, extent, Kind::Read),
            Effect::Write(argument, extent) => self.extent(argument, extent, Kind::Write),
            Effect::Compare(limit) => self.compare(limit),
            Effect::CompareWithin(limit) => self.compare_within(limit),
            Effect::Extend(limit) => self.extend(limit),
            Effect::Append => self.append(),
            Effect::Search => self.search(),
            Effect::SearchWithin => {
                self.search_within();
                Some(())
            }
            Effect::WriteResult(bytes) => {
                self.bytes(self.call.result, bytes, Kind::Write);
                Some(())
            }
            Effect::ReadEnvironment => {
                self.bytes(crate::libc::environ_address(), 8, Kind::Read);
                Some(())
            }
            Effect::Strsep => self.separate(),
            Effect::Strtok => self.token(),
            Effect::GetDelimited => self.get(),
            Effect::AllocateString => self.make(),
            Effect::Format(format, from) => formats::printed(self, format, from),
            Effect::Scan(format, from) => formats::scanned(self, format, from, self.int_result()),
        }
        .ok_or(Unknown)
    }

    pub(super) fn bytes(&mut self, start: u64, bytes: u64, kind: Kind) {
        if start != 0 && bytes > 0 {
            (self.touch)(start..start.wrapping_add(bytes), kind);
        }
    }

    pub(super) fn elements(&mut self, start: u64, count: u64, kind: Kind) {
        self.bytes(start, count.saturating_mul(self.unit), kind);
    }

    /// Reports a string including its terminator, up to `limit` elements.
    pub(super) fn string(&mut self, start: u64, limit: u64, kind: Kind) -> Option<()> {
        let length = self.memory.length(start, self.unit, limit)?;
        self.elements(start, length.saturating_add(1).min(limit), kind);
        Some(())
    }

    fn extent(&mut self, argument: usize, extent: Extent, kind: Kind) -> Option<()> {
        let (start, result) = (self.argument(argument), self.call.result);
        let (unit, memory) = (self.unit, self.memory);
        let count = match extent {
            Extent::Bytes(bytes) => {
                self.bytes(start, bytes, kind);
                return Some(());
            }
            Extent::EndOfNumber(base) => {
                let bytes = if numbers::is_base(self.argument(base) as i32) { 8 } else { 0 };
                self.bytes(start, bytes, kind);
                return Some(());
            }
            Extent::Hit if result == 0 => return self.string(start, u64::MAX, kind),
            Extent::Whole => return self.string(start, u64::MAX, kind),
            Extent::WholeUpTo(limit) => return self.string(start, self.argument(limit), kind),
            Extent::Result => result.wrapping_add(1),
            Extent::ResultUpTo(limit) => result.saturating_add(1).min(self.argument(limit)),
            Extent::HitUpTo(limit) | Extent::HitFromEnd(limit) if result == 0 => self.argument(limit),
            Extent::Hit | Extent::HitUpTo(_) => result.wrapping_sub(start) / unit + 1,
            Extent::HitFromEnd(limit) => {
                let end = start.wrapping_add(self.argument(limit));
                self.bytes(result, end.wrapping_sub(result), kind);
                return Some(());
            }
            Extent::Number(base) => {
                numbers::integer(memory, start, base.map_or(10, |base| self.argument(base) as i32))?
            }
            Extent::C23Number(base) => numbers::c23_integer(memory, start, self.argument(base) as i32)?,
            Extent::Fraction(end) => {
                let address = end.map(|end| self.argument(end)).filter(|&address| address != 0);
                numbers::fraction(memory, start, address.and_then(|address| memory.number(address, 8)))?
            }
            Extent::Text => self.int_result() as u64 + 1,
            Extent::TextWithin(size) => (self.int_result() as u64 + 1).min(self.argument(size)),
        };
        self.elements(start, count, kind);
        Some(())
    }

    fn compare(&mut self, limit: Option<usize>) -> Option<()> {
        let limit = limit.map_or(u64::MAX, |limit| self.argument(limit));
        let [one, other] = [self.argument(0), self.argument(1)];
        // Some implementations read nothing if both pointers are equal.
        if one == other || limit == 0 {
            return Some(());
        }
        if self.int_result() == 0 {
            self.string(one, limit, Kind::Read)?;
            return self.string(other, limit, Kind::Read);
        }
        let count = self.up_to_difference([one, other], limit, true)?;
        self.elements(one, count, Kind::Read);
        self.elements(other, count, Kind::Read);
        Some(())
    }

    fn compare_within(&mut self, limit: usize) -> Option<()> {
        let ([one, other], limit) = ([self.argument(0), self.argument(1)], self.argument(limit));
        let same = self.int_result() == 0;
        let count = if same { limit } else { self.up_to_difference([one, other], limit, false)? };
        self.elements(one, count, Kind::Read);
        self.elements(other, count, Kind::Read);
        Some(())
    }

    /// The number of elements up to and including the first difference or, if `ends` is set, the terminator.
    fn up_to_difference(&self, both: [u64; 2], limit: u64, ends: bool) -> Option<u64> {
        for start in both {
            self.memory.begins(start);
        }
        let mut count = 0;
        while count < limit {
            let at = count.wrapping_mul(self.unit);
            let [left, right] = both.map(|start| self.memory.number(start.wrapping_add(at), self.unit));
            count += 1;
            if left? != right? || ends && left == Some(0) {
                break;
            }
        }
        Some(count)
    }

    fn extend(&mut self, limit: Option<usize>) -> Option<()> {
        let limit = limit.map_or(u64::MAX, |limit| self.argument(limit));
        let all = self.memory.length(self.argument(0), self.unit, u64::MAX)?;
        let added = self.memory.length(self.argument(1), self.unit, limit)?;
        self.elements(self.argument(0), all.checked_sub(added)?.saturating_add(1), Kind::Read);
        Some(())
    }

    /// The result is the length of the destination before the call, at most its size, plus that of the source.
    fn append(&mut self) -> Option<()> {
        let (start, size, total) = (self.argument(0), self.argument(2), self.call.result);
        let before = total.checked_sub(self.memory.length(self.argument(1), self.unit, u64::MAX)?)?;
        self.elements(start, before.saturating_add(1).min(size), Kind::Read);
        let written = total.saturating_add(1).min(size).saturating_sub(before);
        self.elements(start.wrapping_add(before.wrapping_mul(self.unit)), written, Kind::Write);
        Some(())
    }

    fn search(&mut self) -> Option<()> {
        let [within, what] = [self.argument(0), self.argument(1)];
        if self.call.result == 0 {
            // At least the first element of the needle was read.
            self.elements(what, 1, Kind::Read);
            return self.string(within, u64::MAX, Kind::Read);
        }
        let found = self.memory.length(what, self.unit, u64::MAX)?;
        let before = self.call.result.wrapping_sub(within) / self.unit;
        self.elements(within, before.saturating_add(found), Kind::Read);
        self.string(what, u64::MAX, Kind::Read)
    }

    /// Reports only the match, because `memmem` may skip bytes before it or when there is none.
    fn search_within(&mut self) {
        if self.call.result != 0 {
            self.bytes(self.call.result, self.argument(3), Kind::Read);
            self.bytes(self.argument(2), self.argument(3), Kind::Read);
        }
    }

    /// The token ends where its delimiter was, if it had one. That position is derived from the start of the next
    /// token, because another thread may have overwritten the terminator since.
    fn separate(&mut self) -> Option<()> {
        let (address, token) = (self.argument(0), self.call.result);
        self.bytes(address, 8, Kind::Read);
        if token == 0 {
            return Some(());
        }
        self.bytes(address, 8, Kind::Write);
        match self.memory.number(address, 8)? {
            0 => self.string(token, u64::MAX, Kind::Read)?,
            next => self.delimited(token, next),
        }
        self.string(self.argument(1), u64::MAX, Kind::Read)
    }

    fn token(&mut self) -> Option<()> {
        let (address, token) = (self.argument(2), self.call.result);
        if self.argument(0) == 0 {
            self.bytes(address, 8, Kind::Read);
        }
        self.bytes(address, 8, Kind::Write);
        if token == 0 {
            return Some(());
        }
        if self.argument(0) != 0 {
            self.bytes(self.argument(0), token.wrapping_sub(self.argument(0)), Kind::Read);
        }
        let next = self.memory.number(address, 8)?;
        // For the last token, the saved pointer points at its terminator.
        if self.memory.byte(next.wrapping_sub(1))? == 0 || self.memory.byte(next)? != 0 {
            self.delimited(token, next);
        } else {
            self.bytes(token, next.wrapping_sub(token).saturating_add(1), Kind::Read);
        }
        self.string(self.argument(1), u64::MAX, Kind::Read)
    }

    /// Reports a token whose delimiter, now its terminator, is the byte before `next`. The write comes first, so that a
    /// race is reported with the write and not the read.
    fn delimited(&mut self, token: u64, next: u64) {
        self.bytes(next.wrapping_sub(1), 1, Kind::Write);
        self.bytes(token, next.wrapping_sub(token), Kind::Read);
    }

    fn get(&mut self) -> Option<()> {
        if (self.call.result as i64) >= 0 {
            let address = self.argument(0);
            self.bytes(address, 8, Kind::Read);
            self.bytes(self.argument(1), 8, Kind::Read);
            let line = self.memory.number(address, 8)?;
            self.bytes(line, self.call.result.saturating_add(1), Kind::Write);
        }
        Some(())
    }

    fn make(&mut self) -> Option<()> {
        self.bytes(self.argument(0), 8, Kind::Write);
        let text = self.memory.number(self.argument(0), 8)?;
        self.bytes(text, self.int_result() as u64 + 1, Kind::Write);
        Some(())
    }
}

#[cfg(test)]
mod tests;
