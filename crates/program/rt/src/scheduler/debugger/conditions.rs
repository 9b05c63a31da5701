//! Decides whether a breakpoint counts.

use super::super::code::is_counted;
use super::{ARMED, link};
use relive_dbi::{Context, Gpr, read_own_memory};
use relive_sys::image::real_symbol::is_looking_up;
use relive_trace::control::debugger::conditions::Machine;

struct Stopped<'a>(&'a Context);

impl Machine for Stopped<'_> {
    fn register(&self, number: u64) -> Option<u64> {
        const ENCODINGS: [usize; 16] = [0, 3, 1, 2, 6, 7, 5, 4, 8, 9, 10, 11, 12, 13, 14, 15];
        Some(self.0.general[*ENCODINGS.get(number as usize)?])
    }

    fn load(&self, address: u64, bytes: usize) -> Option<u64> {
        let mut word = [0; 8];
        (read_own_memory(address, &mut word[..bytes]) == bytes).then(|| u64::from_le_bytes(word))
    }
}

/// The return address of a thread at the first instruction of a function.
pub(super) fn caller(context: &Context) -> usize {
    Stopped(context).load(context.general[usize::from(Gpr::RSP.number())], 8).unwrap_or(0) as usize
}

pub(super) fn is_hit(context: &Context) -> bool {
    // Such a call has been a hit already, at its interceptor, or is the runtime's or the dynamic loader's own.
    let is_repeated = || link().intercepted.contains(context.ip) && (!is_counted(caller(context)) || is_looking_up());
    ARMED.contains(context.ip) && !is_repeated() && link().conditions.allow(context.ip, &Stopped(context))
}
