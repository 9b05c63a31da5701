//! The notes of a core file: the structs of `<sys/procfs.h>`, the signal, the vector registers, the
//! auxiliary vector and the list of mapped files.

use super::{Identity, PAGE, vectors};
use crate::halt::Halt;
use crate::threads::{RIP, Thread};
use object::elf::{NT_AUXV, NT_FILE, NT_FPREGSET, NT_PRPSINFO, NT_PRSTATUS, NT_SIGINFO, NT_X86_XSTATE, NoteType};

fn put(bytes: &mut [u8], offset: usize, part: &[u8]) {
    bytes[offset..][..part.len()].copy_from_slice(part);
}

fn of_words(words: impl IntoIterator<Item = u64>) -> Vec<u8> {
    words.into_iter().flat_map(u64::to_le_bytes).collect()
}

/// A `struct elf_prstatus`.
fn status(thread: &Thread, id: u32, signal: u32) -> Vec<u8> {
    /// The order of `struct user_regs_struct`, by the registers' numbers in the instruction encoding.
    const GENERAL: [usize; 15] = [15, 14, 13, 12, 5, 3, 11, 10, 9, 8, 0, 1, 2, 6, 7];
    const NO_SYSCALL: u64 = u64::MAX;
    const CODE_SEGMENT: u64 = 0x33;
    const STACK_SEGMENT: u64 = 0x2b;
    let context = &thread.context;
    let others = [NO_SYSCALL, context[RIP], CODE_SEGMENT, context[RIP - 1], context[4], STACK_SEGMENT, thread.fs_base];
    let mut bytes = vec![0; 336];
    put(&mut bytes, 0, &signal.to_le_bytes());
    put(&mut bytes, 12, &signal.to_le_bytes());
    put(&mut bytes, 32, &id.to_le_bytes());
    put(&mut bytes, 112, &of_words(GENERAL.map(|number| context[number]).into_iter().chain(others)));
    put(&mut bytes, 328, &[u8::from(thread.vectors != 0)]);
    bytes
}

/// A `struct elf_prpsinfo`.
fn process(identity: &Identity) -> Vec<u8> {
    let command = identity.command.as_bytes();
    let program = identity.command.split(' ').next().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
    let mut bytes = vec![0; 136];
    put(&mut bytes, 24, &identity.pid.to_le_bytes());
    put(&mut bytes, 40, &program.as_bytes()[..program.len().min(15)]);
    put(&mut bytes, 56, &command[..command.len().min(79)]);
    bytes
}

fn files(halt: &Halt) -> Vec<u8> {
    let mappings: Vec<_> = halt.mappings.iter().filter(|mapping| mapping.is_file() && mapping.path.is_file()).collect();
    let ranges = mappings.iter().flat_map(|it| [it.range.start, it.range.end, it.offset / PAGE]);
    let mut bytes = of_words([mappings.len() as u64, PAGE].into_iter().chain(ranges));
    for mapping in mappings {
        bytes.extend(mapping.path.as_os_str().as_encoded_bytes());
        bytes.push(0);
    }
    bytes
}

/// The `siginfo_t` of the signal that ends the process.
fn signal(halt: &Halt) -> Option<Vec<u8>> {
    if halt.signal == 0 {
        return None;
    }
    halt.memory.words::<16>(halt.siginfo).map(of_words)
}

pub(super) fn of(halt: &Halt, identity: &Identity) -> Vec<u8> {
    let mut all = Vec::new();
    let mut add = |kind: NoteType, contents: Vec<u8>| {
        let (name, length) = if kind == NT_X86_XSTATE { (b"LINUX\0\0\0", 6) } else { (b"CORE\0\0\0\0", 5) };
        all.extend([length, contents.len() as u32, kind.0].into_iter().flat_map(u32::to_le_bytes));
        all.extend(name.iter().chain(&contents));
        all.resize(all.len().next_multiple_of(4), 0);
    };
    add(NT_PRPSINFO, process(identity));
    add(NT_AUXV, of_words(halt.auxv.iter().flatten().copied()));
    add(NT_FILE, files(halt));
    // A note belongs to the thread before it, and the first thread has the signal.
    let mut signal = signal(halt);
    for (thread, &id) in halt.threads.iter().zip(&identity.thread_ids) {
        add(NT_PRSTATUS, status(thread, id, halt.signal));
        if let Some(info) = signal.take() {
            add(NT_SIGINFO, info);
        }
        if let Some(image) = vectors::image(&halt.memory, thread.vectors) {
            add(NT_FPREGSET, image[..vectors::LEGACY_BYTES].to_vec());
            add(NT_X86_XSTATE, image);
        }
    }
    all
}
