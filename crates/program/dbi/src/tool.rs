//! The `Tool` trait, and the descriptions of instructions and memory accesses that a tool receives.
//!
//! A tool sees each instruction once, when its block is translated. Through the [`Inserter`] it emits
//! code that runs before every execution of the instruction. Before that, it can analyse the block as a whole and
//! attach a note to each instruction.

use crate::clean_call::CleanCall;
use crate::decode::Flow;
use crate::inserter::Inserter;
use crate::memory::{Reserve, ToolMemory};
use crate::register::{Gpr, GprSet};
use crate::routine::RoutineWriter;
use core::ops::Range;
use iced_x86::{Code, Instruction, InstructionInfoFactory, OpAccess, UsedMemory};

/// An instrumentation tool: decides which code is inserted before each instruction.
pub trait Tool: Sync {
    /// Whether the tool would insert no code into a block at these addresses, and ask for no event. Such a block
    /// is translated faster.
    fn skips(&self, block: &Range<u64>) -> bool {
        let _ = block;
        false
    }

    /// Inserts code before the instruction. Runs under the cache lock, so it must not wait for a thread that runs
    /// translated code.
    fn instrument(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        let _ = (site, insert);
    }

    /// Inserts code that precedes that of [`Self::instrument`], under the same restriction. A clean call that it
    /// requests is made before that code runs, and the instruction may be of any kind.
    fn precede(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        let _ = (site, insert);
    }

    /// Whether the instruction simply runs, or is passed to the host each time.
    fn treatment(&self, site: &Site<'_>) -> Treatment {
        let _ = site;
        Treatment::Copy
    }

    /// Whether dead registers and flags must keep their values too, for example because a debugger shows them.
    fn keeps_dead_values(&self) -> bool {
        false
    }

    /// Analyses a block before any code is inserted into it. The restriction on [`Self::instrument`] applies.
    fn analyze_block(&self, block: &mut DecodedBlock<'_>) {
        let _ = block;
    }

    /// Emits the routines that cold paths jump to. Called once, when the engine is created.
    fn routines(&self, write: &mut RoutineWriter<'_, '_>) {
        let _ = write;
    }

    /// The extra memory that the tool needs around each thread's spill area.
    fn reserve(&self) -> Reserve {
        Reserve::default()
    }

    /// Called before a thread first enters the cache. `memory` is zeroed.
    fn attach(&self, memory: &mut ToolMemory<'_>) {
        let _ = memory;
    }

    /// Called when inserted code makes a clean call, requested by [`Inserter::clean_call`] or [`RoutineWriter::leave`].
    /// Runs on the translator stack, with no lock held.
    fn clean_call(&self, call: &mut CleanCall<'_>) {
        let _ = call;
    }

    /// Like [`Self::clean_call`], for [`RoutineWriter::leave_saving_sse`]. The thread's registers are unknown.
    fn quick_call(&self, memory: &ToolMemory<'_>) {
        let _ = memory;
    }
}

/// A tool that inserts nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plain;

impl Tool for Plain {
    fn skips(&self, _block: &Range<u64>) -> bool {
        true
    }
}

/// How an instruction is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// Its copy runs in the cache.
    Copy,
    /// Before each execution, the thread saves its whole state and calls [`Host::event`](crate::Host::event). Meant for
    /// rare instructions such as `syscall` and `cpuid`.
    Event,
}

/// An instruction of the program.
#[derive(Debug)]
pub struct Site<'a> {
    pub(crate) instruction: &'a Instruction,
    pub(crate) flow: Flow,
    pub(crate) memory: &'a [UsedMemory],
    pub(crate) note: Note,
}

/// Data that a tool attaches to an instruction for its own later use.
pub type Note = [u64; 4];

/// A decoded block, as a tool sees it before translation.
pub struct DecodedBlock<'a> {
    pub(crate) instructions: &'a [Instruction],
    pub(crate) factory: &'a mut InstructionInfoFactory,
    pub(crate) notes: &'a mut [Note],
}

