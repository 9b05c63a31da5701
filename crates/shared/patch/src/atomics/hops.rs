//! Leads to a stub from an instruction that has no patch window. A trap would take a hundred times as long.
//!
//! The instruction becomes a jump of two bytes, a *hop*, to nearby room for the jump to the stub. That room is the
//! padding after a `ret`, or the rest of another patch window.

use super::sites::Site;
use super::stubs::{has_jump, stub_for_trap};
use crate::analysis::decode::Instruction;
use crate::analysis::functions::{CodeAnalysis, Found};
use crate::rewrite::taken;
use crate::rewrite::window::JUMP_BYTES;
use crate::rewrite::window::relocate::{Code, Relocation};
use crate::syscalls::protect;
use core::ops::Range;

const RET: u8 = 0xC3;
const SHORT_JUMP: u8 = 0xEB;
const SHORT_JUMP_BYTES: usize = 2;
/// The smallest alignment to which compilers pad the code after a `ret`, if they do.
const ALIGNMENT: usize = 8;

/// Takes the windows from the covered sites that the stub before them never leads to, because it returns or jumps
/// away. Such a site begins a function or a case of a `switch`, and no direct branch shows that.
pub fn separate_unreached(code: &[u8], sites: &mut [Site]) {
    for index in 1..sites.len() {
        let (before, site) = (sites[index - 1], sites[index]);
        if site.covered && (before.window[1] == 0 || leaves(&code[before.offset as usize..site.offset as usize])) {
            sites[index] = site.as_trap();
        }
    }
}

/// Whether one of the instructions in `code` never goes on to the next.
fn leaves(mut code: &[u8]) -> bool {
    while let Some(found) = Instruction::at(code) {
        if Relocation::of(&found, code).is_some_and(Relocation::leaves) {
            return true;
        }
        code = &code[found.length..];
    }
    false
}

/// The offset of room for a jump that `site` can reach and that `is_free`. `code` starts at `offset` of its file.
pub fn padding_near(
    code: &[u8],
    offset: usize,
    known: &mut CodeAnalysis<'_>,
    site: Site,
    is_free: impl Fn(usize) -> bool,
) -> Option<usize> {
    let from = site.offset as usize + SHORT_JUMP_BYTES;
    let reach = from.saturating_sub(i8::MIN.unsigned_abs().into())..code.len().min(from + i8::MAX as usize);
    let is_return = |&at: &usize| code[at] == RET && known.with_opcode(offset + at) == Found::At(offset + at);
    let mut places = reach.clone().filter(is_return).flat_map(|at| {
        let room = padding_bytes(&code[at + 1..], offset + at + 1) / JUMP_BYTES;
        (0..room).map(move |index| at + 1 + index * JUMP_BYTES)
    });
    places.find(|&place| reach.contains(&place) && is_free(place))
}

/// The offset to which the hop of `site` leads.
fn target(site: &Site) -> usize {
    (site.offset as usize + SHORT_JUMP_BYTES).wrapping_add_signed(site.hop.into())
}

/// The bytes that the jump to the stubs of `chain` replaces.
pub fn window_of(chain: &[Site]) -> Range<usize> {
    let end = if chain[0].window[1] == 0 { 0 } else { chain[chain.len() - 1].end() };
    chain[0].start()..end
}

