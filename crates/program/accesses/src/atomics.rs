//! Passes the accesses that may synchronise to the sink, one by one and with their instruction.
//!
//! On x86-64 an atomic load or store is a plain move, so any scalar access may be one. The sink keeps a bitmap of the
//! synchronisation variables. Outside exact mode only the cold path of a check reads it, so an access whose shadow bits
//! are set costs no more than before. The sink logs the accesses that it is passed ([`Segment::log_atomic`]).

use crate::check::{self, CheckedBytes};
use crate::classify::{MemoryOperand, is_aligned, memory_operands};
use crate::descriptor::Kind;
use crate::layout::{WINDOW_BITS, ones, tool, word};
use crate::routines::Routine;
use crate::{Accesses, BmiLevel, Segment, Sink};
use iced_x86::{Instruction, Mnemonic, Register};
use relive_dbi::{Assembler, ColdPath, Condition, Flow, Forward, Gpr, Inserter, Operand, Site};

/// The size of the bitmap of variables. It has a bit for each byte, modulo the shadow's window.
pub const BITMAP_BYTES: usize = 1 << (WINDOW_BITS - 3);

/// What the sink knows of an instruction when it is translated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Atomicity {
    /// It never synchronises.
    Never,
    /// It is passed to the sink if its word holds a variable.
    Unknown,
    /// The same, for an atomic load.
    Load,
    /// The same in exact mode, for a load in code that is not observed.
    Unobserved,
    /// It is atomic, but its repeats within a segment need not be passed.
    Relaxed,
    /// It is atomic, and is always passed.
    Ordering,
}

/// An access that the program is about to make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AtomicAccess {
    /// The address of the instruction.
    pub ip: u64,
    /// The address of the first byte.
    pub address: u64,
    /// The number of bytes.
    pub bytes: u8,
    /// The kind of access.
    pub kind: Kind,
    /// Whether the instruction is atomic whatever its address.
    pub is_declared: bool,
}

impl AtomicAccess {
    /// All fields but the address, in one word.
    fn key(self) -> u64 {
        self.ip << 16 | u64::from(self.bytes) << 8 | (self.kind as u64) << 1 | u64::from(self.is_declared)
    }

    pub(crate) fn of_key(key: u64, address: u64) -> Self {
        let kind = [Kind::Read, Kind::Write, Kind::Locked][key as usize >> 1 & 3];
        Self { ip: key >> 16, address, bytes: (key >> 8) as u8, kind, is_declared: key & 1 != 0 }
    }

    /// Emits the branch of a cold path to [`Self::call_sink`].
    pub(crate) fn branch(self, code: &mut Assembler<'_>, bits: BmiLevel, address: Gpr, temporary: Gpr) -> Forward {
        self.test(code, bits, address, temporary);
        code.jump_if(Condition::NotEqual)
    }

    /// Emits code that clears the zero flag if the access is to be passed.
    fn test(self, code: &mut Assembler<'_>, bits: BmiLevel, address: Gpr, temporary: Gpr) {
        if self.is_declared {
            return code.test_with(Gpr::RSP, Gpr::RSP);
        }
        check::byte_of(code, bits, temporary, address);
        code.add_from(temporary, tool(word::VARIABLES));
        code.test(Operand::at(temporary, 0), u8::MAX);
    }

    /// Ends a cold path with the call of the sink.
    pub(crate) fn call_sink(self, path: &mut ColdPath, address: Gpr, temporary: Gpr) {
        path.write(|code| {
            code.store(tool(word::ADDRESS), address);
            code.constant(temporary, self.key());
            code.store(tool(word::KEY), temporary);
        });
        path.routine(Routine::Atomic.number(), temporary);
    }
}

/// Whether an instruction addresses its function's frame, or moves floating-point data. Such accesses are frequent and
/// hardly ever atomic, so their checks are grouped. An edge that is missed that way is seen in exact mode.
fn is_unlikely_atomic(instruction: &Instruction) -> bool {
    let base = instruction.memory_base();
    let is_vector = (0..instruction.op_count()).any(|operand| instruction.op_register(operand).is_vector_register());
    is_vector || base == Register::RSP || base == Register::RBP && (instruction.memory_displacement64() as i64) < 0
}

/// Whether this is `lock or [rsp], 0` or the like, which compilers prefer to `mfence`.
fn is_fence(site: &Site<'_>) -> bool {
    let instruction = site.instruction();
    let changes_nothing =
        matches!(instruction.mnemonic(), Mnemonic::Or | Mnemonic::Add) && matches!(instruction.try_immediate(1), Ok(0));
    changes_nothing && instruction.memory_base() == Register::RSP
}

impl<S: Sink> Accesses<'_, S> {
    /// The only access of an instruction, if that may synchronise.
    pub(crate) fn atomic_operand<'a>(&self, site: &Site<'a>) -> Option<(MemoryOperand<'a>, Atomicity)> {
        self.sink.variables()?;
        let mut operands = memory_operands(site);
        let operand = operands.next()?;
        let is_indivisible = match operand.plain_bytes()? {
            1 | 2 | 4 | 8 => true,
            // Processors with AVX promise that for an aligned vector, and libatomic relies on it.
            16 => site.is_locked() || is_aligned(site.instruction()),
            _ => false,
        };
        if !is_indivisible || operands.next().is_some() || site.flow() != Flow::Next || is_fence(site) {
            return None;
        }
        match self.sink.atomicity(site.ip(), operand.what.kind) {
            Atomicity::Never => None,
            Atomicity::Unobserved if !self.exact || is_unlikely_atomic(site.instruction()) => None,
            Atomicity::Unknown if !self.exact && is_unlikely_atomic(site.instruction()) => None,
            atomicity => Some((operand, atomicity)),
        }
    }

    /// Emits the check of an access that may synchronise.
    pub(crate) fn check_atomic(
        &self,
        ip: u64,
        insert: &mut Inserter<'_, '_>,
        operand: &MemoryOperand<'_>,
        atomicity: Atomicity,
    ) {
        let is_declared = matches!(atomicity, Atomicity::Relaxed | Atomicity::Ordering);
        let access = AtomicAccess { ip, address: 0, bytes: operand.what.element, kind: operand.what.kind, is_declared };
        let wanted = CheckedBytes { kind: access.kind, offset: 0, span: ones(access.bytes.into()), aligned: false };
        if !self.exact && atomicity != Atomicity::Ordering {
            let kind = if is_declared { Kind::Read } else { access.kind };
            return check::insert(self.check_options(), insert, operand, CheckedBytes { kind, ..wanted }, Some(access));
        }
        if self.exact && self.sink.observes(ip) {
            self.check(ip, insert, operand, wanted);
        }
        let [address, temporary] = [(); 2].map(|()| insert.scratch().expect("a scratch register is free"));
        assert!(insert.address(&operand.access, address), "the address must be computable");
        insert.clobber_flags();
        access.test(insert.code(), self.processor.bits, address, temporary);
        insert.cold_path(Condition::NotEqual, |path| access.call_sink(path, address, temporary));
        insert.give_back(temporary);
        insert.give_back(address);
    }
}

impl<S: Sink> Segment<'_, '_, '_, S> {
    /// Logs an access that was passed to the sink, so that its repeats in this segment pass their checks.
    #[inline]
    pub fn log_atomic(&mut self, access: &AtomicAccess, kind: Kind) {
        for (line, mask) in
            relive_happens_before::split_lines(access.address..access.address.saturating_add(access.bytes.into()))
        {
            self.mark(line * relive_happens_before::LINE_BYTES, mask, kind);
        }
    }
}
