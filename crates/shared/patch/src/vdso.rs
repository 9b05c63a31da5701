//! Patches the vDSO: redirects its functions to the runtime, keeps one original callable, and hides functions from
//! symbol lookup.

use crate::analysis::decode::{self, MAX_INSTRUCTION_BYTES};
use crate::rewrite::taken;
use crate::rewrite::window::relocate::Code;
use core::ops::Range;
use relive_sys::image::exports::Exports;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::syscall::number::MPROTECT;
use relive_sys::linux::syscall::syscall6;

/// An upper bound on the vDSO's pages. None so far has had more than four.
const PAGES: usize = 16;
const PROT_READ_EXEC: usize = 5;
const PROT_ALL: usize = 7;
/// `movabs rax, target; jmp rax`
const JUMP: [u8; 12] = [0x48, 0xB8, 0, 0, 0, 0, 0, 0, 0, 0, 0xFF, 0xE0];
const ENDBR64: [u8; 4] = [0xF3, 0x0F, 0x1E, 0xFA];

/// The mapped vDSO.
#[derive(Clone, Copy, Debug)]
pub struct Vdso {
    start: usize,
    image: Exports,
}

impl Vdso {
    /// Reads the vDSO at `start`.
    ///
    /// # Safety
    /// `start` must be the value of `AT_SYSINFO_EHDR`.
    pub unsafe fn at(start: usize) -> Self {
        // SAFETY: guaranteed by the caller.
        Self { start, image: unsafe { Exports::at(start) } }
    }

    /// The address of a function.
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        self.image.find(name)
    }

    /// The address range of the vDSO's pages.
    pub fn range(&self) -> Range<usize> {
        self.start..self.end_of_file().next_multiple_of(PAGE)
    }

    /// The end of the section header table, which comes last in the file. The rest of that page is unused.
    fn end_of_file(&self) -> usize {
        const SECTION_BYTES: usize = 64;
        // SAFETY: these are `e_shoff` and `e_shnum` in the vDSO's ELF header.
        let (table, count) = unsafe { (*((self.start + 40) as *const usize), *((self.start + 60) as *const u16)) };
        self.start + table + SECTION_BYTES * usize::from(count)
    }

    /// Makes the whole vDSO writable, if the kernel allows it. Returns its length, which has to be found by trial.
    unsafe fn make_writable(&self) -> Option<usize> {
        // SAFETY: the vDSO stays executable. The kernel only changes its protection as a whole.
        (1..=PAGES).map(|pages| pages * PAGE).find(|&length| unsafe { self.protect(length, PROT_ALL) })
    }

    unsafe fn protect(&self, length: usize, protection: usize) -> bool {
        // SAFETY: the caller guarantees that these are the vDSO's pages.
        unsafe { syscall6(MPROTECT, self.start, length, protection, 0, 0, 0) == 0 }
    }

    /// Removes a function and its aliases from the symbol table, if the vDSO can be made writable.
    ///
    /// # Safety
    /// No other thread may run.
    pub unsafe fn hide(&self, name: &[u8]) {
        /// `Elf64_Sym`: name, type and section; value; size.
        type Symbol = [usize; 3];
        const SECTION_BITS: usize = 0xFFFF << 48;
        let Some(function) = self.find(name) else { return };
        let (table, count) = self.image.symbol_table();
        // SAFETY: this is the vDSO's own table, which is writable while it is changed. The vDSO is linked for
        // address 0.
        unsafe {
            let Some(length) = self.make_writable() else { return };
            for symbol in core::slice::from_raw_parts_mut(table as *mut Symbol, count) {
                if symbol[1] == function - self.start {
                    *symbol = [symbol[0] & !SECTION_BITS, 0, 0];
                }
            }
            self.protect(length, PROT_READ_EXEC);
        }
    }

    /// Overwrites the entry of the first function of each pair with a jump to the second, if the vDSO can be made
    /// writable. Returns an address at which the original function `preserved` can still be called, if that is
    /// possible.
    ///
    /// # Safety
    /// `preserved` and the first of each pair must come from [`Vdso::find`]. No thread may be running those functions.
    pub unsafe fn redirect(
        &self,
        functions: impl Iterator<Item = (usize, usize)>,
        preserved: Option<usize>,
    ) -> Option<usize> {
        // SAFETY: guaranteed by the caller; the vDSO is writable while it is patched, and executable throughout. Data
        // follows its functions, so reading past the end of one is safe.
        unsafe {
            let length = self.make_writable()?;
            let free = self.end_of_file()..self.range().end;
            let preserved = preserved.filter(|_| free.end == self.start + length);
            let entry = preserved
                .and_then(|at| relocate_entry(&*(at as *const [u8; JUMP.len() + MAX_INSTRUCTION_BYTES]), at, &free));
            if let Some((code, relocated)) = &entry {
                code.write();
                taken::take(free.start..code.address());
                taken::add_entry(relocated.end);
            }
            for (address, target) in functions {
                if !taken::is_free(&(address..address + JUMP.len())) {
                    continue;
                }
                taken::take(address..address + JUMP.len());
                let mut code = JUMP;
                code[2..10].copy_from_slice(&target.to_le_bytes());
                core::ptr::copy_nonoverlapping(code.as_ptr(), address as *mut u8, code.len());
            }
            self.protect(length, PROT_READ_EXEC);
            entry.map(|_| free.start)
        }
    }
}

