//! Translates one block of the program into code for the cache.
//!
//! The layout of a translated block, from low to high addresses:
//!
//! ```text
//! entry          restores r11 for indirect branches (see stubs)
//! tick           makes a tick, if a scheduler counts this code
//! body           spills the registers that this variant expects to be spilled
//! spilled entry  the self-check, if the program's code can change unnoticed
//!                for each instruction: the tool's code, then the instruction's copy
//! cold paths     rarely executed parts of the tool's code
//! restore stubs  reload the registers that a branch leaves spilled
//! exit stubs     for each exit: store its number and jump to the dispatcher
//! literal pool   return addresses that calls push, and native targets
//! ```
//!
//! An exit is a jump whose 32-bit displacement does not cross an 8-byte boundary, so one store can link it to the next
//! block while other threads execute it. A call pushes the program's own return address from the literal pool. The
//! stack thus always holds what the program would have put there, and backtraces, exceptions and `longjmp` work
//! unchanged.

mod check;
mod copy;
mod restore_stubs;
mod tick;

use crate::arena::Array;
use crate::assembler::{Assembler, Forward, Operand};
use crate::cold::ColdBuffer;
use crate::context_switch::kernel_boundary::native_call;
use crate::decode::{Block, Flow, INSTRUCTIONS_MAX};
use crate::error::Error;
use crate::host::Host;
use crate::inserter::Inserter;
use crate::liveness::{Liveness, Page};
use crate::process::SYSCALL_BYTES;
use crate::register::{Gpr, GprSet};
use crate::schedule::{PointKind, Scheduler};
use crate::spill_area::{EXIT, LEAVE, LEAVE_LIGHT, TARGET};
use crate::state::Mark;
use crate::stubs::{self, Stubs};
use crate::tool::{DecodedBlock, Note, Site, Tool, Treatment};
use crate::writer::Writer;
use iced_x86::{Instruction, InstructionInfoFactory, InstructionInfoOptions, Mnemonic};
use restore_stubs::SpillHandoff;

/// Maximum number of exits of a block: each instruction may call out and then branch, and the tick, the self-check and
/// the end of the block have one each.
pub(crate) const EXITS_MAX: usize = 3 * INSTRUCTIONS_MAX + 3;
/// Size limit of a translated block, because marks hold 16-bit offsets.
pub(crate) const BLOCK_BYTES: usize = 1 << 16;

/// The parameters for translating one block.
#[expect(clippy::struct_excessive_bools, reason = "independent facts about one block")]
pub(crate) struct Parameters<'a, H, T> {
    pub(crate) host: &'a H,
    pub(crate) tool: &'a T,
    pub(crate) stubs: Stubs,
    /// The address of the indirect branch lookup table.
    pub(crate) table: u64,
    /// The number that the block's first exit gets.
    pub(crate) first_exit: u32,
    /// Whether the whole process is translated, so that system calls are intercepted.
    pub(crate) whole_process: bool,
    /// Whether the block must check that its code is unchanged before it runs.
    pub(crate) checked: bool,
    /// Whether any change to the block's page flushes it permanently.
    pub(crate) fixed: bool,
    /// The registers that this variant expects to be spilled on entry.
    pub(crate) spilled: GprSet,
    /// The scheduler, if it counts this block.
    pub(crate) counted_by: Option<&'a dyn Scheduler>,
    /// Whether the block is a single step.
    pub(crate) is_step: bool,
}

/// Where an exit leads. Offsets are relative to the block's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitKind {
    /// To another block, through the jump whose displacement is at this offset.
    Block(u32),
    /// To native code.
    Native,
    /// To the host, which may resume at this offset.
    Event(u32),
    /// To a clean call, which resumes at this offset.
    CleanCall(u32),
    /// To the system call handler, which may resume at this offset, where the copy of the instruction is.
    SystemCall(u32),
    /// To retranslation after a failed self-check. The jump ends at this offset, where some registers are spilled.
    Changed(u32),
    /// To the scheduler, after a tick has exhausted the budget. The jump ends at this offset.
    Stop(u32),
    /// To the scheduler, before one of its points. It may resume at this offset.
    Point(u32),
}

/// One exit of a block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockExit {
    pub(crate) kind: ExitKind,
    /// The program address of the instruction that takes the exit.
    pub(crate) ip: u64,
    /// The program address at which execution continues.
    pub(crate) target: u64,
    /// Offset of the exit stub.
    pub(crate) stub: u32,
    pub(crate) handoff: SpillHandoff,
    /// Whether the exit makes a tick if its target is counted.
    pub(crate) ticks: bool,
}

impl BlockExit {
    fn new(kind: ExitKind, ip: u64, target: u64) -> Self {
        Self { kind, ip, target, stub: 0, handoff: SpillHandoff::default(), ticks: false }
    }
}

