//! What an instruction means for the store buffer of x86-TSO.
//!
//! Whatever is not known to be a plain load or store counts as a fence. That can hide a reordering, but never invents
//! one.

use crate::Context;
use iced_x86::{Decoder, DecoderOptions, FlowControl, Instruction, Mnemonic as M, OpKind, Register};
use relive_sys::linux::constants::PAGE_U64;

const INSTRUCTION_BYTES_MAX: u64 = 15;

/// What an instruction does with its memory operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It has none.
    None,
    /// It reads it.
    Load,
    /// It writes it.
    Store,
    /// It reads and writes it, without a lock.
    Update,
    /// Earlier stores must reach memory first.
    Fence,
}

/// An instruction of the program.
#[derive(Clone, Copy, Debug)]
pub struct Decoded(Instruction);

#[rustfmt::skip]
fn effect_on_first_operand(mnemonic: M) -> Effect {
    match mnemonic {
        M::Cmp | M::Test | M::Push | M::Call | M::Jmp | M::Div | M::Idiv | M::Mul | M::Imul => Effect::Load,
        M::Mov | M::Movd | M::Movq | M::Movss | M::Movsd | M::Movaps | M::Movups | M::Movapd | M::Movupd | M::Movdqa
        | M::Movdqu | M::Vmovd | M::Vmovq | M::Vmovss | M::Vmovsd | M::Vmovaps | M::Vmovups | M::Vmovdqa | M::Vmovdqu
        | M::Sete | M::Setne => Effect::Store,
        M::Add | M::Sub | M::And | M::Or | M::Xor | M::Inc | M::Dec | M::Not | M::Neg => Effect::Update,
        _ => Effect::Fence,
    }
}

/// Whether the instruction orders, waits, leaves the program, or writes memory that is not its first operand.
#[rustfmt::skip]
fn is_special(mnemonic: M) -> bool {
    matches!(
        mnemonic,
        M::Mfence | M::Sfence | M::Lfence | M::Serialize | M::Cpuid | M::Iretq | M::Iretd | M::Retf | M::Mcommit
            | M::Syscall | M::Sysenter | M::Rdtsc | M::Rdtscp | M::Rdpid | M::Rdrand | M::Rdseed | M::Xgetbv | M::Lsl
            | M::Pause | M::Umwait | M::Tpause | M::Mwaitx | M::Wrpkru | M::Wrfsbase | M::Popfq | M::Xend
            | M::Clzero | M::Movdir64b | M::Enqcmd
    )
}

impl Decoded {
    /// Decodes the instruction at `ip`.
    #[must_use]
    pub fn at(ip: u64) -> Self {
        let mut code = [0; INSTRUCTION_BYTES_MAX as usize];
        let length = crate::read_own_memory(ip, &mut code);
        Self(Decoder::with_ip(64, &code[..length], ip, DecoderOptions::NONE).decode())
    }

    /// Like [`Self::at`], mostly without a system call.
    ///
    /// # Safety
    /// The page of `ip` must be readable.
    #[must_use]
    pub unsafe fn in_readable_page(ip: u64) -> Self {
        if ip % PAGE_U64 > PAGE_U64 - INSTRUCTION_BYTES_MAX {
            return Self::at(ip);
        }
        // SAFETY: these bytes lie in that page.
        let code = unsafe { (ip as *const [u8; INSTRUCTION_BYTES_MAX as usize]).read() };
        Self(Decoder::with_ip(64, &code, ip, DecoderOptions::NONE).decode())
    }

    fn memory_operand(&self) -> Option<usize> {
        self.0.op_kinds().position(|kind| kind == OpKind::Memory)
    }

    /// What it does.
    #[must_use]
    pub fn effect(&self) -> Effect {
        let it = &self.0;
        let has_implicit_memory = it.is_string_instruction()
            || it.op0_kind() == OpKind::MemorySegRDI
            || it.stack_pointer_increment() < 0 && !self.pushes();
        let traps = matches!(
            it.flow_control(),
            FlowControl::Interrupt | FlowControl::Exception | FlowControl::XbeginXabortXend
        );
        if it.has_lock_prefix() || has_implicit_memory || traps || it.is_privileged() || is_special(it.mnemonic()) {
            return Effect::Fence;
        }
        let is_wide = |register: Register| matches!(register, Register::None | Register::RIP) || register.is_gpr64();
        let is_simple = is_wide(it.memory_base())
            && is_wide(it.memory_index())
            && it.op_mask() == Register::None
            && it.memory_segment() != Register::GS;
        match (self.memory_operand(), it.mnemonic()) {
            (None, _) | (_, M::Lea | M::Nop | M::Prefetcht0 | M::Prefetchw) => Effect::None,
            (_, M::Xchg) => Effect::Fence,
            _ if !is_simple => Effect::Fence,
            (Some(0), mnemonic) => effect_on_first_operand(mnemonic),
            _ => Effect::Load,
        }
    }

