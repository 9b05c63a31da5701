//! Writes the control flow of a random function. Every loop is bounded and no call is recursive, so a program ends.
//!
//! Most constructs change no flag and at most one random register, so that everything else is live across them.

use crate::catalogue::{Form, decode};
use crate::operands::{Aimed, RCX, RSP, number};
use crate::program::Function;
use crate::sandbox::suspend_offset;
use crate::writer::{EXCHANGE, LOAD, STORE, Writer};
use iced_x86::Code;

const JUMP: u8 = 0xE9;
const CALL: u8 = 0xE8;
const RETURN: u8 = 0xC3;
/// A function calls no other one once it may execute this many pieces.
const COST_MAX: u64 = 160;
/// The distance of a forward indirect jump, which is more than its preparation takes.
const HOP_BYTES: u64 = 96;

impl Writer<'_> {
    /// Writes `count` random pieces, with constructs nested at most `depth` deep.
    pub(crate) fn pieces(&mut self, count: u64, depth: u32) {
        for _ in 0..count {
            self.cost += self.rounds;
            match self.random.below(32) {
                0..=2 if depth > 0 => self.skip(depth - 1),
                3 | 4 if depth > 0 => self.repeat(depth - 1),
                5..=9 if depth > 0 && self.suspends => self.suspend(depth - 1),
                10..=13 => self.call_any(),
                14 => self.hop(),
                15 => self.rare_branch(),
                16..=18 => self.observe_flags(),
                _ => self.random_instruction(),
            }
        }
    }

    fn body(&mut self, depth: u32) {
        // A long run of instructions fills a whole block.
        if self.random.one_in(40) {
            self.cost += 40 * self.rounds;
            (0..40).for_each(|_| self.random_instruction());
        }
        let count = 1 + self.random.below(3);
        self.pieces(count, depth);
        if self.random.one_in(2) {
            self.call_any();
        }
    }

    /// Sometimes writes prefixes that a branch ignores.
    fn hint(&mut self) {
        if self.random.one_in(4) {
            let prefixes =
                self.random.pick(&[&[0x2E][..], &[0x3E], &[0xF2], &[0x48], &[0x41, 0x3E], &[0x66, 0x66, 0x48]]);
            self.put(prefixes);
        }
    }

    /// Writes a branch with a 32-bit distance.
    fn branch(&mut self, opcode: &[u8], target: u64) {
        self.hint();
        self.relative(opcode, target, &[]);
    }

    fn near_condition(&mut self) -> [u8; 2] {
        [0x0F, 0x80 | self.random.byte() & 15]
    }

    /// Writes `loop`, `loope`, `loopne` or `jrcxz`, or their forms for ecx.
    fn branch_on_count(&mut self, opcode: u8, distance: impl FnOnce(u64) -> u8) {
        if self.random.one_in(4) {
            self.put(&[0x67]);
        }
        self.put(&[opcode, distance(self.here() + 2)]);
    }

    /// A forward branch over a body.
    fn skip(&mut self, depth: u32) {
        let opcode = match self.random.below(4) {
            0 => {
                let short = 0x70 | self.random.byte() & 15;
                self.hint();
                self.put(&[short, 5]);
                vec![JUMP]
            }
            1 => {
                let count = self.random.pick(&[0, 1, 2, 1 << 32]);
                self.set(RCX, count);
                let opcode = 0xE0 | self.random.byte() & 3;
                self.branch_on_count(opcode, |_| 5);
                vec![JUMP]
            }
            _ => {
                self.hint();
                self.near_condition().to_vec()
            }
        };
        self.relative(&opcode, self.here(), &[]);
        let end = self.bytes.len();
        self.body(depth);
        let distance = (self.bytes.len() - end) as u32;
        self.bytes[end - 4..end].copy_from_slice(&distance.to_le_bytes());
    }

    /// A loop whose counter is in memory.
    fn repeat(&mut self, depth: u32) {
        let counter = self.variable();
        let rounds = 2 + self.random.below(3);
        // mov qword [counter], rounds
        self.relative(&[0x48, 0xC7, 0x05], counter, &(rounds as u32).to_le_bytes());
        let top = self.here();
        self.rounds *= rounds;
        self.body(depth);
        self.rounds /= rounds;
        if self.random.one_in(3) {
            // dec qword [counter]; jnz top
            self.relative(&[0x48, 0xFF, 0x0D], counter, &[]);
            return self.branch(&[0x0F, 0x85], top);
        }
        self.access(EXCHANGE, RCX, counter);
        // loop over the jump to the end
        self.put(&[0xE2, 2, 0xEB, 0]);
        let end = self.bytes.len();
        self.access(EXCHANGE, RCX, counter);
        if self.random.one_in(2) {
            let condition = self.near_condition();
            self.branch(&condition, top);
        }
        self.jump(top);
        self.bytes[end - 1] = i8::try_from(self.bytes.len() - end).expect("a short jump") as u8;
        self.access(EXCHANGE, RCX, counter);
    }

    /// Runs a body with another value in the suspend word, which may also be 0.
    fn suspend(&mut self, depth: u32) {
        let saved = self.variable();
        let register = self.register();
        let value = self.random.pick(&[1, 1, 1 << 40, u64::MAX, 0]);
        self.set(register, value);
        self.access_suspend_word(EXCHANGE, register);
        self.access(STORE, register, saved);
        self.call_any();
        self.body(depth);
        self.access(LOAD, register, saved);
        self.access_suspend_word(STORE, register);
    }

    fn access_suspend_word(&mut self, opcode: u8, register: u8) {
        self.put(&[0x64, 0x48 | register >> 3 << 2, opcode, (register & 7) << 3 | 4, 0x25]);
        self.put(&suspend_offset().to_le_bytes());
    }

    /// A forward jump over bytes that must not run.
    fn hop(&mut self) {
        let target = self.here() + HOP_BYTES;
        self.jump(target);
        assert!(self.here() <= target, "a jump is longer than its distance");
        self.bytes.resize((target - self.start) as usize, 0xF4);
    }

    fn rare_branch(&mut self) {
        match self.random.below(4) {
            0 => {
                // A call that only reads the instruction pointer: call next; pop register
                let register = self.register();
                self.put(&[CALL, 0, 0, 0, 0, 0x40 | register >> 3, 0x58 | register & 7]);
            }
            1 => {
                // A branch that faults on the stack or on its operand
                let saved = self.variable();
                self.access(STORE, RSP, saved);
                self.set(RSP, self.bank.guard() + 64);
                let branch = self.random.pick(&[
                    &[CALL, 0, 0, 0, 0][..],
                    &[RETURN],
                    &[0xC2, 8, 0],
                    &[0xFF, 0x14, 0x24],
                    &[0xFF, 0x24, 0x24],
                    &[0xFF, 0xD4],
                ]);
                self.put(branch);
                self.access(LOAD, RSP, saved);
            }
            _ => {
                // A loop on rcx, around nothing or around `adc rax, rcx`
                let rounds = 1 + self.random.below(5);
                self.set(RCX, rounds);
                let top = self.here();
                if self.random.one_in(2) {
                    self.put(&[0x48, 0x11, 0xC8]);
                }
                let opcode = 0xE0 + self.random.below(3) as u8;
                self.branch_on_count(opcode, |end| top.wrapping_sub(end) as u8);
            }
        }
    }

    fn is_near(&self, target: u64) -> bool {
        self.bank.code().contains(&target)
    }

    fn jump(&mut self, target: u64) {
        match self.random.below(6) {
            0..=2 if self.is_near(target) => self.branch(&[JUMP], target),
            3 => {
                // push register; ret
                let register = self.register();
                self.set(register, target);
                self.put(&[0x40 | register >> 3, 0x50 | register & 7, RETURN]);
            }
            _ => self.indirect(Code::Jmp_rm64, target),
        }
    }

    /// An indirect jump or call with a random operand.
    fn indirect(&mut self, code: Code, target: u64) {
        loop {
            let bytes = Form::indirect(code).vary(self.random);
            let instruction = decode(&bytes, 0);
            // These would lose the stack.
            if [instruction.op0_register(), instruction.memory_base()].map(number).contains(&Some(RSP)) {
                continue;
            }
            let Some(mut aimed) = Aimed::new(bytes, self.bank, self.random) else { continue };
            // A call pushes onto the real stack.
            aimed.values[usize::from(RSP)] = None;
            match number(instruction.op0_register()) {
                Some(register) => aimed.values[usize::from(register)] = Some(target),
                None if aimed.faults => continue,
                None => self.store_anywhere(aimed.operand.expect("the operand is in memory"), target),
            }
            self.prepare(&aimed);
            return self.put_aimed(&aimed);
        }
    }

    /// Chooses a function that is cheap enough, and preferably one that nothing calls yet.
    fn choose_callee(&mut self) -> Option<Function> {
        let room = COST_MAX.saturating_sub(self.cost) / self.rounds;
        let mut fitting: Vec<_> = self.callees.iter_mut().filter(|callee| callee.cost <= room).collect();
        if fitting.is_empty() {
            return None;
        }
        let any = self.random.below(fitting.len() as u64) as usize;
        let uncalled = fitting.iter().position(|callee| !callee.is_called);
        let chosen = if any.is_multiple_of(2) { uncalled.unwrap_or(any) } else { any };
        fitting[chosen].is_called = true;
        self.cost += self.rounds * fitting[chosen].cost;
        Some(*fitting[chosen])
    }

    fn call_any(&mut self) {
        if let Some(callee) = self.choose_callee() {
            self.call(callee);
        }
    }

    pub(crate) fn call(&mut self, callee: Function) {
        match self.random.below(8) {
            0..=3 if self.is_near(callee.start) => self.branch(&[CALL], callee.start),
            4 => {
                // mov [rsp - n], register; call [rsp - n]. The call itself may overwrite that word.
                let register = self.register();
                let offset = self.random.pick(&[-8i8, -16, -128]) as u8;
                self.set(register, callee.start);
                self.put(&[0x48 | register >> 3 << 2, STORE, 0x44 | (register & 7) << 3, 0x24, offset]);
                self.put(&[0xFF, 0x54, 0x24, offset]);
            }
            5 => self.call_alternately(callee),
            _ => self.indirect(Code::Call_rm64, callee.start),
        }
        if callee.popped > 0 {
            // lea rsp, [rsp - popped]
            self.put(&[0x48, 0x8D, 0xA4, 0x24]);
            self.put(&(-i32::from(callee.popped)).to_le_bytes());
        }
    }

    /// One call instruction that goes to `callee` or another function, depending on the flags.
    fn call_alternately(&mut self, callee: Function) {
        let other = self.choose_callee().filter(|other| other.popped == callee.popped).unwrap_or(callee);
        let register = self.register();
        let short = 0x70 | self.random.byte() & 15;
        self.set(register, callee.start);
        self.put(&[short, 10]);
        self.set(register, other.start);
        self.put(&[0x40 | register >> 3, 0xFF, 0xD0 | register & 7]);
    }

    /// Ends the function with a return or a tail call. Returns how many further bytes that pops.
    pub(crate) fn leave(&mut self) -> u16 {
        if self.random.one_in(4)
            && let Some(callee) = self.choose_callee()
        {
            self.jump(callee.start);
            return callee.popped;
        }
        self.hint();
        if self.random.one_in(4) {
            let popped: u16 = self.random.pick(&[0, 2, 8, 0x80, 0x8000, 0xFFFF]);
            self.put(&[0xC2]);
            self.put(&popped.to_le_bytes());
            return popped;
        }
        self.put(&[RETURN]);
        0
    }
}