/// A translated block that is not yet registered in the cache.
pub(crate) struct Translated {
    /// Offset at which direct branches enter that make a tick.
    pub(crate) tick: u32,
    /// Offset at which other direct branches enter.
    pub(crate) body: u32,
    /// Offset at which branches enter that have already spilled the variant's registers.
    pub(crate) spilled_entry: u32,
    /// Bytes of code.
    pub(crate) length: u32,
    pub(crate) marks: u32,
    /// The number of exits that the block has left in [`Buffers::exits`].
    pub(crate) exit_count: usize,
}

/// Memory that all blocks reuse, because initialising it takes as long as translating a small block.
#[derive(Clone, Copy)]
pub(crate) struct Buffers {
    cold: ColdBuffer,
    pub(crate) exits: [BlockExit; EXITS_MAX],
}

impl Buffers {
    pub(crate) fn new() -> Self {
        Self { cold: ColdBuffer::new(), exits: [BlockExit::new(ExitKind::Native, 0, 0); EXITS_MAX] }
    }
}

/// A 32-bit displacement at offset `at` that must point to `word` in the literal pool.
#[derive(Clone, Copy)]
struct Reference {
    at: usize,
    word: u64,
}

/// The state of one block's translation.
struct Translation<'a, 'w, H, T> {
    params: &'a Parameters<'a, H, T>,
    block: &'a Block,
    w: Writer<'w>,
    exits: &'a mut [BlockExit; EXITS_MAX],
    count: usize,
    /// The return address of the call that ends the block.
    pushed: Option<Reference>,
    /// The jump from the tick into the self-check.
    into_check: Option<Forward>,
    /// The expected program bytes for the self-check.
    compared: [Option<Reference>; check::WORDS],
}