/// Assembles a trampoline for the address range `free`: the instructions that [`JUMP`] overwrites in the function at
/// `from`, and a jump to the rest of it. Also returns the addresses of those instructions.
fn relocate_entry(function: &[u8], from: usize, free: &Range<usize>) -> Option<(Code, Range<usize>)> {
    let mut code = Code::at(free.start, free.len());
    let mut at = if function.starts_with(&ENDBR64) { ENDBR64.len() } else { 0 };
    while at < JUMP.len() {
        let length = decode::Instruction::at(&function[at..])?.length;
        code.relocate(&function[at..at + length], from + at)?;
        // In some kernels the function is only a jump, followed by padding.
        if matches!(function[at], 0xE9 | 0xEB) {
            return Some((code, from..from + JUMP.len()));
        }
        at += length;
    }
    code.jump(from + at)?;
    Some((code, from..from + at))
}

#[cfg(test)]
mod tests {
    use super::{Vdso, relocate_entry};
    use crate::syscalls::program_call::program_syscall;
    use relive_sys::linux::constants::AT_SYSINFO_EHDR;
    use relive_sys::linux::syscall::number::{FORK, WAIT4};

    fn image() -> Vdso {
        let bytes = std::fs::read("/proc/self/auxv").unwrap();
        let words: Vec<usize> = bytes.as_chunks::<8>().0.iter().map(|&w| usize::from_le_bytes(w)).collect();
        let entry =
            words.as_chunks::<2>().0.iter().find(|entry| entry[0] == AT_SYSINFO_EHDR).expect("the kernel maps a vDSO");
        // SAFETY: the address is the value of `AT_SYSINFO_EHDR`.
        unsafe { Vdso::at(entry[1]) }
    }

    unsafe extern "C" fn noon(_clock: usize, _into: usize) -> isize {
        12
    }

    #[test]
    fn function_entries_of_other_kernels_are_relocated() {
        let bytes = |function: &[u8], capacity: usize| {
            let function = [function, &[0xCC; 32]].concat();
            relocate_entry(&function, 0x1000, &(0x2000..0x2000 + capacity)).map(|(code, _)| code.address() - 0x2000)
        };
        assert_eq!(bytes(b"\xF3\x0F\x1E\xFA\xE9\x00\xFD\xFF\xFF", 64), Some(5), "endbr64; jmp");
        let compares = b"\x83\xFF\x0F\x77\x70\x55\xB8\x01\0\0\0\x89\xF9";
        assert_eq!(bytes(compares, 64), Some(13 + 4 + 5), "the branch becomes a long one");
        assert_eq!(bytes(compares, 16), None);
        assert_eq!(bytes(b"\x55\xE8\0\0\0\0", 64), None, "a call cannot be relocated");
    }

    #[test]
    fn a_redirected_vdso_function_reaches_its_replacement() {
        let image = image();
        let address = image.find(b"__vdso_clock_gettime").expect("every kernel has it");
        assert!(image.find(b"__vdso_clock_gettim").is_none());
        // SAFETY: fork in a test; the child runs our own code only.
        let child = unsafe { program_syscall(FORK, &[0; 6]) };
        if child == 0 {
            // SAFETY: the child has only this thread; the function has this signature.
            let answer = unsafe {
                let preserved = image.redirect([(address, noon as *const () as usize)].into_iter(), Some(address));
                let clock = |at| core::mem::transmute::<usize, unsafe extern "C" fn(usize, usize) -> isize>(at);
                let mut now = [0u64; 2];
                let still_tells =
                    preserved.is_none_or(|at| clock(at)(0, now.as_mut_ptr().expose_provenance()) == 0 && now[0] > 0);
                if still_tells { clock(address)(0, 0) } else { 0 }
            };
            relive_sys::linux::syscall::exit_group(answer as u32);
        }
        let mut status = 0i32;
        // SAFETY: wait4 writes the status.
        unsafe { program_syscall(WAIT4, &[child as usize, (&raw mut status).addr(), 0, 0, 0, 0]) };
        assert_eq!(status, 12 << 8, "the kernel lets the page be written");
    }
}
