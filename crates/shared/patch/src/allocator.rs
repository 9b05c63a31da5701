//! Puts wrappers around the functions of glibc's allocator, and finds the parts of it that glibc does not export.

use crate::analysis::decode::{Instruction, MAX_INSTRUCTION_BYTES};
use crate::rewrite::taken;
use crate::rewrite::window::relocate::Code;
use crate::syscalls::{map_near, protect, reaches};
use core::ops::Range;
use relive_sys::linux::constants::PAGE;

const ENDBR64: [u8; 4] = [0xF3, 0x0F, 0x1E, 0xFA];
const CALL: u8 = 0xE8;
const JUMP: u8 = 0xE9;
const RETURN: u8 = 0xC3;
const LOAD: u8 = 0x8B;
const FS_PREFIX: u8 = 0x64;
/// The length of a direct call or jump.
const BRANCH_BYTES: usize = 5;
const STUB_BYTES: usize = 64;

/// The allocator's private symbols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Private {
    /// `__malloc_arena_thread_freeres`, with which an exiting thread gives up its cache and its arena.
    pub thread_exit: usize,
    /// The offset of `tcache` from the thread pointer.
    pub tcache: isize,
    /// The offset of `thread_arena` from the thread pointer.
    pub thread_arena: isize,
}

impl Private {
    /// Finds the symbols from two exported ones. `start_thread` precedes `pthread_create`, and makes three calls in a
    /// row: of `__call_tls_dtors`, of the destructors of keys, and of a function that ends with the one that is sought.
    ///
    /// # Safety
    /// The arguments must be the addresses of these functions in the libc that is mapped at `libc`.
    pub unsafe fn find(libc: &Range<usize>, pthread_create: usize, call_tls_dtors: usize) -> Option<Self> {
        const SEARCHED_BYTES: usize = 8192;
        // SAFETY: all these addresses lie in libc's code, of which `pthread_create` is neither the start nor the end.
        unsafe {
            let mut searched = pthread_create.checked_sub(SEARCHED_BYTES)?..pthread_create;
            let first = searched.find(|&at| target(at, CALL) == Some(call_tls_dtors))?;
            target(first + BRANCH_BYTES, CALL)?;
            let thread_exit = last_callee(target(first + 2 * BRANCH_BYTES, CALL)?)?;
            let [tcache, thread_arena] = thread_locals(libc, thread_exit)?;
            Some(Self { thread_exit, tcache, thread_arena })
        }
    }
}

/// The instructions from `start` on, with their addresses.
///
/// # Safety
/// As many as the caller takes must be readable.
unsafe fn instructions(start: usize) -> impl Iterator<Item = (usize, Instruction)> {
    let decode = |at: usize| {
        // SAFETY: guaranteed by the caller.
        let code = unsafe { core::slice::from_raw_parts(at as *const u8, MAX_INSTRUCTION_BYTES) };
        Some((at, Instruction::at(code)?))
    };
    core::iter::successors(decode(start), move |(at, found)| decode(at + found.length))
}

/// The address to which the 32-bit displacement before `end` refers.
unsafe fn relative_to(end: usize) -> usize {
    // SAFETY: the caller passes the end of a readable instruction.
    end.wrapping_add_signed(unsafe { (end as *const i32).sub(1).read_unaligned() } as isize)
}

/// The target of the direct branch at `at`, if it has this opcode.
unsafe fn target(at: usize, opcode: u8) -> Option<usize> {
    // SAFETY: the caller passes an address in readable code.
    unsafe { ((at as *const u8).read() == opcode).then(|| relative_to(at + BRANCH_BYTES)) }
}

/// The function that a short function without branches calls last.
unsafe fn last_callee(function: usize) -> Option<usize> {
    let mut last = None;
    // SAFETY: the caller passes a function of libc, and more code follows it.
    unsafe {
        for (at, found) in instructions(function).take(32) {
            match (found.map, found.opcode) {
                (0, CALL) => last = target(at, CALL),
                (0, JUMP) => return target(at, JUMP),
                (0, RETURN) => return last,
                _ => {}
            }
        }
    }
    None
}

