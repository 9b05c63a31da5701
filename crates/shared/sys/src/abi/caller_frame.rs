//! The registers that a switch to the runtime stack saves on the program's stack.

/// The registers that a thread saves on the program's stack, around `runtime_stack::program_stack_pointer`, when it switches to the
/// runtime stack.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct CallerRegisters {
    /// r15, r14, r13, r12, rbx.
    pub callee_saved: [usize; 5],
    /// The caller's frame pointer.
    pub frame_pointer: usize,
    /// The return address into the caller.
    pub return_address: usize,
}

impl CallerRegisters {
    /// Reads the registers that a thread saved when it left the program's stack at the given address.
    ///
    /// # Safety
    /// The address must come from `runtime_stack::program_stack_pointer`, and its thread must not have returned to the program
    /// since.
    pub unsafe fn at(stack_pointer: usize) -> Self {
        // SAFETY: guaranteed by the caller.
        unsafe { ((stack_pointer - core::mem::offset_of!(Self, frame_pointer)) as *const Self).read() }
    }
}
