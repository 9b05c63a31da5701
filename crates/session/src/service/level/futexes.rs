//! Finds out quickly whether a program or library makes its own `futex` calls.
//!
//! A process waits for the answer, so this searches for byte patterns and does not disassemble, as `relive doctor` does.

use super::Reason;
use memchr::memmem;
use object::read::ReadCache;
use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSection, ObjectSymbol};
use std::fs::File;
use std::path::Path;

/// `mov edi, 202`, which passes the number of `futex` to libc's `syscall`.
const AS_ARGUMENT: [u8; 5] = [0xBF, 0xCA, 0, 0, 0];
/// `mov eax, 202`, which a `syscall` instruction follows.
const AS_NUMBER: [u8; 5] = [0xB8, 0xCA, 0, 0, 0];
const SYSCALL: [u8; 2] = [0x0F, 0x05];
/// How many bytes may lie between that `mov` and its `syscall`.
const DISTANCE_MAX: usize = 48;

/// Why the ELF file at `path` needs the serial level, if it does.
pub(super) fn of(path: &Path) -> Option<Reason> {
    let file = ReadCache::new(File::open(path).ok()?);
    let elf = ElfFile64::<LittleEndian, _>::parse(&file).ok()?;
    let section = |name| elf.section_by_name(name).and_then(|section| section.data().ok()).unwrap_or_default();
    if memmem::find(section(".comment"), b"rustc version").is_some() {
        return Some(Reason::Rust);
    }
    let imports_syscall =
        || elf.dynamic_symbols().any(|symbol| symbol.is_undefined() && symbol.name() == Ok("syscall"));
    has_futex_call(section(".text"), imports_syscall).then_some(Reason::Futexes)
}

fn has_futex_call(code: &[u8], imports_syscall: impl FnOnce() -> bool) -> bool {
    let is_followed = |at: usize| memmem::find(&code[at..code.len().min(at + DISTANCE_MAX)], &SYSCALL).is_some();
    memmem::find_iter(code, &AS_NUMBER).any(is_followed)
        || memmem::find(code, &AS_ARGUMENT).is_some() && imports_syscall()
}

#[cfg(test)]
mod tests {
    use super::{AS_ARGUMENT, AS_NUMBER, SYSCALL, has_futex_call};

    #[test]
    fn the_number_202_counts_only_where_it_can_reach_the_kernel() {
        assert!(has_futex_call(&[&AS_NUMBER[..], &[0x90; 9], &SYSCALL].concat(), || false));
        assert!(!has_futex_call(&[&AS_NUMBER[..], &[0x90; 99], &SYSCALL].concat(), || true));
        assert!(has_futex_call(&AS_ARGUMENT, || true));
        assert!(!has_futex_call(&AS_ARGUMENT, || false));
    }
}
