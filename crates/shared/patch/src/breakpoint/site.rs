//! Breakpoints in code that other threads may be running at the same time.
//!
//! The jump overwrites several instructions, and another thread may be about to run the second. So its target is chosen
//! such that the displacement has an `int3` byte wherever an instruction began. The trap's handler sends a thread that
//! arrives there to the copy of that instruction, so no thread ever runs half a jump.
//!
//! ```text
//! native:  E9 d0 CC d2 d3        base:  entry of instruction 0: is it this thread? → its comparison
//!               ^ instruction 1          copy of instruction 0
//!                                        entry of instruction 1 …
//!                                        jmp past the last instruction
//! ```
//!
//! A site's code is written once, for the threads that have a breakpoint there at the time, and tests for each of them
//! with a dozen instructions. When that set changes, new code replaces it.

use super::{ENTRY, FRAME_BYTES, JUMP_BYTES, TRAP, Writer, write_code};
use core::ops::Range;
use relive_sys::image::address_map::{PROGRAM, STUB_AREA};
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::constants::neg_errno::EEXIST;
use relive_sys::linux::syscall::number::{MEMBARRIER, MMAP};
use relive_sys::linux::syscall::syscall6;

/// The maximum number of instructions in a site.
pub const INSTRUCTIONS: usize = 12;
/// The maximum length of a site's original code.
pub const BYTES: usize = 64;
/// The maximum length of one relocated instruction and the jump after it.
pub const COPY_BYTES: usize = 40;
/// Length of the code of one [`ThreadTest`].
pub const THREAD_TEST_BYTES: usize = 68;
/// The maximum length of a site's generated code.
pub const SITE_BYTES: usize = 2048;
/// The maximum number of thread tests in a site.
pub const MAX_THREAD_TESTS: usize = 20;
const _: () = assert!((INSTRUCTIONS + 1) * COPY_BYTES + MAX_THREAD_TESTS * THREAD_TEST_BYTES <= SITE_BYTES);
/// Offset of the first check in a stub without leading code. A thread test has already saved rcx and rdx.
const COMPARE: usize = ENTRY + 17;
/// The reserved areas for generated code: near a non-PIE program, near a PIE program, and near the libraries.
const CODE_AREAS: [Range<usize>; 3] = [
    0x3000_0000..0x3FF0_0000,
    PROGRAM - 0x6000_0000..PROGRAM - 0x20_0000,
    STUB_AREA.end + 0x10_0000..STUB_AREA.end + 0x1000_0000,
];

/// The offset of each instruction of a site, followed by their total length.
pub type Starts = [u8; INSTRUCTIONS + 1];

/// Whether `pc` is in the generated code of a site.
pub fn is_site(pc: usize) -> bool {
    CODE_AREAS.iter().any(|area| area.contains(&pc))
}

/// Whether a jump near `pc` can have `int3` as its last byte. Such a jump leads 832 MiB down.
pub fn reaches_all(pc: usize) -> bool {
    CODE_AREAS[1].contains(&pc.wrapping_sub(0x3400_0000))
}

/// Whether `used` reports the memory for a site's code at `base` as free.
fn is_free(base: usize, used: &mut dyn FnMut(Range<usize>) -> bool) -> bool {
    !used(base..base + SITE_BYTES)
}

/// Finds and maps memory for a site's code, such that the jump from `entry` has `int3` at each offset in `starts`.
/// Skips ranges for which `used` returns true.
pub fn find_base(entry: usize, starts: &[u8], used: &mut dyn FnMut(Range<usize>) -> bool) -> Option<usize> {
    const ATTEMPTS: usize = 1 << 14;
    let jump_end = entry + JUMP_BYTES;
    let fixed = |byte: usize| starts.contains(&(byte as u8 + 1));
    let mask = (0..4).filter(|&byte| fixed(byte)).fold(0usize, |mask, byte| mask | 0xFF << (8 * byte));
    let traps = (0xCCCC_CCCC & mask) as u32;
    let near =
        |area: &&Range<usize>| area.start.abs_diff(jump_end) < 0x7F00_0000 && area.end.abs_diff(jump_end) < 0x7F00_0000;
    let area = CODE_AREAS.iter().find(near)?;
    // Try the fitting displacements in ascending order, counting in the bits that are not fixed.
    let mut at = area.start;
    for _ in 0..ATTEMPTS {
        let distance = at.wrapping_sub(jump_end) as i64 as u32;
        let fitting = next_fitting(distance, mask as u32, traps)?;
        let base = jump_end.wrapping_add_signed(fitting as i32 as isize);
        if base < at || base + SITE_BYTES > area.end {
            return None;
        }
        if is_free(base, used) && map(base) {
            return Some(base);
        }
        at = base + SITE_BYTES;
    }
    None
}

