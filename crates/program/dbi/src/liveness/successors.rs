//! Liveness at the targets of a block's exits.
//!
//! A loop that contains a branch consists of several blocks. Each of them would spill and restore two registers,
//! although most loops leave some registers unused. So the code after an exit is followed forwards along all paths,
//! until every register has been read or written. Anything that cannot be followed (a call, a return, another page, too
//! long a path) is assumed to read all registers.
//!
//! Only the block's own page is analysed. File-backed code changes only through system calls on whole pages, so the
//! block is flushed together with the code it depends on. Callee-saved registers always stay live, because a fault may
//! raise an exception whose handler reads them.

use super::{ALL, Live, NOTHING, effect};
use crate::decode::{Flow, correct_pause, flow};
use crate::host::Host;
use crate::register::{Gpr, GprSet};
use iced_x86::{Decoder, DecoderOptions, InstructionInfoFactory};
use relive_sys::linux::constants::PAGE;

/// Maximum number of instructions analysed for one exit, and for all exits of a block.
const STEPS: usize = 128;
const STEPS_OF_BLOCK: usize = 512;
/// Maximum number of paths followed for one exit.
const PATHS_MAX: usize = 24;
/// The callee-saved registers: rbx, rsp, rbp, r12 to r15.
const CALLEE_SAVED: [u8; 7] = [3, 4, 5, 12, 13, 14, 15];

/// A copy of the page in which a block starts.
pub(crate) struct Page {
    start: u64,
    bytes: [u8; PAGE],
    length: usize,
    steps: usize,
}

/// The work list: the start of each path found, with the registers and flags that may still hold their values from the
/// exit.
struct Paths {
    found: [(u64, Live); PATHS_MAX],
    count: usize,
    live: Live,
}

impl Paths {
    fn add(&mut self, start: u64, open: Live) {
        let same = self.found[..self.count].iter().filter(|path| path.0 == start);
        let new = same.fold(open, |new, path| new.minus(path.1));
        if self.count == PATHS_MAX {
            self.live = self.live.or(new);
        } else if new != NOTHING {
            self.found[self.count] = (start, new);
            self.count += 1;
        }
    }
}

impl Page {
    pub(crate) fn read(host: &impl Host, address: u64) -> Self {
        let mut page = Self { start: address & !(PAGE as u64 - 1), bytes: [0; PAGE], length: 0, steps: STEPS_OF_BLOCK };
        page.length = host.read(page.start, &mut page.bytes).min(PAGE);
        page
    }

    /// Returns a conservative superset of what is live before the instruction at `target`.
    pub(super) fn live_at(&mut self, target: u64, factory: &mut InstructionInfoFactory) -> Live {
        let kept = CALLEE_SAVED.into_iter().map(Gpr::numbered).fold(GprSet::NONE, GprSet::with);
        let mut paths = Paths { found: [(0, NOTHING); PATHS_MAX], count: 0, live: Live { registers: kept, flags: 0 } };
        paths.add(target, ALL);
        let (mut next, last_step) = (0, self.steps.saturating_sub(STEPS));
        while next < paths.count {
            let undecided = self.follow(paths.found[next], &mut paths, last_step, factory);
            paths.live = paths.live.or(undecided);
            next += 1;
        }
        paths.live
    }

    /// Follows one path. Returns what is still undecided where the path cannot be followed further.
    fn follow(
        &mut self,
        (start, mut open): (u64, Live),
        paths: &mut Paths,
        last_step: usize,
        factory: &mut InstructionInfoFactory,
    ) -> Live {
        let Some(bytes) = self.bytes.get(start.wrapping_sub(self.start) as usize..self.length) else { return open };
        for mut instruction in Decoder::with_ip(64, bytes, start, DecoderOptions::NONE) {
            open = open.minus(paths.live);
            if open == NOTHING || self.steps == last_step {
                break;
            }
            self.steps -= 1;
            let end = (instruction.next_ip() - start) as usize;
            correct_pause(&mut instruction, &bytes[..end]);
            let Ok(flow @ (Flow::Next | Flow::Conditional(_) | Flow::Jump(_))) = flow(&instruction) else { break };
            let effect = effect(&instruction, factory);
            paths.live = paths.live.or(open.minus(ALL.minus(effect.read)));
            open = open.minus(effect.written);
            if let Flow::Conditional(target) | Flow::Jump(target) = flow {
                paths.add(target, open);
            }
            if let Flow::Jump(_) = flow {
                return NOTHING;
            }
        }
        open
    }
}

#[cfg(test)]
mod tests {
    use super::{Page, STEPS, STEPS_OF_BLOCK};
    use crate::liveness::ALL;
    use crate::register::Gpr;
    use iced_x86::InstructionInfoFactory;
    use iced_x86::code_asm::{CodeAssembler, eax, ebx, ecx, edx, rax, rcx};
    use relive_sys::linux::constants::PAGE;

    /// Checks which registers are dead at the start of the code, which ends at the end of its page.
    fn check(write: impl FnOnce(&mut CodeAssembler) -> Result<(), iced_x86::IcedError>, dead: &[Gpr]) {
        let mut code = CodeAssembler::new(64).unwrap();
        write(&mut code).unwrap();
        let code = code.assemble(0).unwrap();
        let mut page = Page { start: 0, bytes: [0; PAGE], length: code.len(), steps: STEPS_OF_BLOCK };
        page.bytes[..code.len()].copy_from_slice(&code);
        let live = page.live_at(0, &mut InstructionInfoFactory::new());
        assert_eq!(ALL.minus(live).registers.registers().collect::<Vec<_>>(), dead);
    }

    #[test]
    fn a_pause_with_rex_b_may_read_rax() {
        check(|code| code.pause().and_then(|()| code.mov(eax, 1)), &[Gpr::RAX]);
        check(|code| code.db(&[0xF3, 0x41, 0x90]).and_then(|()| code.mov(eax, 1)), &[]);
    }

    #[test]
    fn a_register_is_dead_if_every_path_writes_it_first() {
        let write = |code: &mut CodeAssembler| {
            let (mut round, mut other) = (code.create_label(), code.create_label());
            code.set_label(&mut round)?;
            code.jc(round)?;
            code.mov(ebx, 1)?;
            code.jz(other)?;
            [eax, ecx, edx].into_iter().try_for_each(|register| code.mov(register, 1))?;
            code.ret()?;
            code.set_label(&mut other)?;
            code.mov(rax, rcx)?;
            code.mov(ecx, 1)
        };
        check(write, &[Gpr::RAX]);
    }

    #[test]
    fn code_that_is_not_followed_counts_as_reading_everything() {
        check(|code| code.call(0).and_then(|()| code.mov(eax, 1)), &[]);
        check(|code| code.syscall().and_then(|()| code.mov(edx, 1)), &[]);
        check(|code| code.jz(PAGE as u64 + 8).and_then(|()| code.mov(eax, 1)), &[]);
        check(|code| (0..STEPS).try_for_each(|_| code.nop()).and_then(|()| code.mov(eax, 1)), &[]);
    }
}
