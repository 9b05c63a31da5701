//! The routines that a stub calls before and after its instruction. They preserve all registers and flags around a hook.
//!
//! A routine writes the same bytes on the program's stack in a recording and in its replay, because the program may
//! read them later as uninitialised memory. So these bytes belong to the trace format, and old formats keep their routines.

use super::fast_path::{FastPaths, relive_atomic_enter_lean};
use crate::rewrite::saved_regs::{self, Handler, SavedRegisters};
use core::arch::global_asm;
use core::sync::atomic::{AtomicIsize, AtomicPtr, Ordering};
use relive_sys::abi::tls;

/// A hook that only reads the general registers.
///
/// Microsoft's calling convention makes it preserve most vector registers itself. A hook that takes a fast path without
/// calls therefore saves none of those.
pub type QuickHandler = unsafe extern "win64" fn(saved: *const SavedRegisters);

/// The hooks before and after an instruction.
#[derive(Clone, Copy, Debug)]
pub enum Hooks {
    /// They may change the registers. The first runs on the program's stack.
    Full([Handler; 2]),
    /// Both run on the runtime stack.
    Quick([QuickHandler; 2]),
    /// The same, with few registers on the program's stack. So fast paths, if there are any, can leave the same bytes there.
    Lean([QuickHandler; 2], Option<FastPaths>),
}

/// Code that only a stub may call.
pub type Routine = unsafe extern "C" fn();

impl Hooks {
    /// Makes these the hooks of all stubs.
    pub(super) fn install(self) {
        let hooks = match self {
            Self::Full(hooks) => hooks.map(|hook| hook as *mut ()),
            Self::Quick(hooks) | Self::Lean(hooks, _) => hooks.map(|hook| hook as *mut ()),
        };
        SLOT.store(tls::offset::<{ tls::ATOMIC_LOCK }>(), Ordering::Relaxed);
        ENTER.0.store(hooks[0], Ordering::Release);
        LEAVE.0.store(hooks[1], Ordering::Release);
    }

    /// The routines that always lead to the hooks.
    pub(super) fn routines(self) -> [Routine; 2] {
        match self {
            Self::Full(_) => [relive_atomic_enter, relive_atomic_leave],
            Self::Quick(_) => [relive_atomic_enter_quick, relive_atomic_leave_quick],
            Self::Lean(..) => [relive_atomic_enter_lean, relive_atomic_leave_quick],
        }
    }
}

/// Offset from the thread pointer of the word that points to the held lock. The stage-0 loader links the routine too,
/// but has no TLS.
pub(super) static SLOT: AtomicIsize = AtomicIsize::new(0);

#[repr(transparent)]
pub(super) struct Target(AtomicPtr<()>);

pub(super) static ENTER: Target = Target(AtomicPtr::new(core::ptr::null_mut()));
static LEAVE: Target = Target(AtomicPtr::new(core::ptr::null_mut()));

global_asm!(saved_regs::routine!("relive_atomic_enter"), handler = sym ENTER);
global_asm!(saved_regs::routine!("relive_atomic_leave_whole"), handler = sym LEAVE);

/// Defines a routine that fills a [`SavedRegisters`], except for its flags, and calls the [`QuickHandler`] in `$hook`.
///
/// All general registers go on the program's stack, where a conservative garbage collector finds them. `lahf` and `seto`
/// keep the arithmetic flags, because `popfq` alone would take as long as the rest.
macro_rules! quick_routine {
    ($name:literal, $hook:ident) => {
        global_asm!(
            saved_regs::begins!($name),
            "lea rsp, [rsp - 8]",
            ".cfi_adjust_cfa_offset 8",
            ".irp register, r15, r14, r13, r12, r11, r10, r9, r8, rdi, rsi, rbp, rsp, rbx, rdx, rcx, rax",
            "push \\register",
            ".cfi_adjust_cfa_offset 8",
            ".endr",
            "lahf",
            "seto al",
            "mov qword ptr [rsp + 128], rax",
            "mov rcx, rsp",
            "mov r11, qword ptr [rip + {hook}]",
            "call relive_atomic_call_hook",
            "mov rax, qword ptr [rsp + 128]",
            // This overflows if `seto` has stored 1.
            "add al, 127",
            "sahf",
            "mov rax, qword ptr [rsp]",
            "mov rcx, qword ptr [rsp + 8]",
            "mov rdx, qword ptr [rsp + 16]",
            ".irp number, 8, 9, 10, 11",
            "mov r\\number, qword ptr [rsp + 8 * \\number]",
            ".endr",
            "lea rsp, [rsp + 136]",
            ".cfi_adjust_cfa_offset -136",
            "ret",
            ".cfi_endproc",
            concat!(".size ", $name, ", . - ", $name),
            hook = sym $hook,
        );
    };
}

quick_routine!("relive_atomic_enter_quick", ENTER);
quick_routine!("relive_atomic_leave_quick_whole", LEAVE);

