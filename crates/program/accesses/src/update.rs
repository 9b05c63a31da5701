//! Recognises a plain read-modify-write: one unlocked instruction such as `add [x], 1`, or a load whose value flows into
//! a store without any branch in between.

use iced_x86::{Decoder, DecoderOptions, FlowControl, InstructionInfoFactory, OpAccess, OpKind};
use relive_dbi::{Gpr, GprSet};

/// The most bytes of code between the load and the store of one update.
pub const UPDATE_BYTES_MAX: u64 = 48;

/// True if the instruction at the start of `code` both reads and writes its memory operand.
pub fn modifies_memory(code: &[u8]) -> bool {
    let instruction = Decoder::new(64, code, DecoderOptions::NONE).decode();
    let mut factory = InstructionInfoFactory::new();
    factory.info(&instruction).used_memory().iter().any(|memory| memory.access() == OpAccess::ReadWrite)
}

/// True if `code` begins with a load whose value decides what the instruction at the offset `store` stores.
pub fn load_feeds_store(code: &[u8], store: usize) -> bool {
    let mut decoder = Decoder::new(64, code, DecoderOptions::NONE);
    let mut factory = InstructionInfoFactory::new();
    let mut derived = GprSet::NONE;
    while decoder.position() < store {
        let is_load = decoder.position() == 0;
        let instruction = decoder.decode();
        if instruction.flow_control() != FlowControl::Next {
            return false;
        }
        let used = factory.info(&instruction).used_registers();
        let registers = || used.iter().filter_map(|used| Some((Gpr::containing(used.register())?, used.access())));
        let is_derived =
            is_load || registers().any(|(register, how)| how != OpAccess::Write && derived.contains(register));
        for (register, _) in registers().filter(|&(_, how)| matches!(how, OpAccess::Write | OpAccess::ReadWrite)) {
            derived = if is_derived { derived.with(register) } else { derived.without(register) };
        }
    }
    let is_aligned = decoder.position() == store;
    let instruction = decoder.decode();
    let source = (instruction.op1_kind() == OpKind::Register).then(|| Gpr::containing(instruction.op1_register()));
    is_aligned && source.flatten().is_some_and(|register| derived.contains(register))
}

#[cfg(test)]
mod tests {
    use super::{load_feeds_store, modifies_memory};

    const LOAD: &[u8] = &[0x8B, 0x07]; // mov eax, [rdi]
    const STORE: &[u8] = &[0x89, 0x17]; // mov [rdi], edx
    const NEXT: &[u8] = &[0x8D, 0x50, 0x01]; // lea edx, [rax + 1]

    fn feeds(between: &[&[u8]]) -> bool {
        let before = [LOAD, &between.concat()].concat();
        load_feeds_store(&[&before, STORE].concat(), before.len())
    }

    #[test]
    fn only_a_value_that_flows_without_a_branch_is_an_update() {
        assert!(feeds(&[NEXT]));
        assert!(feeds(&[NEXT, &[0x48, 0x8B, 0x45, 0xF8]]), "rax is reloaded afterwards");
        assert!(!feeds(&[]), "edx holds something else");
        assert!(!feeds(&[NEXT, &[0x31, 0xD2]]), "xor edx, edx");
        assert!(!feeds(&[NEXT, &[0x74, 0x00]]), "je");
        assert!(modifies_memory(&[0xFF, 0x07]), "inc dword ptr [rdi]");
        assert!(!modifies_memory(STORE) && !modifies_memory(LOAD));
    }
}
