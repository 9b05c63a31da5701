//! The code before a block's body, for one way of arriving there.
//!
//! ```text
//! the pad, or if the flags are live:  mov gs:[rax slot], rax; lahf; seto al
//! the guard:                          cmp qword fs:[suspend word], 0; jne the other role
//! the tick:                           sub dword gs:[share], 1; js dispatcher
//! the reloads of the flags, rax and rcx
//! ```
//!
//! One instruction changes the budget, so a signal finds the tick either pending or made (see [`crate::schedule`]).

use super::{ExitKind, Translation};
use crate::assembler::{Condition, Forward, Operand};
use crate::host::Host;
use crate::register::{Gpr, GprSet};
use crate::schedule::{Mode, Progress, Role, Scheduler};
use crate::spill_area::PROGRESS;
use crate::state::State;
use crate::stubs;
use crate::tool::Tool;

/// The arrival for which a block has code before its body. Any block also serves arrivals that need no such code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prologue {
    None,
    /// A direct branch that ticks.
    Tick,
    /// An indirect branch. It ticks if the block is counted.
    Pad,
    /// The same two, from code that does not know whether counting is suspended.
    GuardedTick,
    GuardedPad,
}

impl Prologue {
    pub(crate) fn is_pad(self) -> bool {
        matches!(self, Self::Pad | Self::GuardedPad)
    }

    pub(crate) fn is_guarded(self) -> bool {
        matches!(self, Self::GuardedTick | Self::GuardedPad)
    }
}

/// The branch of a guard that has failed, and the state there.
pub(super) struct FailedGuard {
    branch: Forward,
    state: State,
    are_flags_live: bool,
}

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// Emits the block's prologue.
    pub(super) fn prologue(&mut self, are_flags_live: bool) {
        let prologue = self.params.prologue;
        match prologue {
            Prologue::None => return,
            Prologue::Pad | Prologue::GuardedPad => stubs::pad(&mut self.w, &mut self.literals, self.block.start),
            Prologue::Tick | Prologue::GuardedTick => {
                self.w.state.ticks = true;
                self.w.at_instruction(0);
                if are_flags_live {
                    assert!(self.w.spill(Gpr::RAX), "a block must start without spills");
                    self.w.move_flags_to_rax();
                }
            }
        }
        if prologue.is_guarded() && self.params.role != Role::Uncounted {
            self.guard(are_flags_live);
        }
        if self.params.role == Role::Counted {
            self.tick();
        }
        self.w.state.ticks = false;
        self.w.mark();
        if self.params.checked {
            self.enter_check();
        } else {
            self.reload(are_flags_live);
        }
    }

    fn guard(&mut self, are_flags_live: bool) {
        let word = self.params.host.scheduler().and_then(Scheduler::suspend_word);
        // cmp qword fs:[word], 0
        self.w.code.bytes(&[0x64, 0x48, 0x83, 0x3C, 0x25]);
        self.w.code.bytes(&word.expect("only a scheduler with a suspend word has guards").to_le_bytes());
        self.w.code.bytes(&[0]);
        let fails = if self.params.role == Role::Counted { Condition::NotEqual } else { Condition::Equal };
        let branch = self.w.code.jump_if(fails);
        self.failed_guard = Some(FailedGuard { branch, state: self.w.state, are_flags_live });
    }

    fn tick(&mut self) {
        self.w.code.decrement(Operand::area(PROGRESS + Progress::share_offset(self.block.start)));
        self.w.state.ticks = false;
        self.w.mark();
        // js
        self.w.code.bytes(&[0x0F, 0x88, 0, 0, 0, 0]);
        self.add_exit(ExitKind::Stop(self.w.code.offset() as u32), self.block.start, self.block.start);
    }

    fn reload(&mut self, are_flags_live: bool) {
        if self.w.state.flags_in_rax {
            self.w.move_flags_from_rax(are_flags_live);
        }
        self.w.unspill(GprSet::ALL, true);
    }

    /// Emits the exit from a failed guard to the translation of the same code for the other role.
    pub(super) fn leave_failed_guard(&mut self) {
        let Some(FailedGuard { branch, state, are_flags_live }) = self.failed_guard.take() else { return };
        self.w.code.bind(branch);
        self.w.state = state;
        self.w.at_instruction(0);
        self.reload(are_flags_live);
        self.jump_out(self.block.start, self.block.start);
        let is_counted = self.params.role == Role::Counted;
        self.exits[self.count - 1].mode = if is_counted { Mode::Suspended } else { Mode::Counting };
    }
}
