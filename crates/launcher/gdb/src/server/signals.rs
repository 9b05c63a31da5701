//! gdb's numbers for signals, and the signals for which it wants no stop.

use gdbstub::common::Signal;
use relive_sys::linux::signal::bit;

/// gdb's numbers for the Linux signals 1 to 31.
const SIGNALS: [u8; 31] = [
    1, 2, 3, 4, 5, 6, 10, 8, 9, 30, 11, 31, 13, 14, 15, 143, 20, 19, 17, 18, 21, 22, 16, 24, 25, 26, 27, 28, 23, 32, 12,
];

/// The signals that can stop the process. gdb passes libc's own two only when it traces a process itself.
const VISIBLE: u64 = !(bit(32) | bit(33));

pub(super) fn signal_of(number: u32) -> Signal {
    match number {
        1..=31 => Signal(SIGNALS[number as usize - 1]),
        32 => Signal::SIG32,
        33..=63 => Signal(Signal::SIG33.0 + (number - 33) as u8),
        64 => Signal::SIG64,
        _ => Signal::UNKNOWN,
    }
}

/// What the client has said in its `QPassSignals` packets.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Passed {
    /// The signals of the last packet, and of the last one that had any, as masks.
    last: u64,
    usual: u64,
}

impl Passed {
    /// Takes a packet's list of hexadecimal numbers. Returns `None` if it is malformed.
    pub(super) fn set(&mut self, list: &str) -> Option<()> {
        let numbers = list.split_terminator(';').map(|number| u8::from_str_radix(number, 16).ok());
        let numbers: Vec<u8> = numbers.collect::<Option<_>>()?;
        self.last = (1..=64).filter(|&number| numbers.contains(&signal_of(number).0)).map(bit).sum();
        if self.last != 0 {
            self.usual = self.last;
        }
        Some(())
    }

    /// The mask of the signals before whose handlers the process halts.
    ///
    /// gdb passes none while it steps over a breakpoint, so that no handler misses that breakpoint. The server keeps it
    /// armed anyway, and gdb's way of skipping a handler works only forwards.
    pub(super) fn caught(self, is_step: bool) -> u64 {
        VISIBLE & !(if is_step { self.usual } else { self.last })
    }
}

#[cfg(test)]
mod tests {
    use super::{Passed, VISIBLE, bit};

    #[test]
    fn the_list_has_gdbs_numbers() {
        let mut passed = Passed::default();
        assert_eq!(passed.caught(false), VISIBLE);
        assert_eq!(passed.set("e;14;1e;97;"), Some(()));
        let usual = VISIBLE ^ bit(14) ^ bit(17) ^ bit(10);
        assert_eq!(passed.caught(false), usual);
        assert_eq!(passed.set("e;x"), None);
        assert_eq!(passed.set(""), Some(()));
        assert_eq!([passed.caught(false), passed.caught(true)], [VISIBLE, usual]);
    }
}