    /// Whether it also stores a word below the stack pointer.
    #[must_use]
    pub fn pushes(&self) -> bool {
        matches!(self.0.mnemonic(), M::Push | M::Call) && self.0.stack_pointer_increment() == -8
    }

    /// The address and the size of its memory operand, for a thread that has stopped before it.
    #[must_use]
    pub fn operand(&self, context: &Context, thread_pointer: u64) -> Option<(u64, u64)> {
        let address = self.0.virtual_address(self.memory_operand()? as u32, 0, |register, _, _| {
            Some(match register {
                Register::FS => thread_pointer,
                _ if register.is_gpr64() => context.general[register.number()],
                _ => 0,
            })
        })?;
        Some((address, self.0.memory_size().size() as u64))
    }

    /// Whether it does not just go on with the next instruction.
    #[must_use]
    pub fn branches(&self) -> bool {
        self.0.flow_control() != FlowControl::Next
    }

    /// The one or two instructions that may follow it.
    #[must_use]
    pub fn successors(&self, context: &Context, thread_pointer: u64) -> [u64; 2] {
        let word_at = |address| {
            let mut word = [0; 8];
            crate::read_own_memory(address, &mut word);
            u64::from_le_bytes(word)
        };
        let it = &self.0;
        match it.flow_control() {
            FlowControl::ConditionalBranch => [it.next_ip(), it.near_branch_target()],
            FlowControl::UnconditionalBranch | FlowControl::Call => [it.near_branch_target(); 2],
            FlowControl::Return => [word_at(context.general[Register::RSP.number()]); 2],
            FlowControl::IndirectBranch | FlowControl::IndirectCall => match self.operand(context, thread_pointer) {
                Some((address, _)) => [word_at(address); 2],
                None => [context.general[it.op0_register().number() % 16]; 2],
            },
            _ => [it.next_ip(); 2],
        }
    }

    /// Whether it stores outside the stack, and a load from somewhere else closely follows it without a fence.
    ///
    /// # Safety
    /// The page of the instruction must be readable.
    #[must_use]
    pub unsafe fn may_be_passed(&self) -> bool {
        const DISTANCE_MAX: usize = 12;
        let place = |it: &Self| (it.0.memory_base(), it.0.memory_index(), it.0.memory_displacement64());
        let is_outside_stack = |it: &Self| !matches!(it.0.memory_base(), Register::RSP | Register::RBP);
        if self.effect() != Effect::Store || !is_outside_stack(self) {
            return false;
        }
        let mut next = *self;
        for _ in 0..DISTANCE_MAX {
            // Compilers enter a loop by a jump to its test.
            let ip = if next.0.is_jmp_short_or_near() { next.0.near_branch_target() } else { next.0.next_ip() };
            next = if ip / PAGE_U64 == self.0.ip() / PAGE_U64 {
                // SAFETY: the caller guarantees it.
                unsafe { Self::in_readable_page(ip) }
            } else {
                Self::at(ip)
            };
            match next.effect() {
                _ if next.0.is_jmp_short_or_near() => {}
                _ if !matches!(next.0.flow_control(), FlowControl::Next | FlowControl::ConditionalBranch) => break,
                Effect::Fence => break,
                Effect::Load if is_outside_stack(&next) && (place(&next) != place(self) || self.0.next_ip() != ip) => {
                    return true;
                }
                _ => {}
            }
        }
        false
    }
}

/// Whether the thread has stopped before a `cmov` whose condition is false. That loads its operand, and drops it.
#[must_use]
pub fn discards_its_load(context: &Context) -> bool {
    // SAFETY: these bytes belong to an instruction that has been translated.
    let bytes = (context.ip..).map(|address| unsafe { (address as *const u8).read() });
    let mut opcode = bytes.skip_while(|byte| matches!(byte, 0x40..=0x4F | 0x64 | 0x66));
    let Some(0x0F) = opcode.next() else { return false };
    let Some(code @ 0x40..=0x4F) = opcode.next() else { return false };
    let [carry, parity, zero, sign, overflow] = [0, 2, 6, 7, 11].map(|bit| context.flags >> bit & 1 != 0);
    let conditions = [overflow, carry, zero, carry || zero, sign, parity, sign != overflow, zero || sign != overflow];
    conditions[usize::from(code >> 1 & 7)] == (code & 1 != 0)
}