/// The offsets of the first two thread-local pointers that a function reads. Such a read is `mov a, [rip + slot]`, which
/// takes the offset from the global offset table, and later `mov b, fs:[a]`.
unsafe fn thread_locals(libc: &Range<usize>, function: usize) -> Option<[isize; 2]> {
    const REX_W: u8 = 8;
    let mut registers = [0isize; 16];
    let mut first = None;
    // SAFETY: the caller passes a function of libc. A slot is read only if libc's own code reads it.
    unsafe {
        for (at, found) in instructions(function).take(128) {
            if (found.map, found.opcode) != (0, LOAD) || found.rex & REX_W == 0 {
                continue;
            }
            let operands = found.modrm?;
            if found.rip_relative {
                let slot = relative_to(at + found.length);
                let destination = usize::from(operands >> 3 & 7 | (found.rex & 4) << 1);
                registers[destination] = if libc.contains(&slot) { (slot as *const isize).read_unaligned() } else { 0 };
                continue;
            }
            let offset = registers[usize::from(operands & 7 | (found.rex & 1) << 3)];
            if (at as *const u8).read() != FS_PREFIX || offset >= 0 {
                continue;
            }
            let known = *first.get_or_insert(offset);
            if known != offset {
                return Some([known, offset]);
            }
        }
    }
    None
}

/// A function, and the function with the same signature that is to run in its place.
#[derive(Clone, Copy, Debug)]
pub struct Wrapped {
    /// The function's address.
    pub function: usize,
    /// The wrapper's address.
    pub wrapper: usize,
}

/// Makes each function jump to its wrapper. Returns the addresses at which the wrappers can call the functions, or
/// `None`, with no function changed, if one cannot be patched. Of two aliases, the later one's wrapper runs.
///
/// # Safety
/// The functions must lie in one mapping that no other thread runs, and no branch may lead into their first bytes.
pub unsafe fn wrap<const COUNT: usize>(functions: &[Wrapped; COUNT]) -> Option<[usize; COUNT]> {
    const { assert!(COUNT * STUB_BYTES <= PAGE) };
    let start = functions.iter().map(|wrapped| wrapped.function).min()?;
    let end = functions.iter().map(|wrapped| wrapped.function).max()? + ENDBR64.len() + BRANCH_BYTES;
    let stubs = map_near(start, end, PAGE)?;
    let mut originals = [0; COUNT];
    let mut jumps = [const { None }; COUNT];
    // SAFETY: guaranteed by the caller. The stubs were just mapped, and the code is writable while it is patched.
    unsafe {
        for (index, wrapped) in functions.iter().enumerate() {
            let (original, window, jump) = write_stub(stubs + index * STUB_BYTES, *wrapped)?;
            originals[index] = original;
            jumps[index] = Some((window, jump));
        }
        if protect(stubs, stubs + PAGE, false) != 0 || protect(start, end, true) != 0 {
            return None;
        }
        // An alias must still see the original instructions.
        for (window, _) in jumps.iter().flatten() {
            taken::take_relocated(window.start, core::slice::from_raw_parts(window.start as *const u8, window.len()));
        }
        for (_, jump) in jumps.iter().flatten() {
            jump.write();
        }
        protect(start, end, false);
    }
    Some(originals)
}

/// Writes a far jump to the wrapper, and after it the function's first instructions. Returns their new address,
/// their present addresses, and the jump that is to replace them.
unsafe fn write_stub(address: usize, Wrapped { function, wrapper }: Wrapped) -> Option<(usize, Range<usize>, Code)> {
    /// `jmp [rip + 0]`
    const FAR_JUMP: [u8; 6] = [0xFF, 0x25, 0, 0, 0, 0];
    // SAFETY: the caller passes a readable function and a writable stub.
    unsafe {
        let is_marked = (function as *const [u8; 4]).read() == ENDBR64;
        let entry = if is_marked { function + ENDBR64.len() } else { function };
        let mut ends = instructions(entry).map(|(at, found)| at + found.length);
        let rest = ends.find(|&end| end >= entry + BRANCH_BYTES)?;
        if !taken::is_free(&(entry..rest)) {
            return None;
        }
        let mut stub = Code::at(address, STUB_BYTES);
        stub.put(&FAR_JUMP)?;
        stub.put(&wrapper.to_le_bytes())?;
        let original = stub.address();
        stub.relocate(core::slice::from_raw_parts(entry as *const u8, rest - entry), entry)?;
        stub.jump(rest)?;
        stub.write();
        let mut jump = Code::at(entry, BRANCH_BYTES);
        jump.jump(if reaches(entry, wrapper) { wrapper } else { address })?;
        Some((original, entry..rest, jump))
    }
}
