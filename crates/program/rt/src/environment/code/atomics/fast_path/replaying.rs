//! The fast path of a replay: an event before the limit that [`crate::gate::replay::open_atomic_fast_path`] has set.

use super::{LINE, Line, lines};
use crate::gate::replay::offsets;
use crate::state::thread::{Replayed, Thread};
use core::mem::offset_of;
use relive_patch::atomics::fast_path::{PC_OFFSET, STUB_BYTES, relive_atomic_enter_hook, relive_atomic_leave_quick};
use relive_patch::{fill_lean_frame, return_from_lean_frame};
use relive_sys::abi::tls;
use relive_trace::control::TurnSlot;

#[unsafe(naked)]
pub(super) unsafe extern "C" fn enter<const IS_LOAD: bool>() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        fill_lean_frame!(),
        "mov rbx, [rip + relive_tls_slot@gottpoff]",
        "mov rbx, fs:[rbx + {thread}]",
        "test rbx, rbx; jz {hook}",
        "mov r12, [rbx + {events}]",
        "cmp r12, [rbx + {limit}]; jae {hook}",
        "cmp byte ptr [rbx + {passthrough}], 0; jne {hook}",
        "mov [rbx + {address}], rcx",
        "mov byte ptr [rbx + {replayed}], {what}",
        "inc qword ptr [rbx + {atomic_events}]",
        // Reports name the thread's last operation.
        "mov rcx, [rsp]",
        "and rcx, -{stub_bytes}",
        "mov rcx, [rcx + {stub_pc}]",
        "mov rbx, [rbx + {slot}]",
        "mov [rbx + {slot_pc}], rcx",
        "mov dword ptr [rbx + {slot_kind}], {kind}",
        return_from_lean_frame!(),
        ".cfi_endproc",
        hook = sym relive_atomic_enter_hook,
        thread = const tls::THREAD,
        events = const offsets::EVENTS,
        limit = const offsets::FAST_PATH_LIMIT,
        slot = const offsets::SLOT,
        passthrough = const offset_of!(Thread, passthrough),
        address = const offset_of!(Thread, ordered_operation.address),
        replayed = const offset_of!(Thread, ordered_operation.replayed),
        atomic_events = const offset_of!(Thread, ordered_operation.events),
        what = const Replayed::of(IS_LOAD) as u8,
        stub_bytes = const STUB_BYTES,
        stub_pc = const PC_OFFSET,
        slot_pc = const offset_of!(TurnSlot, pc),
        slot_kind = const offset_of!(TurnSlot, kind),
        kind = const relive_order::Kind::Atomic as u32,
    )
}

/// Puts the thread's state into rcx and the flags into ax, and frees rdx, rsi and rdi.
macro_rules! spill {
    () => {
        "mov [rsp - 8], rcx
         mov rcx, [rip + relive_tls_slot@gottpoff]
         mov rcx, fs:[rcx + {thread}]
         jrcxz 2f
         jmp 3f
         2: mov rcx, [rsp - 8]
         ret
         3: mov [rcx + {spilled}], rax
         mov [rcx + {spilled} + 8], rdx
         mov [rcx + {spilled} + 16], rsi
         mov [rcx + {spilled} + 24], rdi
         lahf
         seto al"
    };
}

macro_rules! restore {
    () => {
        "add al, 127
         sahf
         mov rax, [rcx + {spilled}]
         mov rdx, [rcx + {spilled} + 8]
         mov rsi, [rcx + {spilled} + 16]
         mov rdi, [rcx + {spilled} + 24]
         mov rcx, [rsp - 8]"
    };
}

/// Makes the event, whose timestamp is in rdx, the last one of the line in rsi, unless it reads a shared line. See
/// [`Line::note`].
macro_rules! update_line {
    () => {
        "cmp dword ptr [rsi + {handovers}], {sharing}
         .if {is_load}
         jae 5f
         mov edi, [rcx + {index}]
         inc edi
         cmp edi, [rsi + {last_reader}]; je 4f
         cmp dword ptr [rsi + {last_reader}], 0
         mov [rsi + {last_reader}], edi
         je 4f
         inc dword ptr [rsi + {handovers}]
         .else
         jae 9f
         mov qword ptr [rsi + {last_reader}], 0
         .endif
         4: mov [rsi + {line_clock}], rdx
         5:"
    };
}

/// Completes the event and publishes that. The hook wakes a thread that sleeps until then.
macro_rules! complete {
    () => {
        "mov [rcx + {clock}], rdx
         inc rdx
         mov [rcx + {next_time}], rdx
         mov byte ptr [rcx + {joined}], 0
         mov byte ptr [rcx + {replayed}], 0
         mov rdi, [rcx + {events}]
         inc rdi
         mov [rcx + {events}], rdi
         mov rsi, [rcx + {slot}]
         mov [rsi + {slot_events}], rdi
         mov [rsi + {published_events}], rdi
         mov [rsi + {published_next}], rdx
         cmp rdx, [rsi + {wake_at}]; jae 9f"
    };
}

#[unsafe(naked)]
pub(super) unsafe extern "C" fn leave<const IS_LOAD: bool>() {
    routine!(
        [
            spill!(),
            "cmp byte ptr [rcx + {replayed}], 0; je 9f",
            "mov rdx, [rcx + {events}]",
            "cmp rdx, [rcx + {limit}]; jae 9f",
            "mov rsi, [rcx + {address}]",
            find_line!("rsi", "rdi"),
            "mov rdx, [rcx + {next_time}]",
            update_line!(),
            step_hash!("[rcx + {hash}]", "edi"),
            complete!(),
            restore!(),
            "ret",
            check_private!("rsi", "rdi"),
            "9:",
            restore!(),
            "jmp {hook}",
        ],
        is_load = const IS_LOAD as u8,
        hook = sym relive_atomic_leave_quick,
        thread = const tls::THREAD,
        index = const offset_of!(Thread, index),
        spilled = const offset_of!(Thread, ordered_operation.spilled),
        address = const offset_of!(Thread, ordered_operation.address),
        replayed = const offset_of!(Thread, ordered_operation.replayed),
        events = const offsets::EVENTS,
        limit = const offsets::FAST_PATH_LIMIT,
        clock = const offsets::CLOCK,
        next_time = const offsets::NEXT_TIME,
        hash = const offsets::HASH,
        joined = const offsets::JOINED,
        slot = const offsets::SLOT,
        slot_events = const offset_of!(TurnSlot, events),
        published_events = const offset_of!(TurnSlot, awaited.published_events),
        published_next = const offset_of!(TurnSlot, awaited.next),
        wake_at = const offset_of!(TurnSlot, wake_at),
    )
}
