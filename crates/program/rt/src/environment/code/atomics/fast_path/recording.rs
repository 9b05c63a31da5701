//! The fast path of a recording: an event on a line that the thread has used last, or a load of a shared line.
//!
//! | register | holds |
//! |---|---|
//! | rbx | the offset of the thread-local slot |
//! | r12, r13 | the thread's chunk and its state |
//! | rcx | the operand's address, and then that of its line's lock |
//! | r14 | one more than the thread's index, and then its clock |
//! | r15 | the word to clear after the instruction: the lock, or the announcement |

use super::super::bias::READERS;
use super::{LINE, Line, lines};
use crate::state::control::CONTROL;
use crate::state::lock_deps::TRACKED_THREADS;
use crate::state::object_clock::thread_tag;
use crate::state::thread::Thread;
use core::mem::offset_of;
use relive_order::Family;
use relive_patch::atomics::fast_path::relive_atomic_enter_hook;
use relive_patch::{fill_lean_frame, return_from_lean_frame};
use relive_sys::abi::tls;
use relive_trace::control::Control;
use relive_trace::layout::ChunkHeader;

const _: () = assert!(tls::MARK_BIT == 63 && TRACKED_THREADS.is_power_of_two());

/// Gives up unless the thread records, and no check hash is due.
macro_rules! check_thread {
    () => {
        "mov rbx, [rip + relive_tls_slot@gottpoff]
         mov r12, fs:[rbx + {header}]
         add r12, r12; jz 9f
         shr r12, 1
         mov r13, fs:[rbx + {thread}]
         cmp byte ptr [r12 + {events}], 255; je 9f
         cmp byte ptr [r13 + {passthrough}], 0; jne 9f
         mov r14, qword ptr [rip + {control}]
         cmp dword ptr [r14 + {has_gaps}], 0; jne 30f
         31:"
    };
}

/// The rare parts for a recording with marks, like `marking::is_ready` and `marking::count`.
macro_rules! marks {
    () => {
        "30: mov r14, [r13 + {mark_count}]
         test r14, r14; jz 9f
         cmp r12, [r13 + {mark_chunk}]; jne 9f
         cmp word ptr [r14], -1; je 9f
         mov r14, [r12 + {events}]
         cmp r14, [r13 + {mark_event}]; jne 9f
         jmp 31b
         32: inc word ptr [rcx]
         inc qword ptr [r13 + {mark_event}]
         jmp 33b"
    };
}

/// Announces the line, and goes on if it is biased towards the thread. From label 2 on the thread has the line to itself.
macro_rules! use_own_line {
    () => {
        ".if {is_load} == 0
         prefetchw [rcx]
         .endif
         lea r15, [r13 + {announced}]
         lea r14d, [rcx + {line}]
         mov [r15], r14d
         mov r14d, [r12 + {index}]
         inc r14d
         cmp r14d, [rcx + {bias}]; jne 4f
         2:
         .if {is_load}
         mov [rcx + {last_reader}], r14d
         .else
         mov qword ptr [rcx + {last_reader}], 0
         .endif
         mov r14, [r12 + {clock}]
         cmp r14, [rcx + {line_clock}]; jb 8f
         inc r14
         mov [rcx + {line_clock}], r14"
    };
}

/// Counts the event, whose timestamp is in r14.
macro_rules! count_event {
    () => {
        "mov [r12 + {clock}], r14
         inc qword ptr [r12 + {events}]
         inc dword ptr [r13 + {tally}]
         inc qword ptr [r13 + {atomic_events}]
         mov fs:[rbx + {held}], r15
         mov rcx, [r13 + {mark_count}]
         test rcx, rcx; jnz 32f
         33:"
    };
}

/// Reads a shared line, if the thread has made its last exclusive event or depends on that already. Only a line with a bias
/// needs no fence after its announcement.
macro_rules! read_shared_line {
    () => {
        "cmp dword ptr [rcx + {bias}], {readers}; je 5f
         cmp dword ptr [rcx + {handovers}], {sharing}; jb 7f
         lock or dword ptr [r15], 0
         cmp dword ptr [rcx + {handovers}], {sharing}; jb 7f
         5: cmp r14d, [rcx + {last_reader}]; je 6f
         mov r14, [rcx + {last}]
         mov r15d, r14d
         and r15d, {tracked} - 1
         shl r15d, 4
         cmp r14, [r13 + r15 + {dependency_thread}]
         mov r14, [r13 + r15 + {dependency_clock}]
         lea r15, [r13 + {announced}]
         jne 8f
         cmp r14, [rcx + {line_clock}]; jb 8f
         6: mov r14, [r12 + {clock}]
         inc r14
         jmp 3b"
    };
}

/// Takes the lock of a line that has no bias and is not shared, if the thread has used it last.
macro_rules! lock_line {
    () => {
        "7: mov dword ptr [r15], 0
         mov r15d, 1
         xchg [rcx], r15d
         test r15d, r15d; jnz 9f
         lea r15d, [r14 - 1]
         xor r15, {first_tag}
         cmp r15, [rcx + {last}]
         mov r15, rcx
         jne 8f
         cmp dword ptr [rcx + {bias}], 0; jne 8f
         cmp dword ptr [rcx + {handovers}], {sharing}; jb 2b
         jmp 8f"
    };
}

#[unsafe(naked)]
pub(super) unsafe extern "C" fn enter<const IS_LOAD: bool>() {
    routine!(
        [
            fill_lean_frame!(),
            check_thread!(),
            find_line!("rcx", "r14"),
            use_own_line!(),
            "3:",
            step_hash!("[r12 + {hash}]", "ecx"),
            count_event!(),
            return_from_lean_frame!(),
            "4:",
            ".if {is_load}",
            read_shared_line!(),
            ".endif",
            lock_line!(),
            check_private!("rcx", "r14"),
            marks!(),
            "8: mov dword ptr [r15], 0",
            "9: jmp {hook}",
        ],
        is_load = const IS_LOAD as u8,
        hook = sym relive_atomic_enter_hook,
        control = sym CONTROL,
        has_gaps = const offset_of!(Control, declared.has_gaps),
        header = const tls::HEADER,
        thread = const tls::THREAD,
        held = const tls::ATOMIC_LOCK,
        index = const offset_of!(ChunkHeader, thread),
        hash = const offset_of!(ChunkHeader, hash),
        clock = const offset_of!(ChunkHeader, clock),
        events = const offset_of!(ChunkHeader, events),
        passthrough = const offset_of!(Thread, passthrough),
        tally = const offset_of!(Thread, tally) + size_of::<u32>() * Family::Atomic as usize,
        atomic_events = const offset_of!(Thread, ordered_operation.events),
        announced = const offset_of!(Thread, ordered_operation.announced),
        mark_chunk = const offset_of!(Thread, ordered_operation.mark.chunk),
        mark_event = const offset_of!(Thread, ordered_operation.mark.next_event),
        mark_count = const offset_of!(Thread, ordered_operation.mark.count),
        tracked = const TRACKED_THREADS,
        dependency_thread = const offset_of!(Thread, lock_deps.until) + offset_of!((u64, u64), 0),
        dependency_clock = const offset_of!(Thread, lock_deps.until) + offset_of!((u64, u64), 1),
        line = const LINE,
        last = const LINE + offset_of!(Line, clock.last),
        bias = const LINE + offset_of!(Line, bias.holder),
        readers = const READERS.cast_signed(),
        first_tag = const thread_tag(0).cast_signed(),
    )
}
