//! A random program: functions all over the sandbox, and the registers and memory with which it starts.
//!
//! A program continues after a fault, with the next instruction. It starts and continues through its *landing*, two
//! instructions that load rsp and rip from variables. It ends with `ud2`.

use crate::catalogue::decode;
use crate::operands::RSP;
use crate::random::Random;
use crate::sandbox::{Bank, SLOTS, SUSPEND_WORD, Sandbox, is_counted};
use crate::writer::{LOAD, Writer, random_flags};
use iced_x86::Instruction;
use relive_dbi::Context;
use std::fmt::Write;
use std::ops::Range;

/// More than fit into the slots that the lookup table has for one value of the low 16 bits.
const FUNCTIONS: usize = 14;
/// The last two slots of a bank are for the landing. One of them is counted.
const FUNCTION_SLOTS: u64 = SLOTS - 2;

#[derive(Clone, Copy)]
pub(crate) struct Function {
    pub(crate) start: u64,
    /// The operand of its `ret`.
    pub(crate) popped: u16,
    /// As [`Writer::cost`].
    pub(crate) cost: u64,
    pub(crate) is_called: bool,
}

#[derive(Default)]
pub(crate) struct Landing {
    pub(crate) code: Range<u64>,
    /// The addresses of its variables.
    stack: u64,
    target: u64,
    /// The address of a word from which a `ret` can pop the landing's address.
    pub(crate) frame: u64,
}

pub(crate) struct Program<'s> {
    pub(crate) sandbox: &'s Sandbox,
    pub(crate) code: Vec<Range<u64>>,
    pub(crate) landing: Landing,
    pub(crate) start: Context,
    /// The address of the final `ud2`.
    pub(crate) end: u64,
    /// The bytes with which all memory and the vector registers start.
    pub(crate) pattern: Vec<u8>,
}

struct Builder<'s> {
    program: Program<'s>,
    random: Random,
    variables: u64,
    functions: Vec<Function>,
    has_suspend_word: bool,
}

impl Builder<'_> {
    fn write<R>(&mut self, bank: Bank, start: u64, write: impl FnOnce(&mut Writer<'_>) -> R) -> R {
        let mut writer = Writer {
            random: &mut self.random,
            bank,
            start,
            bytes: Vec::new(),
            variables: &mut self.variables,
            callees: &mut self.functions,
            suspends: self.has_suspend_word && !is_counted(start),
            rounds: 1,
            cost: 0,
        };
        let result = write(&mut writer);
        assert_eq!(start >> 16, writer.here() >> 16, "a function must fit in its slot");
        self.program.sandbox.write(start, &writer.bytes);
        self.program.code.push(start..writer.here());
        result
    }

    /// Chooses where the functions start. Most share a bank, for direct calls, and the low 16 bits of their address.
    fn places(&mut self) -> Vec<(Bank, u64)> {
        let random = &mut self.random;
        let home = random.pick(&Bank::ALL);
        let usual = random.below(0x2000);
        let mut places: Vec<(Bank, u64)> = Vec::new();
        while places.len() < FUNCTIONS {
            let bank = if random.one_in(2) { home } else { random.pick(&Bank::ALL) };
            let slot = bank.slot(random.below(FUNCTION_SLOTS));
            let offset = if random.one_in(8) { random.below(0x2000) } else { usual };
            if !places.iter().any(|(_, start)| slot.contains(start)) {
                places.push((bank, slot.start + offset));
            }
        }
        places
    }

    fn write_function(&mut self, bank: Bank, start: u64) {
        let function = self.write(bank, start, |writer| {
            let count = 1 + writer.random.below(7);
            writer.pieces(count, 2);
            let popped = writer.leave();
            Function { start, popped, cost: writer.cost, is_called: false }
        });
        self.functions.push(function);
    }

    fn write_main(&mut self, bank: Bank, start: u64) {
        self.program.end = self.write(bank, start, |writer| {
            writer.pieces(6, 2);
            let uncalled: Vec<_> = writer.callees.iter().copied().filter(|callee| !callee.is_called).collect();
            for callee in uncalled {
                writer.call(callee);
            }
            let end = writer.here();
            // ud2; ret
            writer.put(&[0x0F, 0x0B, 0xC3]);
            end
        });
    }

    fn write_landing(&mut self) {
        let bank = self.random.pick(&Bank::ALL);
        let start = bank.slot(FUNCTION_SLOTS + self.random.below(2)).start;
        self.program.landing = self.write(bank, start, |writer| {
            let [stack, target, frame] = [(); 3].map(|()| writer.variable());
            writer.access(LOAD, RSP, stack);
            // jmp [target]
            writer.relative(&[0xFF, 0x25], target, &[]);
            Landing { code: start..writer.here(), stack, target, frame }
        });
    }
}

impl<'s> Program<'s> {
    /// Writes the program of `seed` into the sandbox.
    pub(crate) fn new(sandbox: &'s Sandbox, seed: u64, has_suspend_word: bool) -> Self {
        let mut random = Random(seed);
        let mut pattern = vec![0; 4096];
        random.fill(&mut pattern);
        let mut start = Context { general: [(); 16].map(|()| random.value()), flags: random_flags(&mut random), ip: 0 };
        start.general[usize::from(RSP)] = random.pick(&Bank::ALL).stack();
        let program = Self { sandbox, code: Vec::new(), landing: Landing::default(), start, end: 0, pattern };
        let mut builder = Builder { program, random, variables: 0, functions: Vec::new(), has_suspend_word };
        let mut places = builder.places();
        let (main_bank, main) = places.pop().expect("there are functions");
        for (bank, start) in places {
            builder.write_function(bank, start);
        }
        builder.write_main(main_bank, main);
        builder.write_landing();
        builder.program.start.ip = main;
        builder.program
    }

    /// Gives the memory its initial contents.
    pub(crate) fn reset(&self) {
        for page in Sandbox::writable().into_iter().flat_map(|range| range.step_by(self.pattern.len())) {
            self.sandbox.write(page, &self.pattern);
        }
        // The pages must differ, or a load from the wrong one would go unnoticed.
        for (number, bank) in (1..).zip(Bank::ALL) {
            self.sandbox.write(bank.data(), &self.pattern[72 * number..]);
        }
        self.sandbox.write(self.landing.frame, &self.landing.code.start.to_le_bytes());
        SUSPEND_WORD.set(0);
    }

    /// Returns the state at the landing from which the program gets to the state `next`.
    pub(crate) fn land(&self, next: &Context) -> Context {
        self.sandbox.write(self.landing.stack, &next.general[usize::from(RSP)].to_le_bytes());
        self.sandbox.write(self.landing.target, &next.ip.to_le_bytes());
        let mut context = Context { ip: self.landing.code.start, ..*next };
        context.general[usize::from(RSP)] = self.landing.frame + 8;
        context
    }

    pub(crate) fn instruction(&self, ip: u64) -> Instruction {
        decode(&self.sandbox.read(&(ip..ip + 15)), ip)
    }

    /// One line for the instruction at `ip`: its address, its bytes and iced's name for it.
    pub(crate) fn line(&self, ip: u64) -> String {
        let instruction = self.instruction(ip);
        let mut bytes = String::new();
        for byte in self.sandbox.read(&(ip..instruction.next_ip())) {
            write!(bytes, "{byte:02x}").unwrap();
        }
        format!("{ip:14x}  {bytes:30}  {:?}\n", instruction.code())
    }
}
