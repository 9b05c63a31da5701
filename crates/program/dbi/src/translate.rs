//! Translates one block of the program into code for the cache.
//!
//! The layout of a translated block, from low to high addresses:
//!
//! ```text
//! prologue       for one way of arriving: the pad of an indirect branch, a guard, a tick
//! body           spills the registers that this variant expects to be spilled
//! spilled entry  the self-check, if the program's code can change unnoticed
//!                for each instruction: the tool's code, then the instruction's copy
//! cold paths     rarely executed parts of the tool's code
//! restore stubs  reload the registers that a branch leaves spilled
//! expected bytes for the self-check
//! ```
//!
//! An exit is a jump whose 32-bit displacement does not cross an 8-byte boundary, so one store can link it to the next
//! block while other threads execute it. Until then it leads to its exit stub, which calls the dispatcher. A call
//! pushes the program's own return address. The stack thus always holds what the program would have put there, and
//! backtraces, exceptions and `longjmp` work unchanged.

mod body;
mod check;
mod copy;
mod point;
mod prologue;
mod restore_stubs;

pub(crate) use prologue::Prologue;

use crate::arena::Array;
use crate::assembler::{Assembler, Forward};
use crate::cache::Room;
use crate::cold::ColdBuffer;
use crate::decode::{Block, INSTRUCTIONS_MAX};
use crate::error::Error;
use crate::host::Host;
use crate::liveness::are_flags_live;
use crate::register::GprSet;
use crate::schedule::{Mode, Role};
use crate::state::Mark;
use crate::stubs::{EXIT_STUB_BYTES, PerTable};
use crate::tool::Tool;
use crate::writer::Writer;
use iced_x86::InstructionInfoFactory;
use prologue::FailedGuard;
use restore_stubs::SpillHandoff;

/// Maximum number of exits of a block: each instruction may call out and then branch, and the guard, the tick, the
/// report, the self-check and the end of the block have one each.
pub(crate) const EXITS_MAX: usize = 3 * INSTRUCTIONS_MAX + 5;
/// Size limit of a translated block, because marks hold 16-bit offsets.
pub(crate) const BLOCK_BYTES: usize = 1 << 16;

/// The parameters for translating one block.
#[expect(clippy::struct_excessive_bools, reason = "independent facts about one block")]
pub(crate) struct Parameters<'a, H, T> {
    pub(crate) host: &'a H,
    pub(crate) tool: &'a T,
    /// The addresses of the lookup tables.
    pub(crate) tables: PerTable<u64>,
    /// Whether the whole process is translated, so that system calls are intercepted.
    pub(crate) whole_process: bool,
    /// Whether the block must check that its code is unchanged before it runs.
    pub(crate) checked: bool,
    /// Whether it also counts those checks, so that its page is protected when it is hot.
    pub(crate) reports_checks: bool,
    /// Whether any change to the block's page flushes it permanently.
    pub(crate) fixed: bool,
    /// The registers that this variant expects to be spilled on entry.
    pub(crate) spilled: GprSet,
    pub(crate) role: Role,
    pub(crate) prologue: Prologue,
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
    /// To the emulation of a far branch. The jump ends at this offset.
    Far(u32),
    /// To a clean call, which resumes at this offset.
    CleanCall(u32),
    /// To the system call handler, which may resume at this offset, where the copy of the instruction is.
    SystemCall(u32),
    /// To retranslation after a failed self-check. The jump ends at this offset, where some registers are spilled.
    Changed(u32),
    /// To the dispatcher, to report one of many self-checks. The jump ends at this offset.
    Report(u32),
    /// To the dispatcher, after a tick has overdrawn its share of the budget. The jump ends at this offset.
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
    pub(crate) handoff: SpillHandoff,
    /// Whether the exit makes a tick if its target is counted.
    pub(crate) ticks: bool,
    pub(crate) mode: Mode,
}

impl BlockExit {
    fn new(kind: ExitKind, ip: u64, target: u64, mode: Mode) -> Self {
        Self { kind, ip, target, handoff: SpillHandoff::default(), ticks: false, mode }
    }
}

/// A translated block that is not yet registered in the cache.
pub(crate) struct Translated {
    /// Offset at which branches enter that need no prologue.
    pub(crate) body: u16,
    /// Offset at which branches enter that have already spilled the variant's registers.
    pub(crate) spilled_entry: u16,
    /// Bytes of code.
    pub(crate) length: u16,
    pub(crate) literal_bytes: usize,
    pub(crate) marks: u16,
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
        Self { cold: ColdBuffer::new(), exits: [BlockExit::new(ExitKind::Native, 0, 0, Mode::Unknown); EXITS_MAX] }
    }
}