/// The smallest number from `from` on that has `bits` where `mask` has ones.
fn next_fitting(from: u32, mask: u32, bits: u32) -> Option<u32> {
    let fitting = from & !mask | bits;
    let differing = (from ^ fitting) & mask;
    if differing == 0 {
        return Some(from);
    }
    let highest = 1u32 << differing.ilog2();
    let below = highest | (highest - 1);
    if bits & highest != 0 {
        // The fixed bits already make it larger, so the free bits below become zero.
        return Some(from & !below & !mask | bits);
    }
    // Some free bit above must become one.
    let free = !mask & !below & !from;
    let carry = free.isolate_lowest_one();
    if carry == 0 {
        return None;
    }
    Some((from & !(carry | (carry - 1)) | carry) & !mask | bits)
}

/// Maps the pages for a site's code at `base`. Returns whether they are all there.
fn map(base: usize) -> bool {
    const ALL: usize = 7;
    const FLAGS: usize = 2 | 0x20 | 0x10_0000;
    (base & !(PAGE - 1)..base + SITE_BYTES).step_by(PAGE).all(|page| {
        // Writable and executable, like stubs. A page that exists already belongs to another site, because the area is
        // reserved.
        // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
        let found = unsafe { syscall6(MMAP, page, PAGE, ALL, FLAGS, usize::MAX, 0) };
        found == page as isize || found == EEXIST
    })
}

/// One test in a site: it sends a given thread, at a given instruction, to its breakpoint stub.
#[derive(Clone, Copy, Debug)]
pub struct ThreadTest {
    /// The index of the instruction in the site.
    pub instruction: usize,
    /// The thread pointer of the thread.
    pub thread: usize,
    /// The stub, from [`super::stub_near`].
    pub stub: usize,
}

/// The entry address for each instruction, followed by the address of the final jump back.
pub fn entries(base: usize, count: usize, tests: &[ThreadTest]) -> [usize; INSTRUCTIONS + 1] {
    let mut entries = [0; INSTRUCTIONS + 1];
    let mut at = base;
    for (index, entry) in entries.iter_mut().enumerate().take(count + 1) {
        *entry = at;
        at += COPY_BYTES + THREAD_TEST_BYTES * tests_at(tests, index);
    }
    entries
}

fn tests_at(tests: &[ThreadTest], instruction: usize) -> usize {
    tests.iter().filter(|test| test.instruction == instruction).count()
}

/// The address of an instruction's copy, given the address of its entry.
pub fn copy_of(entry: usize, tests: &[ThreadTest], instruction: usize) -> usize {
    entry + THREAD_TEST_BYTES * tests_at(tests, instruction)
}

/// Where a thread resumes when its breakpoint's condition fails: after its thread test, number `index`.
pub fn after_test(entries: &[usize], tests: &[ThreadTest], index: usize) -> usize {
    let instruction = tests[index].instruction;
    entries[instruction] + THREAD_TEST_BYTES * (1 + tests_at(&tests[..index], instruction))
}

/// Writes a site's code. `copies` are its instructions, relocated for the addresses from [`copy_of`]. `back` is the
/// address after the last original instruction.
///
/// # Safety
/// `base` must come from [`find_base`], no thread may be in that memory, and the stubs must be written.
pub unsafe fn write_site(base: usize, copies: &[&[u8]], tests: &[ThreadTest], back: usize) {
    let entries = entries(base, copies.len(), tests);
    for (index, copy) in copies.iter().enumerate() {
        let mut writer = Writer(entries[index]);
        for test in tests.iter().filter(|test| test.instruction == index) {
            // SAFETY: the caller guarantees that this is the site's memory.
            unsafe { writer.thread_test(test) };
        }
        // SAFETY: as above.
        unsafe {
            writer.put(copy);
            writer.jump(entries[index + 1]);
        }
    }
    // SAFETY: as above.
    unsafe { Writer(entries[copies.len()]).jump(back) };
}

impl Writer {
    /// Emits a thread test. Other threads fall through it with all registers and flags unchanged.
    unsafe fn thread_test(&mut self, test: &ThreadTest) {
        let start = self.0;
        // SAFETY: the caller guarantees that there is space.
        unsafe {
            self.put(&[0x48, 0x8D, 0xA4, 0x24]);
            self.put(&(-FRAME_BYTES).to_le_bytes());
            self.put(&[0x48, 0x89, 0x0C, 0x24, 0x48, 0x89, 0x54, 0x24, 0x08]);
            // rcx = fs:[0] - thread
            self.put(&[0x64, 0x48, 0x8B, 0x0C, 0x25, 0, 0, 0, 0, 0x48, 0xBA]);
            self.put(&test.thread.wrapping_neg().to_le_bytes());
            self.put(&[0x48, 0x8D, 0x0C, 0x11]);
            // `jrcxz` over the code that restores the registers, and over the jump after it.
            self.put(&[0xE3, 17 + 2]);
            self.put(&[0x48, 0x8B, 0x0C, 0x24, 0x48, 0x8B, 0x54, 0x24, 0x08, 0x48, 0x8D, 0xA4, 0x24]);
            self.put(&FRAME_BYTES.to_le_bytes());
            self.put(&[0xEB, JUMP_BYTES as u8]);
            self.jump(test.stub + COMPARE);
            while self.0 < start + THREAD_TEST_BYTES {
                self.put(&[0x90]);
            }
        }
    }
}