/// Translates the block into `code`.
pub(crate) fn translate<'a, H: Host, T: Tool>(
    params: &'a Parameters<'a, H, T>,
    block: &'a Block,
    code: Assembler<'a>,
    marks: &'a mut Array<Mark>,
    Buffers { cold, exits }: &'a mut Buffers,
    factory: &mut InstructionInfoFactory,
) -> Result<Translated, Error> {
    cold.clear();
    let w = Writer::of_block(code, marks, cold, params.stubs.routines.addresses());
    let mut translation = Translation {
        params,
        block,
        w,
        exits,
        count: 0,
        pushed: None,
        into_check: None,
        compared: [None; check::WORDS],
    };
    let mut notes = [Note::default(); INSTRUCTIONS_MAX];
    let notes = &mut notes[..block.instructions().len()];
    params.tool.analyze_block(&mut DecodedBlock { instructions: block.instructions(), factory, notes });
    // A tool that attached no notes needs no registers, so skip the analysis of successors.
    let looks_beyond = params.fixed && notes.iter().any(|note| *note != Note::default());
    let page = if looks_beyond { Some(&mut Page::read(params.host, block.start)) } else { None };
    let mut live = Liveness::of(block, page, factory);
    if params.tool.keeps_dead_values() {
        live.keep_all();
    }
    let tick = translation.prologue(&live);
    let body = translation.w.code.offset() as u32;
    let spilled_entry = translation.begin_variant();
    if params.checked {
        translation.check();
    }
    for (index, instruction) in block.instructions().iter().enumerate() {
        translation.w.at_instruction((instruction.ip() - block.start) as u16);
        let memory = if live.effect(index).memory {
            factory.info_options(instruction, InstructionInfoOptions::NO_REGISTER_USAGE).used_memory()
        } else {
            &[]
        };
        let flow = block.flows()[index];
        let site = Site { instruction, flow, memory, note: notes[index] };
        let is_emulated = translation.is_emulated(instruction);
        let treatment = if is_emulated { Treatment::Event } else { params.tool.treatment(&site) };
        let is_point = translation.is_point(&site);
        let stays = matches!(flow, Flow::Next | Flow::Conditional(_) | Flow::Jump(_)) && !is_point;
        translation.precede(&site, &live, index);
        let mut insert = Inserter::new(&mut translation.w, &live, index);
        params.tool.instrument(&site, &mut insert);
        let wants_clean_call = insert.finish(!stays || treatment == Treatment::Event, flow != Flow::Next);
        if wants_clean_call {
            translation.call_out(ExitKind::CleanCall, instruction.ip(), instruction.next_ip());
        }
        if is_point {
            translation.call_out(ExitKind::Point, instruction.ip(), instruction.next_ip());
        }
        translation.instruction(&site, treatment, &live, index);
    }
    if crate::decode::falls_through(block) {
        translation.w.at_instruction((block.end() - block.start) as u16);
        translation.w.restore_flags_if_saved();
        translation.jump_out(block.end(), block.end());
        translation.exits[translation.count - 1].ticks = false;
    }
    translation.finish([tick, body, spilled_entry])
}

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// Emits the entries for branches that tick. Returns the offset of the one for direct branches.
    fn prologue(&mut self, live: &Liveness) -> u32 {
        stubs::entry(&mut self.w);
        let tick = self.w.code.offset() as u32;
        if let Some(scheduler) = self.params.counted_by.filter(|_| !self.params.is_step) {
            if self.params.checked {
                self.tick_before_check(scheduler.suspend_word());
            } else {
                self.tick(scheduler.suspend_word(), live.before(0).flags == 0);
            }
        }
        self.w.state.ticks = false;
        self.w.mark();
        tick
    }

    /// Emits the code of [`Tool::precede`], and its clean call.
    fn precede(&mut self, site: &Site<'_>, live: &Liveness, index: usize) {
        let mut insert = Inserter::new(&mut self.w, live, index);
        self.params.tool.precede(site, &mut insert);
        if insert.wants_clean_call() && insert.finish(true, false) {
            self.call_out(ExitKind::CleanCall, site.ip(), site.instruction.next_ip());
        }
    }

    /// Whether the instruction goes to a host that stands in for the kernel, or may see or set the trap flag.
    fn is_emulated(&self, instruction: &Instruction) -> bool {
        let Some(kernel) = self.params.host.kernel() else { return false };
        match instruction.mnemonic() {
            Mnemonic::Popfq => kernel.emulates_trap_flag(),
            Mnemonic::Pushfq => kernel.emulates_trap_flag() && self.params.is_step,
            _ => tick::is_nondeterministic(instruction),
        }
    }

    fn is_point(&self, site: &Site<'_>) -> bool {
        let Some(scheduler) = self.params.host.scheduler().filter(|_| !self.params.is_step) else { return false };
        let kind = match site.instruction.mnemonic() {
            _ if scheduler.is_breakpoint(site.ip()) => return true,
            _ if site.flow != Flow::Next || self.params.counted_by.is_none() => return false,
            Mnemonic::Pause => PointKind::Pause,
            _ if site.is_locked() => PointKind::Atomic,
            _ if site.memory.is_empty() => return false,
            _ => PointKind::Access,
        };
        scheduler.is_point(site.ip(), kind)
    }

    fn add_exit(&mut self, kind: ExitKind, ip: u64, target: u64) -> u16 {
        self.exits[self.count] = BlockExit::new(kind, ip, target);
        self.count += 1;
        (self.count - 1) as u16
    }

    fn jump_out(&mut self, ip: u64, target: u64) {
        self.branch_out(&[0xE9], ip, target);
    }

    /// Emits everything that follows the body.
    fn finish(&mut self, [tick, body, spilled_entry]: [u32; 3]) -> Result<Translated, Error> {
        self.w.emit_cold_paths();
        self.emit_restore_stubs();
        // Offsets are invalid after an overflow.
        if self.w.code.is_full() {
            return Err(Error::CodeFull);
        }
        for number in 0..self.count {
            let exit = self.exits[number];
            let stub = self.w.code.offset();
            self.exits[number].stub = stub as u32;
            if let ExitKind::Block(at)
            | ExitKind::Event(at)
            | ExitKind::CleanCall(at)
            | ExitKind::SystemCall(at)
            | ExitKind::Stop(at)
            | ExitKind::Point(at)
            | ExitKind::Changed(at) = exit.kind
            {
                let from = if exit.kind == ExitKind::Block(at) { at as usize } else { at as usize - 4 };
                self.w.code.patch(from, (stub - from - 4) as i32);
            }
            if matches!(exit.kind, ExitKind::Block(_)) && self.params.host.is_outside(exit.target) {
                self.exits[number].kind = ExitKind::Native;
                // jmp [rip + word]
                self.w.code.bytes(&[0xFF, 0x25, 0, 0, 0, 0]);
            } else if let ExitKind::SystemCall(at) = exit.kind
                && exit.ip == native_call()
            {
                // lea rcx, [rip + distance]: resume after the copy of `syscall`, which clobbers rcx anyway.
                self.w.code.bytes(&[0x48, 0x8D, 0x0D]);
                let distance = (at as i32 + SYSCALL_BYTES as i32).wrapping_sub(self.w.code.offset() as i32 + 4);
                self.w.code.bytes(&distance.to_le_bytes());
                self.w.code.store(Operand::area(TARGET), Gpr::RCX);
                self.w.code.jump_through(Operand::area(LEAVE_LIGHT));
            } else {
                self.w.code.store_immediate(Operand::area(EXIT), self.params.first_exit + number as u32);
                self.w.code.jump_through(Operand::area(LEAVE));
            }
        }
        self.w.code.align(8, 0);
        let natives = self.exits[..self.count].iter().filter(|exit| exit.kind == ExitKind::Native);
        let targets = natives.map(|exit| Reference { at: exit.stub as usize + 2, word: exit.target });
        for reference in targets.chain(self.pushed).chain(self.compared.into_iter().flatten()) {
            let here = self.w.code.offset();
            self.w.code.patch(reference.at, (here - reference.at - 4) as i32);
            self.w.code.bytes(&reference.word.to_le_bytes());
        }
        if self.w.code.is_full() || self.w.code.offset() >= BLOCK_BYTES {
            return Err(Error::CodeFull);
        }
        if self.w.is_data_full() {
            return Err(Error::DataFull);
        }
        let length = self.w.code.offset() as u32;
        let marks = self.w.mark_count() as u32;
        Ok(Translated { tick, body, spilled_entry, length, marks, exit_count: self.count })
    }
}
