//! Tests that registers stay spilled across blocks. The `random` module checks that programs still behave the same.

use crate::process::{Code, Distance, attach, call, engine, returns};
use iced_x86::code_asm::*;
use relive_dbi::{Condition, Inserter, Site, Tool, tool_word};

/// Number of runs of a short program after which its exits, and the exits of their variants, have their own variants.
pub(crate) const WARM: usize = 40;

/// A tool that leaves a marker in a register before each `nop`, and counts in slot 0 how often the previous marker was
/// gone.
struct Marks;

impl Tool for Marks {
    fn instrument(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        if site.instruction().mnemonic() != iced_x86::Mnemonic::Nop {
            return;
        }
        let register = insert.scratch().expect("one register");
        insert.clobber_flags();
        let code = insert.code();
        code.compare(register, tool_word(1));
        let marked = code.jump_if(Condition::Equal);
        code.add_to(tool_word(0), 1);
        code.bind(marked);
        code.constant(register, 0x0123_4567_89AB_CDEF);
        code.store(tool_word(1), register);
    }
}

/// Adds the odd numbers up to its first argument to its second one, in a loop of three blocks.
fn odd_sum() -> Code {
    Code::new(|a, _| {
        let [mut round, mut odd, mut next] = [(); 3].map(|()| a.create_label());
        a.set_label(&mut round).unwrap();
        a.nop().unwrap();
        a.test(edi, 1).unwrap();
        a.jnz(odd).unwrap();
        a.set_label(&mut next).unwrap();
        a.dec(rdi).unwrap();
        a.jnz(round).unwrap();
        a.mov(rax, rsi).unwrap();
        a.ret().unwrap();
        a.set_label(&mut odd).unwrap();
        a.add(rsi, rdi).unwrap();
        a.jmp(next).unwrap();
    })
}

#[test]
fn a_hot_loop_of_several_blocks_spills_its_register_once() {
    let (f, engine) = (odd_sum(), engine(Distance::Near, Marks));
    let mut thread = attach(engine);
    for _ in 0..WARM {
        assert_eq!(call(&mut thread, f, [1000, 0, 0, 0, 0, 0]), 500 * 500);
    }
    let before = thread.tool_words()[0];
    assert_eq!(call(&mut thread, f, [10_000, 0, 0, 0, 0, 0]), 5000 * 5000);
    assert_eq!(thread.tool_words()[0] - before, 1);
}

#[test]
fn cold_code_is_translated_once() {
    let (f, engine) = (odd_sum(), engine(Distance::Near, Marks));
    let mut thread = attach(engine);
    for (rounds, blocks) in [(8, 3), (1000, 4)] {
        assert_eq!(call(&mut thread, f, [rounds, 0, 0, 0, 0, 0]), rounds * rounds / 4);
        assert_eq!(engine.flush(&f.range()), blocks, "{rounds} rounds");
    }
}

#[test]
fn a_flush_removes_and_unlinks_all_variants() {
    let callee = Code::of_bytes(&[0xC3]);
    let caller = Code::new(|a, _| a.nop().and_then(|()| a.jmp(callee.0 as u64)).unwrap());
    let engine = engine(Distance::Near, Marks);
    let mut thread = attach(engine);
    for value in [7, 1000, 3] {
        returns(callee, 0, value);
        for f in [[callee, caller]; WARM].concat() {
            assert_eq!(call(&mut thread, f, [0; 6]), u64::from(value));
        }
        assert_eq!(engine.flush(&callee.range()), 2);
    }
}
