//! The trap flag of a program whose host stands in for the kernel.
//!
//! The processor would trap in the middle of an instruction's translation. So it never gets the flag. A thread that has
//! it runs single steps, and the dispatcher raises `SIGTRAP` after each. The host sees the flag in the thread's context.

use super::interrupts::Fault;
use crate::engine::{Arrival, Engine};
use crate::host::{Host, read_own_memory, write_own_memory};
use crate::register::Gpr;
use crate::spill_area::{Area, Context};
use crate::tool::Tool;
use crate::translate::BlockExit;
use relive_sys::linux::constants::SIGTRAP;
use relive_sys::linux::signal::Info;

const TRAP_FLAG: u64 = Context::TRAP_FLAG;
/// The other flags that `popf` changes.
pub(crate) const WRITABLE: u64 = 0x24_4CD5;
const PUSHF: u8 = 0x9C;
const POPF: u8 = 0x9D;

impl Context {
    /// The trap flag's bit in the flags register.
    pub const TRAP_FLAG: u64 = 1 << 8;
}

impl Area {
    /// Puts the flag into the context, when the thread has left the cache.
    pub(crate) fn show_trap_flag(&mut self) {
        if self.has_trap_flag {
            self.context.flags |= TRAP_FLAG;
        }
    }

    /// Takes it out again, before the thread continues.
    pub(crate) fn hide_trap_flag(&mut self) {
        self.has_trap_flag = self.context.flags & TRAP_FLAG != 0;
        self.is_trap_due = self.has_trap_flag;
        if self.has_trap_flag {
            self.context.flags &= !TRAP_FLAG;
            // An indirect branch leaves the cache only at its tick.
            self.progress.allow(0);
        }
    }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Handles the instruction at exit `out` if it is `pushf` or `popf`. `back` is the address of its copy.
    pub(crate) fn move_flags(&self, area: &mut Area, out: &BlockExit, back: u64) -> bool {
        let (mut opcode, mut word) = ([0], [0; 8]);
        read_own_memory(out.target - 1, &mut opcode);
        let pointer = area.context.general[usize::from(Gpr::RSP.number())];
        let flags = area.context.flags;
        // The copy does the rest: it needs no trap flag, or it faults.
        area.target = back;
        let moved = match opcode {
            [PUSHF]
                if flags & TRAP_FLAG != 0 && write_own_memory(pointer.wrapping_sub(8), &flags.to_le_bytes()) == 8 =>
            {
                pointer - 8
            }
            [POPF]
                if read_own_memory(pointer, &mut word) == 8 && (flags | u64::from_le_bytes(word)) & TRAP_FLAG != 0 =>
            {
                area.context.flags = u64::from_le_bytes(word) & (WRITABLE | TRAP_FLAG) | 0x202;
                pointer + 8
            }
            [other] => return matches!(other, PUSHF | POPF),
        };
        area.context.general[usize::from(Gpr::RSP.number())] = moved;
        self.arrive(area, out.target, Arrival::Dispatcher, false);
        true
    }

    /// Raises the trap of the instruction that has taken the thread to `ip`. `ticks` says that it makes a tick.
    pub(crate) fn raise_trap(&self, area: &mut Area, ip: u64, ticks: bool) {
        const TRAP_TRACE: i32 = 2;
        const DEBUG_EXCEPTION: u64 = 1;
        if ticks {
            area.progress.tick();
        }
        area.context.ip = ip;
        let mut info = Info::new(SIGTRAP as i32, TRAP_TRACE);
        info.set_address(ip as usize);
        let fault = Fault { info, details: [0, DEBUG_EXCEPTION, 0, 0] };
        self.emulate(area, true, |kernel, context| kernel.fault(context, &fault));
    }
}
