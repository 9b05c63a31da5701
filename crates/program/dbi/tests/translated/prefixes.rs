//! Tests the instructions that the translator rewrites, with every short sequence of prefixes. Native execution is the
//! oracle.
//!
//! No assembler emits these sequences. REX takes effect only directly before the opcode. Anywhere else it is ignored,
//! and must not be mistaken for the opcode.

use crate::process::{Code, Distance, attach, call, engine, run, words};
use crate::tools::Greedy;

/// An ignored segment prefix, and REX with no bits, with B, and with W, R and X.
const PREFIXES: [u8; 4] = [0x3E, 0x40, 0x41, 0x4E];

/// All sequences of up to three prefixes.
fn rows() -> Vec<Vec<u8>> {
    let row = |length: u32, number: usize| (0..length).map(|at| PREFIXES[number >> (2 * at) & 3]).collect();
    (0..=3).flat_map(|length| (0..1 << (2 * length)).map(move |number| row(length, number))).collect()
}

/// Runs a function that, for each prefix sequence, clears rax and executes `before`, the prefixed `instruction` and
/// `after`. Returns a hash of the resulting values of rax.
fn check(before: &[u8], instruction: &[u8], after: &[u8], arguments: [u64; 6]) -> u64 {
    // push rbx; xor ebx, ebx
    let mut bytes = vec![0x53, 0x31, 0xDB];
    for row in rows() {
        // xor eax, eax … imul rbx, rbx, 31; add rbx, rax
        let (clear, fold) = ([0x31, 0xC0], [0x48, 0x6B, 0xDB, 31, 0x48, 0x01, 0xC3]);
        bytes.extend([&clear, before, &row, instruction, after, &fold].concat());
    }
    // mov rax, rbx; pop rbx; ret
    bytes.extend([0x48, 0x89, 0xD8, 0x5B, 0xC3]);
    run(Code::of_bytes(&bytes), arguments)
}

#[test]
fn a_prefixed_branch_keeps_its_condition() {
    // cmp rdi, rsi; jne over `mov al, 1`
    for branch in [&[0x75, 2][..], &[0x0F, 0x85, 2, 0, 0, 0]] {
        let [equal, other] =
            [1, 2].map(|second| check(&[0x48, 0x39, 0xF7], branch, &[0xB0, 1], [1, second, 0, 0, 0, 0]));
        assert!(equal != 0 && other == 0);
    }
}

#[test]
fn an_indirect_call_uses_the_last_rex() {
    let slots = words(2);
    for (slot, value) in slots.iter_mut().zip([1, 2]) {
        // mov al, value; ret
        *slot = Code::of_bytes(&[0xB0, value, 0xC3]).0 as u64;
    }
    let first = slots.as_ptr().addr() as u64;
    // mov rcx, rdi; mov r9, rsi; call [rcx], or [r9]
    let through =
        |second| check(&[0x48, 0x89, 0xF9, 0x49, 0x89, 0xF1], &[0xFF, 0x11], &[], [first, second, 0, 0, 0, 0]);
    assert_ne!(through(first), through(first + 8));
}

#[test]
fn a_prefixed_rip_relative_operand_keeps_its_address() {
    // xor r8d, r8d; movzx eax (or r8), byte [rip]; add rax, r8. The load reads the first byte of the `add`.
    assert_ne!(check(&[0x45, 0x31, 0xC0], &[0x0F, 0xB6, 0x05, 0, 0, 0, 0], &[0x4C, 0x01, 0xC0], [0; 6]), 0);
}

#[test]
fn a_rip_relative_jump_keeps_its_fs_prefix() {
    let base: u64;
    // SAFETY: libc stores the fs base at `fs:[0]`.
    unsafe { std::arch::asm!("mov {}, fs:[0]", out(reg) base) };
    thread_local!(static SLOT: std::cell::Cell<u64> = const { std::cell::Cell::new(0) });
    SLOT.set(Code::of_bytes(&[0xB8, 7, 0, 0, 0, 0xC3]).0 as u64);
    let offset = SLOT.with(|slot| slot.as_ptr().addr() as u64).wrapping_sub(base);
    // jmp fs:[rip + distance]
    let f = Code::of_bytes(&[0x64, 0xFF, 0x25]);
    f.put(3, &i32::try_from(offset.wrapping_sub(f.0 as u64 + 7) as i64).expect("code is low").to_le_bytes());
    assert_eq!(run(f, [0; 6]), 7);
}

#[test]
fn a_prefixed_pause_may_exchange_registers() {
    let engine = engine(Distance::Near, Greedy);
    let mut thread = attach(engine);
    // With REX.B, AMD's processors execute `xchg r8, rax`, and Intel's pause.
    for rex in [0x40, 0x41, 0x49] {
        // mov eax, 1; mov r8d, 8; pause; mov eax, r8d; ret
        let f = Code::of_bytes(&[0xB8, 1, 0, 0, 0, 0x41, 0xB8, 8, 0, 0, 0, 0xF3, rex, 0x90, 0x44, 0x89, 0xC0, 0xC3]);
        assert_eq!(call(&mut thread, f, [0; 6]), f.call([0; 6]), "REX {rex:#x}");
    }
}
