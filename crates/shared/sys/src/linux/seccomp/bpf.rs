//! Evaluates classic BPF on a `struct seccomp_data`.

/// A `struct sock_filter`.
pub type Instruction = [u8; 8];

const INSTRUCTIONS_MAX: usize = 4096;
const DATA_BYTES: u32 = 64;
/// The classes of opcodes, and the bit that selects the register X as the operand.
const ALU: u16 = 4;
const JUMP: u16 = 5;
const RETURN: u16 = 6;
const WITH_X: u16 = 8;

#[derive(Default)]
struct Machine {
    a: u32,
    x: u32,
    memory: [u32; 16],
}

enum Next {
    Skip(usize),
    Return(u32),
}

fn compute(operation: u16, a: u32, operand: u32) -> Option<u32> {
    Some(match operation {
        0 => a.wrapping_add(operand),
        1 => a.wrapping_sub(operand),
        2 => a.wrapping_mul(operand),
        3 => a.checked_div(operand)?,
        4 => a | operand,
        5 => a & operand,
        6 => a.wrapping_shl(operand),
        7 => a.wrapping_shr(operand),
        8 => a.wrapping_neg(),
        10 => a ^ operand,
        _ => return None,
    })
}

impl Machine {
    /// Returns `None` for an invalid instruction.
    fn step(&mut self, [low, high, if_true, if_false, constant @ ..]: Instruction, data: &[u64; 8]) -> Option<Next> {
        let opcode = u16::from_le_bytes([low, high]);
        let k = u32::from_le_bytes(constant);
        let operand = if opcode & WITH_X == 0 { k } else { self.x };
        match opcode {
            0x00 => self.a = k,
            0x01 => self.x = k,
            0x02 => *self.memory.get_mut(k as usize)? = self.a,
            0x03 => *self.memory.get_mut(k as usize)? = self.x,
            0x07 => self.x = self.a,
            0x20 if k.is_multiple_of(4) => self.a = (data.get(k as usize / 8)? >> (k % 8 * 8)) as u32,
            0x60 => self.a = *self.memory.get(k as usize)?,
            0x61 => self.x = *self.memory.get(k as usize)?,
            0x80 => self.a = DATA_BYTES,
            0x81 => self.x = DATA_BYTES,
            0x87 => self.a = self.x,
            0x16 => return Some(Next::Return(self.a)),
            RETURN => return Some(Next::Return(k)),
            JUMP => return Some(Next::Skip(k as usize)),
            _ if opcode & 7 == ALU => self.a = compute(opcode >> 4, self.a, operand)?,
            _ if opcode & 7 == JUMP => {
                let tests = [self.a == operand, self.a > operand, self.a >= operand, self.a & operand != 0];
                let holds = *tests.get(usize::from(opcode >> 4).checked_sub(1)?)?;
                return Some(Next::Skip(if holds { if_true } else { if_false }.into()));
            }
            _ => return None,
        }
        Some(Next::Skip(0))
    }
}

/// Whether each instruction is known, and no path leads past the end.
pub fn is_valid(code: &[Instruction]) -> bool {
    let stays_inside = |(following, &instruction): (usize, &Instruction)| {
        let is_conditional = u16::from(instruction[0]) & 7 == JUMP && u16::from(instruction[0]) != JUMP;
        match (Machine { x: 1, ..Machine::default() }).step(instruction, &[0; 8]) {
            Some(Next::Skip(_)) if is_conditional => usize::from(instruction[2].max(instruction[3])) < following,
            Some(Next::Skip(count)) => count < following,
            other => other.is_some(),
        }
    };
    (1..=INSTRUCTIONS_MAX).contains(&code.len()) && code.iter().rev().enumerate().all(stays_inside)
}

/// The filter's result. A division by zero gives 0.
pub(super) fn run(code: &[Instruction], data: &[u64; 8]) -> u32 {
    let mut machine = Machine::default();
    let mut at = 0;
    loop {
        match code.get(at).and_then(|&instruction| machine.step(instruction, data)) {
            Some(Next::Skip(count)) => at += 1 + count,
            Some(Next::Return(result)) => return result,
            None => return 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{is_valid, run};

    #[test]
    fn a_filter_compares_the_upper_half_of_an_argument() {
        let code = [
            [0x20, 0, 0, 0, 20, 0, 0, 0],
            [0x15, 0, 0, 1, 7, 0, 0, 0],
            [6, 0, 0, 0, 1, 0, 0, 0],
            [0x16, 0, 0, 0, 0, 0, 0, 0],
        ];
        assert!(is_valid(&code) && !is_valid(&code[..3]) && !is_valid(&[]));
        assert_eq!([7, 9].map(|upper| run(&code, &[0, 0, upper << 32, 0, 0, 0, 0, 0])), [1, 9]);
    }

    #[test]
    fn no_opcode_runs_past_the_end_or_panics() {
        for (opcode, byte) in (0..=255).flat_map(|opcode| [0, 1, 64, 255].map(|byte| (opcode, byte))) {
            let code = [[opcode, 0, byte, byte, byte, byte, byte, byte], [6, 0, 0, 0, 9, 0, 0, 0]];
            let may_end_early = opcode & 7 == 6 || opcode == 0x3C;
            assert!(run(&code, &[0; 8]) == 9 || !is_valid(&code) || may_end_early, "{code:?}");
        }
    }
}