// Calls the `QuickHandler` in r11 on the runtime stack, or on the current one if the thread has none or is on it already.
// It leaves the program's stack as `relive_sys::interpose::runtime_stack::through` does. Above the hook's 32 bytes of
// shadow space lie xmm0 to xmm5, and the previous value of the word that says where the thread left the program's stack.
global_asm!(
    saved_regs::begins!("relive_atomic_call_hook"),
    "push rbp",
    ".cfi_def_cfa_offset 16",
    ".cfi_offset rbp, -16",
    "mov rbp, rsp",
    ".cfi_def_cfa_register rbp",
    "mov rdx, qword ptr [rip + {slot}]",
    "mov rax, qword ptr fs:[rdx + {top}]",
    "mov r8, qword ptr fs:[rdx + {outer}]",
    "test r8, r8",
    "jnz 2f",
    "test rax, rax",
    "jz 2f",
    relive_sys::save_callee_saved!(),
    "mov qword ptr fs:[rdx + {outer}], rsp",
    "mov rsp, rax",
    "2:",
    "and rsp, -16",
    "sub rsp, 144",
    "mov qword ptr [rsp + 128], r8",
    ".irp number, 0, 1, 2, 3, 4, 5",
    "movaps [rsp + 32 + 16 * \\number], xmm\\number",
    ".endr",
    "call r11",
    ".irp number, 0, 1, 2, 3, 4, 5",
    "movaps xmm\\number, [rsp + 32 + 16 * \\number]",
    ".endr",
    "mov r8, qword ptr [rsp + 128]",
    "mov rdx, qword ptr [rip + {slot}]",
    "mov rsp, rbp",
    "mov qword ptr fs:[rdx + {outer}], r8",
    "pop rbp",
    ".cfi_def_cfa rsp, 8",
    "ret",
    ".cfi_endproc",
    ".size relive_atomic_call_hook, . - relive_atomic_call_hook",
    slot = sym SLOT,
    outer = const tls::OUTER as isize - tls::ATOMIC_LOCK as isize,
    top = const tls::TOP as isize - tls::ATOMIC_LOCK as isize,
);

/// Defines the routine after an instruction. `$whole` is the one that calls the hook.
///
/// In a recording the thread holds a lock, and only has to release it, which changes no flags. In a replay there is no
/// lock. The routine then switches to the runtime stack (`relive_sys::interpose::runtime_stack`) before it saves
/// registers, because a replay must not write to the program's stack where the recording did not. The top of the runtime
/// stack holds rax and the program's stack pointer.
macro_rules! leave_routine {
    ($name:literal, $whole:literal) => {
        global_asm!(
            saved_regs::begins!($name),
            "push rcx",
            ".cfi_adjust_cfa_offset 8",
            "mov rcx, qword ptr [rip + {slot}]",
            "mov rcx, qword ptr fs:[rcx]",
            "jrcxz 2f",
            "mov dword ptr [rcx], 0",
            "pop rcx",
            ".cfi_adjust_cfa_offset -8",
            "ret",
            "2:",
            ".cfi_adjust_cfa_offset 8",
            "mov rcx, qword ptr [rip + {slot}]",
            "mov rcx, qword ptr fs:[rcx + {outer}]",
            "jrcxz 3f",
            "4:",
            "pop rcx",
            ".cfi_adjust_cfa_offset -8",
            concat!("jmp ", $whole),
            "3:",
            ".cfi_adjust_cfa_offset 8",
            "mov rcx, qword ptr [rip + {slot}]",
            "mov rcx, qword ptr fs:[rcx + {top}]",
            "jrcxz 4b",
            "mov qword ptr [rcx - 8], rsp",
            "mov qword ptr [rcx - 16], rax",
            "mov rax, qword ptr [rip + {slot}]",
            "mov qword ptr fs:[rax + {outer}], rsp",
            "lea rsp, [rcx - 16]",
            // The CFA is 16 bytes above the address stored at rsp + 8.
            ".cfi_escape 0x0f, 0x05, 0x77, 0x08, 0x06, 0x23, 0x10",
            "mov rax, qword ptr [rsp]",
            concat!("call ", $whole),
            "mov rax, qword ptr [rip + {slot}]",
            "mov rsp, qword ptr [rcx - 8]",
            ".cfi_def_cfa rsp, 16",
            "mov qword ptr fs:[rax + {outer}], 0",
            "mov rax, qword ptr [rcx - 16]",
            "pop rcx",
            ".cfi_adjust_cfa_offset -8",
            "ret",
            ".cfi_endproc",
            concat!(".size ", $name, ", . - ", $name),
            slot = sym SLOT,
            outer = const tls::OUTER as isize - tls::ATOMIC_LOCK as isize,
            top = const tls::TOP as isize - tls::ATOMIC_LOCK as isize,
        );
    };
}

leave_routine!("relive_atomic_leave", "relive_atomic_leave_whole");
leave_routine!("relive_atomic_leave_quick", "relive_atomic_leave_quick_whole");

unsafe extern "C" {
    fn relive_atomic_enter();
    fn relive_atomic_leave();
    fn relive_atomic_enter_quick();
    /// Releases what the thread holds, or else calls the second [`QuickHandler`].
    pub fn relive_atomic_leave_quick();
}