/// Redirects the exit of `stub` to `to`. Uses one aligned store, because the stub's thread may be running it.
///
/// # Safety
/// `stub` must come from [`super::stub_near`], and must have no relocated code before the comparison.
pub unsafe fn set_stub_exit(stub: usize, to: usize) {
    let distance = (to as isize - (stub + JUMP_BYTES) as isize) as i32;
    let mut word = [0xE9, 0, 0, 0, 0, 0x0F, 0x0B, 0x90];
    word[1..JUMP_BYTES].copy_from_slice(&distance.to_le_bytes());
    // SAFETY: this is the start of a stub, which is page-aligned.
    unsafe { (stub as *mut u64).write_volatile(u64::from_le_bytes(word)) };
}

/// The patched bytes of a site: `before`, with `int3` at the offsets in `trapped`, and a jump to `base` if there is
/// one.
pub fn patched_bytes(entry: usize, base: Option<usize>, trapped: &[u8], before: &[u8]) -> [u8; BYTES] {
    let mut patched_bytes = [0; BYTES];
    patched_bytes[..before.len()].copy_from_slice(before);
    for &at in trapped {
        patched_bytes[usize::from(at)] = TRAP;
    }
    if let Some(base) = base {
        let distance = (base as isize - (entry + JUMP_BYTES) as isize) as i32;
        patched_bytes[0] = 0xE9;
        patched_bytes[1..JUMP_BYTES].copy_from_slice(&distance.to_le_bytes());
    }
    patched_bytes
}

/// Makes every core see the modified code.
fn synchronize() {
    const SYNC_CORE: usize = 1 << 5;
    const REGISTER_SYNC_CORE: usize = 1 << 6;
    let barrier = |command| {
        // SAFETY: no pointers.
        unsafe { syscall6(MEMBARRIER, command, 0, 0, 0, 0, 0) == 0 }
    };
    // If the kernel lacks this, rely on the write having gone through the kernel, and on processors detecting modified
    // code.
    let _ = barrier(SYNC_CORE) || barrier(REGISTER_SYNC_CORE) && barrier(SYNC_CORE);
}

/// Changes a site's code from `from` to `to`, byte by byte, while other threads run it. Each instruction that changes
/// starts with `int3` meanwhile. `starts` holds the instructions' offsets and their end. Returns whether all writes
/// succeeded.
///
/// # Safety
/// From now on the `SIGTRAP` handler must send a thread that traps at one of `starts` to where it belongs once the
/// change is done. No thread may begin executing at any other offset, before or afterwards.
pub unsafe fn patch_live(entry: usize, starts: &[u8], from: &[u8], to: &[u8]) -> bool {
    let differs = |at: usize| from[at] != to[at];
    let is_start = |at: usize| starts.iter().any(|&start| usize::from(start) == at);
    let pairs = || starts.windows(2).map(|pair| usize::from(pair[0])..usize::from(pair[1]));
    let changed = || pairs().filter(|bytes| bytes.clone().any(differs));
    let trapped = changed().all(|bytes| from[bytes.start] == TRAP || write_code(entry + bytes.start, &[TRAP]));
    synchronize();
    let inner = |at: &usize| differs(*at) && !is_start(*at);
    let written = trapped && (0..to.len()).filter(inner).all(|at| write_code(entry + at, &to[at..=at]));
    synchronize();
    let last = |bytes: Range<usize>| to[bytes.start] == TRAP || write_code(entry + bytes.start, &[to[bytes.start]]);
    written && changed().all(last)
}

#[cfg(test)]
mod tests {
    use super::next_fitting;

    #[test]
    fn the_next_distance_with_traps_in_it() {
        assert_eq!(next_fitting(0x1234_5678, 0, 0), Some(0x1234_5678));
        assert_eq!(next_fitting(0x1234_5678, 0xFF00, 0xCC00), Some(0x1234_CC00));
        assert_eq!(next_fitting(0x1234_CC78, 0xFF00, 0xCC00), Some(0x1234_CC78));
        assert_eq!(next_fitting(0x1234_D078, 0xFF00, 0xCC00), Some(0x1235_CC00));
        assert_eq!(next_fitting(0x12FF_FFFF, 0xFF, 0xCC), Some(0x1300_00CC));
        assert_eq!(next_fitting(0x12FF_FFFF, 0xFF_00FF, 0xCC_00CC), Some(0x13CC_00CC));
        assert_eq!(next_fitting(0xCD00_0000, 0xFF00_0000, 0xCC00_0000), None);
        assert_eq!(next_fitting(0xFFFF_FFFF, 0xFF, 0xCC), None);
    }

    #[test]
    fn it_is_the_smallest() {
        for mask in [0u32, 0xF, 0xF0, 0xF0F, 0xFFF] {
            let bits = 0xCCC & mask;
            for from in 0..0x1000u32 {
                let naive = (from..0x2000).find(|n| n & mask == bits);
                assert_eq!(next_fitting(from, mask, bits), naive, "{from:x} {mask:x}");
            }
        }
    }
}
