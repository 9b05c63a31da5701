//! Patches the dynamic linker's lazy binding to wipe the `xsave` area that it leaves on the stack.
//!
//! The resolver saves the vector registers while it looks a function up. The processor omits registers in their initial
//! state and lists them in a header, and whether it knows that state depends on recent context switches. So the memory
//! below the caller's frame would differ from run to run. A stub zeroes it once the registers are restored:
//!
//! ```text
//! 0f ae 6c 24 40  xrstor [rsp+64]    e9 …  jmp stub     stub:   xrstor [rsp+64]
//! 4c 8b 4c 24 30  mov r9, [rsp+48]                              zero from rsp+64 up to rbx
//! …                                                             jmp back
//! 48 89 dc        mov rsp, rbx
//! ```
//!
//! The dynamic linker has two such sites.

use super::pc_map::{self, Lengths};
use crate::nondet::patched_sites::{ALL, READ_EXEC, protect};
use crate::rewrite::taken;
use crate::rewrite::window::JUMP_BYTES;
use crate::rewrite::window::relocate::Code;
use crate::syscalls;
use core::ops::Range;
use relive_sys::linux::constants::PAGE;

const STUB_BYTES: usize = 64;
/// More sites than any dynamic linker has.
const MAX_STUBS: usize = 8;
/// `xrstor [rsp+64]`, as long as a jump.
const RESTORE: [u8; JUMP_BYTES] = [0x0F, 0xAE, 0x6C, 0x24, 0x40];
/// `mov r9, [rsp+48]`. The general-purpose registers are restored after the `xrstor`, so the stub may clobber them.
const NEXT_INSTRUCTION: [u8; 5] = [0x4C, 0x8B, 0x4C, 0x24, 0x30];
/// `mov rsp, rbx`, which frees everything below rbx.
const LEAVE: [u8; 3] = [0x48, 0x89, 0xDC];
/// The maximum distance from the `xrstor` to that `mov`.
const MAX_LEAVE_DISTANCE_BYTES: usize = 48;
/// `lea rdi, [rsp+64]; mov rcx, rbx; sub rcx, rdi; shr rcx, 3; xor eax, eax; rep stosq`
const WIPE: [u8; 20] = [
    0x48, 0x8D, 0x7C, 0x24, 0x40, 0x48, 0x89, 0xD9, 0x48, 0x29, 0xF9, 0x48, 0xC1, 0xE9, 0x03, 0x31, 0xC0, 0xF3, 0x48,
    0xAB,
];
const _: () = assert!(MAX_STUBS * STUB_BYTES <= PAGE);
const _: () = assert!(RESTORE.len() + WIPE.len() + JUMP_BYTES <= STUB_BYTES);

/// Patches the dynamic linker, whose code is at `range`, to wipe its `xsave` area. Returns the number of patched sites.
///
/// # Safety
/// As for [`super::upgrade_traps`].
pub unsafe fn wipe(range: &Range<usize>) -> usize {
    let mut found = Found::default();
    // SAFETY: the caller guarantees mapped code, which is only changed after this statement.
    each_site(unsafe { core::slice::from_raw_parts(range.start as *const u8, range.len()) }, |at| found.add(at));
    let found = found.as_slice();
    if found.is_empty() {
        return 0;
    }
    let Some(stubs) = syscalls::map_near(range.start, range.end, PAGE) else { return 0 };
    let mut made = 0;
    // SAFETY: guaranteed by the caller; the code is writable while it is patched, and the stubs were just mapped.
    unsafe {
        if protect(range, ALL) {
            for at in found {
                made += usize::from(patch_site(range.start + at, stubs + made * STUB_BYTES).is_some());
            }
            protect(range, READ_EXEC);
        }
        syscalls::protect(stubs, stubs + PAGE, false);
    }
    made
}

/// The offsets of the sites found.
#[derive(Default)]
struct Found {
    offsets: [usize; MAX_STUBS],
    count: usize,
}

impl Found {
    fn add(&mut self, pc: usize) {
        if let Some(free) = self.offsets.get_mut(self.count) {
            *free = pc;
            self.count += 1;
        }
    }

    fn as_slice(&self) -> &[usize] {
        &self.offsets[..self.count]
    }
}

/// Calls `visit` with the offset of each `xrstor` of the resolver.
fn each_site(code: &[u8], mut visit: impl FnMut(usize)) {
    crate::analysis::byte_scan::each_pair(code, RESTORE[0], [RESTORE[1]; 4], |at| {
        let rest = code[at..].strip_prefix(&RESTORE).filter(|rest| rest.starts_with(&NEXT_INSTRUCTION));
        let leaves = |rest: &[u8]| rest.windows(LEAVE.len()).take(MAX_LEAVE_DISTANCE_BYTES).any(|code| code == LEAVE);
        if rest.is_some_and(leaves) {
            visit(at);
        }
    });
}

/// Writes a stub and the jump to it. Returns `None`, with nothing changed, if the bytes are taken or a target is
/// out of range.
///
/// # Safety
/// The caller must be allowed to write the stub and the code at `pc`, and no branch may lead into the jump.
unsafe fn patch_site(pc: usize, stub: usize) -> Option<()> {
    const OWN: Lengths = [RESTORE.len() as u8, NEXT_INSTRUCTION.len() as u8, 0, 0, 0, 0, 0, 0];
    const COPIES: Lengths = [RESTORE.len() as u8, (WIPE.len() + JUMP_BYTES) as u8, 0, 0, 0, 0, 0, 0];
    let mut written = Code::at(stub, STUB_BYTES);
    written.put(&RESTORE)?;
    written.put(&WIPE)?;
    written.jump(pc + RESTORE.len())?;
    let mut jump = Code::at(pc, JUMP_BYTES);
    jump.jump(stub)?;
    // A PC in the wipe maps to the instruction after `xrstor`, which cannot be repeated once the area is being zeroed.
    if !taken::is_free(&(pc..pc + RESTORE.len())) || !pc_map::register(pc, stub, OWN, COPIES) {
        return None;
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        written.write();
        jump.write();
    }
    taken::take_relocated(pc, &RESTORE);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::{Found, each_site};

    #[test]
    fn the_loader_restores_in_two_places() {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let line = maps.lines().find(|line| line.contains("r-xp") && line.contains("/ld-linux")).expect("a loader");
        let file = std::fs::read(line.split_whitespace().last().unwrap()).unwrap();
        // One resolver is for processors with `xsave`, which saves all state, and one for `xsavec`, which saves what is
        // in use.
        let mut found = Found::default();
        each_site(&file, |at| found.add(at));
        assert_eq!(found.as_slice().len(), 2);
        each_site(&super::RESTORE, |_| panic!("nothing follows the xrstor"));
    }
}
