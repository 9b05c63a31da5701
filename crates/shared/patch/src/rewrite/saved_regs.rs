//! The routines through which stubs call the runtime in the middle of the program's code.
//!
//! A routine saves all registers in a [`SavedRegisters`], where the handler can read and change them, and restores them
//! afterwards. The patchers for atomic and for nondeterministic instructions both use it.

/// A thread's registers at a patched instruction.
#[derive(Debug)]
#[repr(C)]
pub struct SavedRegisters {
    general: [u64; 16],
    flags: u64,
    /// The return address into the stub.
    return_address: usize,
}

/// The bytes below the stack pointer that a function may use without adjusting it. Stubs leave them untouched.
pub(crate) const RED_ZONE: usize = 128;
pub(crate) const RSP: usize = 4;
/// The stub's stack pointer is this much greater than the saved one, which a routine pushes in the middle of the others.
pub(crate) const ABOVE_SAVED_RSP: usize = size_of::<SavedRegisters>() - 8 * (RSP + 1);

impl SavedRegisters {
    /// The return address into the stub.
    #[inline(always)]
    pub(crate) fn return_address(&self) -> usize {
        self.return_address
    }

    /// The general registers. The value for rsp is not the program's.
    #[inline(always)]
    pub(crate) fn all(&self) -> [u64; 16] {
        self.general
    }

    /// The program's value of a general-purpose register, by its number in instruction encodings.
    #[inline(always)]
    pub(crate) fn general(&self, number: usize) -> u64 {
        match number & 15 {
            RSP => self.general[RSP] + (ABOVE_SAVED_RSP + RED_ZONE) as u64,
            other => self.general[other],
        }
    }
}

impl RegisterAccess for SavedRegisters {
    fn operand(&mut self, number: usize) -> &mut u64 {
        &mut self.general[number & 15]
    }

    fn flags(&mut self) -> &mut u64 {
        &mut self.flags
    }
}

/// The function that a routine calls.
pub type Handler = unsafe extern "C" fn(saved: *mut SavedRegisters);

/// Assembly that begins a function with hidden visibility.
macro_rules! begins {
    ($name:literal) => {
        concat!(".globl ", $name, "\n.hidden ", $name, "\n.type ", $name, ",@function\n", $name, ":\n.cfi_startproc\n")
    };
}

/// Assembly for a routine that saves the registers, calls the function pointer stored at `handler`, and restores them.
macro_rules! routine {
    ($name:literal) => {
        concat!(
            $crate::rewrite::saved_regs::begins!($name),
            "pushfq\n.cfi_adjust_cfa_offset 8\n",
            "push r15\n.cfi_adjust_cfa_offset 8\n",
            "push r14\n.cfi_adjust_cfa_offset 8\n",
            "push r13\n.cfi_adjust_cfa_offset 8\n",
            "push r12\n.cfi_adjust_cfa_offset 8\n",
            "push r11\n.cfi_adjust_cfa_offset 8\n",
            "push r10\n.cfi_adjust_cfa_offset 8\n",
            "push r9\n.cfi_adjust_cfa_offset 8\n",
            "push r8\n.cfi_adjust_cfa_offset 8\n",
            "push rdi\n.cfi_adjust_cfa_offset 8\n",
            "push rsi\n.cfi_adjust_cfa_offset 8\n",
            "push rbp\n.cfi_adjust_cfa_offset 8\n",
            "push rsp\n.cfi_adjust_cfa_offset 8\n",
            "push rbx\n.cfi_adjust_cfa_offset 8\n",
            ".cfi_rel_offset rbx, 0\n",
            "push rdx\n.cfi_adjust_cfa_offset 8\n",
            "push rcx\n.cfi_adjust_cfa_offset 8\n",
            "push rax\n.cfi_adjust_cfa_offset 8\n",
            "mov rbx, rsp\n",
            ".cfi_def_cfa_register rbx\n",
            "and rsp, -16\n",
            "sub rsp, 256\n",
            relive_sys::abi::xmm_save::save_xmm!(),
            "mov rdi, rbx\n",
            "cld\n",
            "call qword ptr [rip + {handler}]\n",
            relive_sys::abi::xmm_save::restore_xmm!(),
            "mov rsp, rbx\n",
            ".cfi_def_cfa_register rsp\n",
            "pop rax\n.cfi_adjust_cfa_offset -8\n",
            "pop rcx\n.cfi_adjust_cfa_offset -8\n",
            "pop rdx\n.cfi_adjust_cfa_offset -8\n",
            "pop rbx\n.cfi_adjust_cfa_offset -8\n.cfi_restore rbx\n",
            // Skip the saved rsp.
            "lea rsp, [rsp + 8]\n.cfi_adjust_cfa_offset -8\n",
            "pop rbp\n.cfi_adjust_cfa_offset -8\n",
            "pop rsi\n.cfi_adjust_cfa_offset -8\n",
            "pop rdi\n.cfi_adjust_cfa_offset -8\n",
            "pop r8\n.cfi_adjust_cfa_offset -8\n",
            "pop r9\n.cfi_adjust_cfa_offset -8\n",
            "pop r10\n.cfi_adjust_cfa_offset -8\n",
            "pop r11\n.cfi_adjust_cfa_offset -8\n",
            "pop r12\n.cfi_adjust_cfa_offset -8\n",
            "pop r13\n.cfi_adjust_cfa_offset -8\n",
            "pop r14\n.cfi_adjust_cfa_offset -8\n",
            "pop r15\n.cfi_adjust_cfa_offset -8\n",
            "popfq\n.cfi_adjust_cfa_offset -8\n",
            "ret\n",
            ".cfi_endproc\n",
            ".size ",
            $name,
            ", . - ",
            $name,
            "\n",
        )
    };
}

pub(crate) use {begins, routine};

/// Access to the registers of a thread for which an instruction is emulated.
pub trait RegisterAccess {
    /// A general-purpose register, by its number in instruction encodings.
    fn operand(&mut self, number: usize) -> &mut u64;
    /// The RFLAGS register.
    fn flags(&mut self) -> &mut u64;
}
