//! Finds out quickly whether a program or library synchronises in a way that the sync level does not order.
//!
//! A process waits for the answer, so this searches for byte patterns, and decodes only the functions that have one.

use super::Reason;
use memchr::{memchr3_iter, memmem};
use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSection, ObjectSymbol};
use relive_patch::analysis::decode::Instruction;
use relive_patch::analysis::functions::{self, CodeAnalysis, Found};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;

/// `mov edi, 202`, which passes the number of `futex` to libc's `syscall`.
const AS_ARGUMENT: [u8; 5] = [0xBF, 0xCA, 0, 0, 0];
/// `mov eax, 202`, which a `syscall` instruction follows.
const AS_NUMBER: [u8; 5] = [0xB8, 0xCA, 0, 0, 0];
const SYSCALL: [u8; 2] = [0x0F, 0x05];
/// How many bytes may lie between that `mov` and its `syscall`.
const DISTANCE_MAX: usize = 48;

/// Parts of the names of imported functions that show a reason. The C++ libraries have the atomics behind these.
const IMPORTS: &[(&str, Reason)] = &[
    ("__atomic_futex_unsigned_base", Reason::Futures),
    ("__wait_impl", Reason::Futures),
    ("__libcpp_atomic_wait", Reason::Futures),
    ("__assoc_sub_state", Reason::Futures),
    ("__shared_weak_count", Reason::Futures),
    ("_Sp_locker", Reason::Futures),
    ("shm_open", Reason::SharedMemory),
    ("shmat", Reason::SharedMemory),
];

/// Why the ELF file at `path` needs the serial level, if it does.
pub(super) fn reason_in(path: &Path) -> Option<Reason> {
    let opened = File::open(path).ok()?;
    let file = functions::File::open(opened.as_raw_fd() as u32);
    let elf = ElfFile64::<LittleEndian>::parse(file.bytes()).ok()?;
    let comment = elf.section_by_name(".comment").and_then(|section| section.data().ok()).unwrap_or_default();
    if memmem::find(comment, b"rustc version").is_some() {
        return Some(Reason::Rust);
    }
    let imports = || elf.dynamic_symbols().filter(ObjectSymbol::is_undefined).filter_map(|symbol| symbol.name().ok());
    let text = elf.section_by_name(".text")?;
    let code = text.data().ok()?;
    if has_futex_call(code, || imports().any(|name| name == "syscall")) {
        return Some(Reason::Futexes);
    }
    if let Some((_, reason)) = imports().find_map(|name| IMPORTS.iter().find(|(part, _)| name.contains(part))) {
        return Some(reason.clone());
    }
    has_atomics(&file, code, text.file_range()?.0 as usize).then_some(Reason::Atomics)
}

/// Whether the ELF file at `path` has debug information, which alone shows its `volatile` variables.
pub(super) fn has_debug_information(path: &Path) -> bool {
    let Ok(opened) = File::open(path) else { return false };
    let file = functions::File::open(opened.as_raw_fd() as u32);
    ElfFile64::<LittleEndian>::parse(file.bytes()).is_ok_and(|elf| elf.section_by_name(".debug_info").is_some())
}

/// Whether `code`, which lies at `offset` in `file`, has an instruction with a `lock` prefix, or an `xchg` with memory.
fn has_atomics(file: &functions::File, code: &[u8], offset: usize) -> bool {
    const LOCK: u8 = 0xF0;
    const EXCHANGES: [u8; 2] = [0x86, 0x87];
    const REGISTER_OPERANDS: u8 = 0xC0;
    let mut analysis = CodeAnalysis::of(file);
    memchr3_iter(LOCK, EXCHANGES[0], EXCHANGES[1], code).any(|at| {
        let Some(found) = Instruction::at(&code[at..]) else { return false };
        let touches_memory = found.modrm.is_some_and(|operands| operands < REGISTER_OPERANDS);
        // The byte may as well be the end of the instruction before.
        touches_memory
            && matches!(analysis.with_opcode(offset + at + found.opcode_at), Found::At(start) if start <= offset + at)
    })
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