/// Replaces the traps of those `sites` that have a hop, and returns their number. `code` is mapped at `at`.
///
/// # Safety
/// As for [`super::patch_sites`], which must just have patched the same sites.
pub unsafe fn replace_traps(at: usize, code: &[u8], sites: &[Site]) -> usize {
    // SAFETY: guaranteed by the caller.
    if sites.iter().all(|site| site.hop == 0) || unsafe { protect(at, at + code.len(), true) } != 0 {
        return 0;
    }
    let mut replaced = 0;
    for site in sites.iter().filter(|site| site.hop != 0) {
        let before = &sites[..sites.partition_point(|other| other.start() <= target(site))];
        let window = before.chunk_by(|_, next| next.covered).next_back().map(|chain| (chain[0], window_of(chain)));
        let is_used = if let Some((first, _)) = window.filter(|(_, window)| window.contains(&target(site))) {
            // A window whose stubs did not fit has got traps instead of its jump, so its other bytes still run.
            !has_jump(at + first.offset as usize)
        } else {
            // SAFETY: the room lies in the mapping.
            !unsafe { taken::may_replace(at + target(site), &code[target(site)..][..JUMP_BYTES]) }
        };
        // SAFETY: the code is writable, and nothing runs the room.
        if !is_used && unsafe { write_hop(at + site.offset as usize, at + target(site)) }.is_some() {
            replaced += 1;
        }
    }
    // SAFETY: guaranteed by the caller.
    unsafe { protect(at, at + code.len(), false) };
    replaced
}

/// # Safety
/// The trap at `pc` and the jump's bytes at `room` must be writable, and no thread may run them.
unsafe fn write_hop(pc: usize, room: usize) -> Option<()> {
    let mut long = Code::at(room, JUMP_BYTES);
    let mut short = Code::at(pc, SHORT_JUMP_BYTES);
    long.jump(stub_for_trap(pc)?)?;
    short.put(&[SHORT_JUMP, room.wrapping_sub(pc + SHORT_JUMP_BYTES) as u8])?;
    // SAFETY: guaranteed by the caller.
    unsafe {
        long.write();
        short.write();
    }
    taken::take(room..room + JUMP_BYTES);
    taken::add_entry(room);
    Some(())
}

/// How many bytes at the start of `code` only pad it up to an aligned address. No branch leads into those.
fn padding_bytes(code: &[u8], offset: usize) -> usize {
    let (mut at, mut aligned) = (0, 0);
    while let Some(found) = code.get(at..).and_then(Instruction::at) {
        let is_nop = matches!((found.map, found.opcode, found.rex), (0, 0x90 | 0xCC, 0) | (1, 0x1F, _));
        // The next function may begin with `nop`.
        if !is_nop || (offset + at).is_multiple_of(2 * ALIGNMENT) {
            break;
        }
        at += found.length;
        if (offset + at).is_multiple_of(ALIGNMENT) {
            aligned = at;
        }
    }
    aligned
}

/// Replaces the trap at `pc` by a jump through the room at `padding`. Does nothing if there is no trap, or
/// if another patch has taken the room.
///
/// # Safety
/// As for [`super::patch_sites`]. [`padding_near`] must have chosen `padding` for this instruction.
pub unsafe fn replace_trap(pc: usize, padding: usize) -> Option<()> {
    let (start, end) = (pc.min(padding), (pc + SHORT_JUMP_BYTES).max(padding + JUMP_BYTES));
    if !taken::is_free(&(padding..padding + JUMP_BYTES)) {
        return None;
    }
    // SAFETY: guaranteed by the caller; the code is writable while it is patched.
    unsafe {
        (protect(start, end, true) == 0).then_some(())?;
        let written = write_hop(pc, padding);
        protect(start, end, false);
        written
    }
}

#[cfg(test)]
mod tests {
    use super::padding_bytes;

    #[test]
    fn padding_ends_at_an_aligned_address() {
        const NOP_5: [u8; 5] = [0x0F, 0x1F, 0x44, 0, 0];
        assert_eq!(padding_bytes(&[&NOP_5[..], &NOP_5].concat(), 11), 5, "the next function begins with nop");
        assert_eq!(padding_bytes(&[&NOP_5[..], &[0x53]].concat(), 3), 5);
        assert_eq!(padding_bytes(&[&NOP_5[..], &[0x53]].concat(), 4), 0, "a branch may lead here");
        assert_eq!(padding_bytes(&NOP_5, 16), 0);
    }
}