/// What a translation writes to, besides its [`Room`].
pub(crate) struct Outputs<'a> {
    pub(crate) marks: &'a mut Array<Mark>,
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) factory: &'a mut InstructionInfoFactory,
}

/// The state of one block's translation.
struct Translation<'a, 'w, H, T> {
    params: &'a Parameters<'a, H, T>,
    block: &'a Block,
    w: Writer<'w>,
    literals: Assembler<'w>,
    exits: &'a mut [BlockExit; EXITS_MAX],
    count: usize,
    /// What the block's exits know about the suspend word.
    mode: Mode,
    failed_guard: Option<FailedGuard>,
    /// The jump from the prologue into the self-check.
    into_check: Option<Forward>,
    /// The offset at which each of the self-check's comparisons ends, with its displacement.
    compared: [u16; check::WORDS],
}

/// Translates the block into `room`. `routines` has the addresses of the tool's routines.
pub(crate) fn translate<'a, H: Host, T: Tool>(
    params: &'a Parameters<'a, H, T>,
    block: &'a Block,
    room: Room<'a>,
    routines: &'a [u64],
    Outputs { marks, buffers, factory }: Outputs<'a>,
) -> Result<Translated, Error> {
    buffers.cold.clear();
    let mut translation = Translation {
        params,
        block,
        w: Writer::of_block(room.code, marks, &mut buffers.cold, routines),
        literals: room.literals,
        exits: &mut buffers.exits,
        count: 0,
        mode: params.role.mode(params.host),
        failed_guard: None,
        into_check: None,
        compared: [0; check::WORDS],
    };
    // The liveness of a self-checking block holds only after the check.
    let keeps_flags = params.checked || params.role == Role::Uncounted || params.tool.keeps_dead_values();
    translation.prologue(keeps_flags || are_flags_live(block));
    let body = translation.w.code.offset() as u16;
    let spilled_entry = translation.begin_variant() as u16;
    if params.checked {
        translation.check();
    }
    translation.body(factory);
    translation.finish(room.first_stub)?;
    Ok(Translated {
        body,
        spilled_entry,
        length: translation.w.code.offset() as u16,
        literal_bytes: translation.literals.offset(),
        marks: translation.w.mark_count() as u16,
        exit_count: translation.count,
    })
}

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    fn add_exit(&mut self, kind: ExitKind, ip: u64, target: u64) -> u16 {
        self.exits[self.count] = BlockExit::new(kind, ip, target, self.mode);
        self.count += 1;
        (self.count - 1) as u16
    }

    fn jump_out(&mut self, ip: u64, target: u64) {
        self.branch_out(&[0xE9], ip, target);
    }

    /// Emits everything that follows the body, and points each exit to its stub.
    fn finish(&mut self, first_stub: u64) -> Result<(), Error> {
        self.leave_failed_guard();
        self.w.emit_cold_paths();
        self.emit_restore_stubs();
        if self.params.checked {
            self.emit_expected_bytes();
        }
        // Offsets are invalid after an overflow.
        if self.w.code.is_full() || self.w.code.offset() >= BLOCK_BYTES {
            return Err(Error::CodeFull);
        }
        if self.w.is_data_full() {
            return Err(Error::DataFull);
        }
        let start = self.w.code.here() - self.w.code.offset() as u64;
        for (number, exit) in self.exits[..self.count].iter_mut().enumerate() {
            let jump_end = match exit.kind {
                ExitKind::Block(at) => at + 4,
                ExitKind::Event(at)
                | ExitKind::Far(at)
                | ExitKind::CleanCall(at)
                | ExitKind::SystemCall(at)
                | ExitKind::Stop(at)
                | ExitKind::Report(at)
                | ExitKind::Point(at)
                | ExitKind::Changed(at) => at,
                ExitKind::Native => unreachable!("an exit becomes native only here"),
            };
            let stub = first_stub - (number * EXIT_STUB_BYTES) as u64;
            self.w.code.patch_before(jump_end as usize, (stub - start - u64::from(jump_end)) as i32);
            if matches!(exit.kind, ExitKind::Block(_)) && self.params.host.is_outside(exit.target) {
                exit.kind = ExitKind::Native;
            }
        }
        Ok(())
    }
}
