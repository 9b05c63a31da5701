//! The conditions of breakpoints, which the debugged process evaluates so that a false one costs no halt.
//!
//! A condition is an agent expression (gdb's manual, appendix F). gdb tests it again at a halt, so whatever cannot be
//! evaluated here counts as true.

use core::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};

/// The most conditions.
pub const CONDITIONS_MAX: usize = 64;
/// The most bytes of one.
pub const CODE_BYTES_MAX: usize = 256;
const STACK_WORDS: usize = 32;

/// What an expression can read.
pub trait Machine {
    /// The register with this number in a `g` packet.
    fn register(&self, number: u64) -> Option<u64>;
    /// Up to eight bytes of memory.
    fn load(&self, address: u64, bytes: usize) -> Option<u64>;
}

/// A list of conditions in shared memory. A breakpoint with several halts if any is true.
#[derive(Debug)]
#[repr(C)]
pub struct Conditions {
    count: AtomicU64,
    addresses: [AtomicU64; CONDITIONS_MAX],
    code: [[AtomicU8; CODE_BYTES_MAX]; CONDITIONS_MAX],
}

impl Conditions {
    /// Whether no breakpoint has one.
    pub fn is_empty(&self) -> bool {
        self.count.load(Relaxed) == 0
    }

    /// Replaces the list. An expression that is too long loses its end, and is then always true.
    pub fn set<'a>(&self, conditions: impl Iterator<Item = (u64, &'a [u8])>) {
        let mut count = 0;
        for (address, code) in conditions.take(CONDITIONS_MAX) {
            self.addresses[count].store(address, Relaxed);
            for (index, byte) in self.code[count].iter().enumerate() {
                byte.store(code.get(index).copied().unwrap_or(0), Relaxed);
            }
            count += 1;
        }
        self.count.store(count as u64, Relaxed);
    }

    /// Whether the breakpoint at `address` may have to halt.
    pub fn allow(&self, address: u64, machine: &impl Machine) -> bool {
        let all = self.addresses.iter().zip(&self.code).take(self.count.load(Relaxed) as usize);
        let mut own = all.filter(|(at, _)| at.load(Relaxed) == address).peekable();
        own.peek().is_none()
            || own.any(|(_, code)| evaluate(&code.each_ref().map(|byte| byte.load(Relaxed)), machine) != Some(0))
    }
}

#[derive(Default)]
struct Stack {
    words: [u64; STACK_WORDS],
    length: usize,
}

impl Stack {
    fn push(&mut self, word: u64) -> Option<()> {
        *self.words.get_mut(self.length)? = word;
        self.length += 1;
        Some(())
    }

    fn pop(&mut self) -> Option<u64> {
        self.length = self.length.checked_sub(1)?;
        Some(self.words[self.length])
    }
}

fn binary(opcode: u8, a: u64, b: u64) -> Option<u64> {
    let shift = u32::try_from(b).ok();
    Some(match opcode {
        0x02 => a.wrapping_add(b),
        0x03 => a.wrapping_sub(b),
        0x04 => a.wrapping_mul(b),
        0x05 => a.cast_signed().checked_div(b.cast_signed())?.cast_unsigned(),
        0x06 => a.checked_div(b)?,
        0x07 => a.cast_signed().checked_rem(b.cast_signed())?.cast_unsigned(),
        0x08 => a.checked_rem(b)?,
        0x09 => a.checked_shl(shift?)?,
        0x0A => a.cast_signed().checked_shr(shift?)?.cast_unsigned(),
        0x0B => a.checked_shr(shift?)?,
        0x0F => a & b,
        0x10 => a | b,
        0x11 => a ^ b,
        0x13 => (a == b).into(),
        0x14 => (a.cast_signed() < b.cast_signed()).into(),
        0x15 => (a < b).into(),
        _ => return None,
    })
}

/// Takes a big-endian operand from the start of `code`.
fn operand(code: &mut &[u8], bytes: usize) -> Option<u64> {
    Some(code.split_off(..bytes)?.iter().fold(0, |word, &byte| word << 8 | u64::from(byte)))
}

/// The value of an expression. `None` if it is malformed, loops, or needs what `machine` cannot read.
pub fn evaluate(whole: &[u8], machine: &impl Machine) -> Option<u64> {
    const LOG_NOT: u8 = 0x0E;
    const BIT_NOT: u8 = 0x12;
    const EXT: u8 = 0x16;
    const REF8: u8 = 0x17;
    const REF64: u8 = 0x1A;
    const IF_GOTO: u8 = 0x20;
    const GOTO: u8 = 0x21;
    const CONST8: u8 = 0x22;
    const CONST64: u8 = 0x25;
    const REG: u8 = 0x26;
    const END: u8 = 0x27;
    const ZERO_EXT: u8 = 0x2A;
    const SWAP: u8 = 0x2B;
    let mut stack = Stack::default();
    let mut code = whole;
    for _ in 0..whole.len() {
        let value = match *code.split_off_first()? {
            LOG_NOT => (stack.pop()? == 0).into(),
            BIT_NOT => !stack.pop()?,
            opcode @ (EXT | ZERO_EXT) => {
                let unused = 64u32.checked_sub(operand(&mut code, 1)? as u32)?;
                let raised = stack.pop()?.checked_shl(unused)?;
                if opcode == EXT { (raised.cast_signed() >> unused).cast_unsigned() } else { raised >> unused }
            }
            opcode @ REF8..=REF64 => machine.load(stack.pop()?, 1 << (opcode - REF8))?,
            opcode @ (IF_GOTO | GOTO) => {
                let target = operand(&mut code, 2)?;
                if opcode == GOTO || stack.pop()? != 0 {
                    code = whole.get(target as usize..)?;
                }
                continue;
            }
            opcode @ CONST8..=CONST64 => operand(&mut code, 1 << (opcode - CONST8))?,
            REG => machine.register(operand(&mut code, 2)?)?,
            END => return stack.pop(),
            opcode => {
                let right = stack.pop()?;
                let left = stack.pop()?;
                if opcode == SWAP {
                    stack.push(right)?;
                    left
                } else {
                    binary(opcode, left, right)?
                }
            }
        };
        stack.push(value)?;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{Machine, evaluate};

    /// Every register is 16, and the only memory is the `int` -3 at address 12.
    struct Small;

    impl Machine for Small {
        fn register(&self, _: u64) -> Option<u64> {
            Some(16)
        }

        fn load(&self, address: u64, bytes: usize) -> Option<u64> {
            ((address, bytes) == (12, 4)).then_some(0xFFFF_FFFD)
        }
    }

    /// `*(int *)($rbp - 4) < 0`
    const IS_NEGATIVE: [u8; 15] = [0x26, 0, 6, 0x22, 0xFC, 0x16, 8, 0x02, 0x19, 0x16, 32, 0x22, 0, 0x14, 0x27];

    #[test]
    fn a_local_is_read_with_its_sign() {
        assert_eq!(evaluate(&IS_NEGATIVE, &Small), Some(1));
    }

    #[test]
    fn a_loop_a_division_by_zero_and_code_without_an_end_have_no_value() {
        assert_eq!(evaluate(&[0x21, 0, 0], &Small), None);
        assert_eq!(evaluate(&[0x22, 1, 0x22, 0, 0x05, 0x27], &Small), None);
        for (index, byte) in
            (0..14).flat_map(|index| (0..=255).map(move |byte| (index, byte))).filter(|&(_, byte)| byte != 0x27)
        {
            let mut code = IS_NEGATIVE;
            code[index] = byte;
            assert_eq!(evaluate(&code[..14], &Small), None);
        }
    }
}
