//! Tests of accesses at constant addresses, whose shadow bytes are computed at translation time.

use crate::observe::{Bytes, Observed, engines};
use crate::process::{Code, words};
use iced_x86::code_asm::*;

fn access(a: &mut CodeAssembler, at: u64, bytes: u64, writes: bool) {
    let written = match (bytes, writes) {
        (8, false) => a.mov(rax, qword_ptr(at)),
        (8, true) => a.mov(qword_ptr(at), rax),
        (_, false) => a.movups(xmm0, xmmword_ptr(at)),
        (_, true) => a.movups(xmmword_ptr(at), xmm0),
    };
    written.unwrap();
}

#[test]
fn what_was_touched_before_hides_nothing() {
    let start = words(32).as_ptr() as u64;
    let shapes = [(48, 8), (48, 16), (52, 8), (56, 8), (56, 16), (64, 8)];
    let all = [false, true].map(|writes| shapes.map(|(offset, bytes)| (start + offset, bytes, writes))).concat();
    let engines = engines();
    for pair in all.iter().flat_map(|&first| all.iter().map(move |&second| [first, second])) {
        let code = Code::new(|a, _| {
            for (at, bytes, writes) in pair {
                access(a, at, bytes, writes);
                // End the block, or the two accesses would share one check.
                let mut next = a.create_label();
                a.jmp(next).and_then(|()| a.set_label(&mut next)).unwrap();
            }
            a.ret().unwrap();
        });
        let of = |writes| pair.iter().filter(move |one| one.2 == writes).flat_map(|one| one.0..one.0 + one.1);
        let read = of(false).filter(|&byte| of(true).all(|written| written != byte)).collect();
        let expected = Bytes { read, written: of(true).collect(), ..Bytes::default() };
        for engine in &engines {
            let found = Observed::new(engine).touched(code, [0; 6], &(start..start + 256));
            assert_eq!(found.difference(&expected), "", "{pair:x?}");
        }
    }
}
