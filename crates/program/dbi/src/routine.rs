//! Tool routines: code that the cold paths of many instructions share.
//!
//! The routines are at the start of the cache, after the translator's stubs. A routine starts by saving the registers
//! that it needs, with one fixed-size store each. If a signal interrupts it, the offset from its start therefore shows
//! which registers have been saved. The rest of the state is that of the block to which it returns.

use crate::assembler::{Assembler, Operand};
use crate::register::Gpr;
use crate::spill_area::{Area, BACK, Context, EXIT, LEAVE, ROUTINE_REGISTERS_MAX, ROUTINE_SAVED};

/// Maximum number of routines of a tool.
pub(crate) const ROUTINES_MAX: usize = 48;
/// The exit number of a clean call from a routine.
pub(crate) const CLEAN_CALL: u32 = u32::MAX - 1;
/// The exit number of a light clean call from a routine, which does not save the vector registers.
pub(crate) const CLEAN_CALL_LIGHT: u32 = u32::MAX - 2;
/// The exit number of a light clean call that saves xmm0 to xmm15.
pub(crate) const CLEAN_CALL_SSE: u32 = u32::MAX - 4;
/// The exit number of a light clean call that recovers the general-purpose registers.
pub(crate) const CLEAN_CALL_GENERAL: u32 = u32::MAX - 5;
/// The registers that a routine can save for its own use, in this order.
const REGISTERS: [Gpr; ROUTINE_REGISTERS_MAX] = [Gpr::RAX, Gpr::RCX, Gpr::RDX, Gpr::RSI, Gpr::RDI, Gpr::R8];

/// The addresses of the tool's routines, and what each of them saves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Routines {
    begin: [u64; ROUTINES_MAX],
    saved_count: [u8; ROUTINES_MAX],
    /// Size of each of the stores at the start of a routine.
    store_bytes: u64,
    count: usize,
    end: u64,
}

impl Routines {
    pub(crate) const NONE: Self =
        Self { begin: [0; ROUTINES_MAX], saved_count: [0; ROUTINES_MAX], store_bytes: 1, count: 0, end: 0 };

    /// The address after the last routine.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// The routines' addresses, indexed by number.
    pub(crate) fn addresses(&self) -> &[u64] {
        &self.begin[..self.count]
    }

    /// If `context.ip` is in a routine, restores the registers to their values at the branch that led there, and sets
    /// `ip` to the routine's return address in the block. Otherwise does nothing.
    pub(crate) fn restore(&self, context: &mut Context, area: &Area) {
        let pc = context.ip;
        let Some(number) = self.addresses().iter().rposition(|&begin| begin <= pc).filter(|_| pc < self.end) else {
            return;
        };
        let stores = (pc - self.begin[number]) / self.store_bytes;
        let saved_count = usize::from(self.saved_count[number]).min(stores as usize);
        for (register, value) in REGISTERS.into_iter().zip(area.routine_saved).take(saved_count) {
            context.general[usize::from(register.number())] = value;
        }
        context.ip = area.back;
    }
}

/// Writes a tool's routines.
pub struct RoutineWriter<'w, 'a> {
    code: &'w mut Assembler<'a>,
    routines: Routines,
}

impl<'w, 'a> RoutineWriter<'w, 'a> {
    pub(crate) fn new(code: &'w mut Assembler<'a>) -> Self {
        Self { code, routines: Routines::NONE }
    }

    /// Starts a routine and returns its number, counting from 0. The routine may change the flags and the first
    /// `registers` of rax, rcx, rdx, rsi, rdi and r8.
    ///
    /// # Panics
    /// If there are already 48 routines.
    pub fn begin(&mut self, registers: usize) -> usize {
        let number = self.routines.count;
        assert!(
            number < ROUTINES_MAX && registers <= ROUTINE_REGISTERS_MAX,
            "at most 48 routines, with six registers each"
        );
        self.code.align(16, 0);
        self.routines.begin[number] = self.code.here();
        self.routines.saved_count[number] = registers as u8;
        self.routines.count += 1;
        for (n, &register) in REGISTERS[..registers].iter().enumerate() {
            let before = self.code.offset();
            self.code.store(Operand::area(ROUTINE_SAVED + n * 8), register);
            self.routines.store_bytes = (self.code.offset() - before) as u64;
        }
        number
    }

    /// Emits a 64-bit constant, which takes up one routine number. Returns that number, for
    /// [`Inserter::word`](crate::Inserter::word).
    ///
    /// # Panics
    /// As for [`Self::begin`].
    pub fn word(&mut self, value: u64) -> usize {
        let number = self.begin(0);
        self.code.bytes(&value.to_le_bytes());
        number
    }

    /// Returns the assembler. The code may branch forward, and may change the routine's registers and the tool's
    /// memory.
    pub fn code(&mut self) -> &mut Assembler<'a> {
        self.code
    }

    fn restore_registers(&mut self) {
        let registers = usize::from(self.routines.saved_count[self.routines.count - 1]);
        for (n, &register) in REGISTERS[..registers].iter().enumerate() {
            self.code.load(register, Operand::area(ROUTINE_SAVED + n * 8));
        }
    }

    /// Emits the return to the block.
    pub fn back(&mut self) {
        self.restore_registers();
        self.code.jump_through(Operand::area(BACK));
    }

    /// Emits a clean call to [`Tool::clean_call`](crate::Tool::clean_call), followed by the return to the block.
    pub fn leave(&mut self) {
        self.leave_by(CLEAN_CALL);
    }

    /// Like [`Self::leave`] but five times as fast, for points at which the vector registers are dead, such as a
    /// function's return (System V ABI, 3.2.1). The tool sees the raw registers, some of which the block may have
    /// spilled, and an `ip` in the cache.
    pub fn leave_light(&mut self) {
        self.leave_by(CLEAN_CALL_LIGHT);
    }

    /// Emits a call of [`Tool::quick_call`](crate::Tool::quick_call) at any point.
    /// The tool must not use vector instructions beyond SSE, as libc does.
    pub fn leave_saving_sse(&mut self) {
        self.leave_by(CLEAN_CALL_SSE);
    }

    /// Like [`Self::leave`], for points at which the vector registers are dead.
    pub fn leave_without_vectors(&mut self) {
        self.leave_by(CLEAN_CALL_GENERAL);
    }

    fn leave_by(&mut self, exit: u32) {
        self.restore_registers();
        self.code.store_immediate(Operand::area(EXIT), exit);
        self.code.jump_through(Operand::area(LEAVE));
    }

    pub(crate) fn finish(mut self) -> Routines {
        self.routines.end = self.code.here();
        self.routines
    }
}