impl DecodedBlock<'_> {
    /// The number of instructions, at most 64.
    pub fn count(&self) -> usize {
        self.instructions.len()
    }

    /// The program address of instruction `index`.
    ///
    /// # Panics
    /// If there is no such instruction.
    pub fn ip(&self, index: usize) -> u64 {
        self.instructions[index].ip()
    }

    /// Calls `look` with instruction `index` and the general-purpose registers that it may change.
    ///
    /// # Panics
    /// If there is no such instruction.
    pub fn look<R>(&mut self, index: usize, look: impl FnOnce(&Site<'_>, GprSet) -> R) -> R {
        let instruction = &self.instructions[index];
        let info = self.factory.info(instruction);
        let changes =
            |access| !matches!(access, OpAccess::None | OpAccess::NoMemAccess | OpAccess::Read | OpAccess::CondRead);
        let changed = info.used_registers().iter().filter(|used| changes(used.access()));
        let changed = changed.filter_map(|used| Gpr::containing(used.register())).fold(GprSet::NONE, GprSet::with);
        let flow = crate::decode::flow(instruction).expect("a block has no refused instructions");
        let site = Site { instruction, flow, memory: info.used_memory(), note: self.notes[index] };
        look(&site, changed)
    }

    /// Attaches a note to instruction `index`, which [`Site::note`] returns later.
    ///
    /// # Panics
    /// If there is no such instruction.
    pub fn note(&mut self, index: usize, note: Note) {
        self.notes[index] = note;
    }
}

impl<'a> Site<'a> {
    /// The instruction's address in the program.
    pub fn ip(&self) -> u64 {
        self.instruction.ip()
    }

    /// The decoded instruction.
    pub fn instruction(&self) -> &'a Instruction {
        self.instruction
    }

    /// Where control goes after the instruction.
    pub fn flow(&self) -> Flow {
        self.flow
    }

    /// The note that the tool attached when it analysed the block, or zeroes.
    pub fn note(&self) -> Note {
        self.note
    }

    /// Whether the instruction is `syscall`.
    pub fn is_system_call(&self) -> bool {
        self.instruction.code() == Code::Syscall
    }

    /// Whether this is `xchg rbx, rbx`, with which a program passes a request in rax to Valgrind's tools.
    pub fn is_client_request(&self) -> bool {
        crate::liveness::is_client_request(self.instruction)
    }

    /// Whether the instruction is an atomic read-modify-write: it has a `lock` prefix or is an `xchg` with memory.
    pub fn is_locked(&self) -> bool {
        crate::decode::is_locked(self.instruction)
    }

    /// The instruction's memory accesses, including implicit ones (stack and string operands).
    pub fn accesses(&self) -> impl Iterator<Item = Access<'a>> + use<'a> {
        let repeated = self.instruction.has_rep_prefix() || self.instruction.has_repne_prefix();
        let repeated = repeated && self.instruction.is_string_instruction();
        self.memory.iter().filter_map(move |memory| Access::of(memory, repeated))
    }
}

/// Whether an access reads or writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessKind {
    /// A read.
    Read,
    /// A write.
    Write,
    /// A read followed by a write.
    ReadWrite,
}

/// One access to memory.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    /// Whether the access reads or writes.
    pub kind: AccessKind,
    /// The size in bytes, or 0 if it depends on the processor's state, as for `xsave`.
    pub bytes: usize,
    /// A mask, comparison or count may suppress all or part of the access.
    pub conditional: bool,
    /// The access is repeated rcx times, upwards or downwards according to the direction flag.
    pub repeated: bool,
    /// The access is a gather or scatter, with a different address for each element.
    pub scattered: bool,
    pub(crate) memory: &'a UsedMemory,
}

impl<'a> Access<'a> {
    /// Describes an access that a tool attributes to an instruction. Returns `None` if `memory` is not accessed.
    pub fn new(memory: &'a UsedMemory) -> Option<Self> {
        Self::of(memory, false)
    }

    fn of(memory: &'a UsedMemory, repeated: bool) -> Option<Self> {
        let (kind, conditional) = match memory.access() {
            OpAccess::Read => (AccessKind::Read, false),
            OpAccess::CondRead => (AccessKind::Read, true),
            OpAccess::Write => (AccessKind::Write, false),
            OpAccess::CondWrite => (AccessKind::Write, true),
            OpAccess::ReadWrite => (AccessKind::ReadWrite, false),
            OpAccess::ReadCondWrite => (AccessKind::ReadWrite, true),
            OpAccess::None | OpAccess::NoMemAccess => return None,
        };
        let scattered = memory.index().is_vector_register();
        let bytes = memory.memory_size().size();
        Some(Self { kind, bytes, conditional: conditional || repeated, repeated, scattered, memory })
    }

    /// The memory operand, as iced describes it.
    pub fn memory(&self) -> &'a UsedMemory {
        self.memory
    }
}
