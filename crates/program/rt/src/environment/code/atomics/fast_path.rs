//! Takes the event of an ordered instruction on the program's stack, if it needs no record and no wait.
//!
//! This is assembly because compiled code would need its registers saved and the runtime stack, which cost several times
//! as much as the event. Each routine does what its hook would do, or changes nothing and goes on in that hook.

/// A routine whose assembly may use [`check_private`], [`find_line`] and [`step_hash`]. It must have the label 9, at which it
/// gives up.
macro_rules! routine {
    ([$($line:expr),* $(,)?], $($operands:tt)*) => {
        core::arch::naked_asm!(
            ".cfi_startproc",
            $($line,)*
            ".cfi_endproc",
            mappings = sym crate::state::object_clock::SHARED_MAPPINGS,
            known_mappings = sym crate::state::shared_mappings::KNOWN,
            span = sym crate::state::shared_mappings::SPAN,
            table = sym lines::TABLE,
            factor = sym lines::HASH_FACTOR,
            line_bits = const lines::LINES.ilog2(),
            sharing = const lines::HANDOVERS_BEFORE_SHARING,
            line_clock = const LINE + offset_of!(Line, clock.clock),
            last_reader = const LINE + offset_of!(Line, last_reader),
            handovers = const LINE + offset_of!(Line, handovers),
            kind = const relive_order::Kind::Atomic as u32,
            multiplier = const relive_order::hash::MULTIPLIER.cast_signed(),
            $($operands)*
        )
    };
}

/// Replaces `$address` by the address of its lock in the table, like `lines::index_of`. In a process with shared mappings
/// it goes through [`check_private`] first.
macro_rules! find_line {
    ($address:literal, $scratch:literal) => {
        concat!(
            "cmp qword ptr [rip + {mappings}], 0; jne 20f; 21:",
            concat!("mov ", $scratch, ", ", $address, "; shr ", $scratch, ", 12;"),
            concat!("imul ", $scratch, ", qword ptr [rip + {factor}];"),
            concat!("shr ", $scratch, ", 64 - {line_bits} - 6;"),
            concat!("and ", $address, ", 4096 - 64; add ", $address, ", ", $scratch, ";"),
            concat!("and ", $address, ", (64 << {line_bits}) - 64;"),
            concat!("lea ", $scratch, ", [rip + {table}]; add ", $address, ", ", $scratch),
        )
    };
}

/// The rare part of [`find_line`], like `shared_mappings::is_known_private`.
macro_rules! check_private {
    ($address:literal, $scratch:literal) => {
        concat!(
            concat!("20: mov ", $scratch, ", qword ptr [rip + {mappings}];"),
            concat!("cmp ", $scratch, ", qword ptr [rip + {known_mappings}]; jne 9f;"),
            concat!("cmp ", $address, ", qword ptr [rip + {span}]; jb 21b;"),
            concat!("cmp ", $address, ", qword ptr [rip + {span} + 8]; jae 21b; jmp 9f"),
        )
    };
}

/// Adds the event to the check hash at `$hash`, like `CheckHash::then`.
macro_rules! step_hash {
    ($hash:literal, $scratch:literal) => {
        concat!(
            concat!("mov ", $scratch, ", ", $hash, "; xor ", $scratch, ", {kind};"),
            concat!("imul ", $scratch, ", ", $scratch, ", {multiplier}; mov ", $hash, ", ", $scratch),
        )
    };
}

mod recording;
mod replaying;

use super::lines::{self, Line};
use crate::state::control::{self, Mode};
use core::mem::offset_of;
use relive_patch::atomics::AtomicInsnLock;
use relive_patch::atomics::fast_path::{FastPaths, relive_atomic_leave_quick};
use relive_trace::control::flag;

/// The offset of a line from its lock.
const LINE: usize = AtomicInsnLock::<Line>::VALUE_OFFSET;

const _: () = {
    assert!(lines::LINE_BYTES == 64 && relive_order::hash::CHECK_INTERVAL == 256);
    assert!(offset_of!(Line, handovers) == offset_of!(Line, last_reader) + 4, "one store clears both");
};

/// The fast paths for this process. A tool of the translator would take a stub's store for one of the program.
pub(super) fn of_process() -> Option<FastPaths> {
    if control::has_flag(flag::TRANSLATED | flag::DRIVEN) || control::is_debugged() {
        return None;
    }
    match control::process_mode() {
        Mode::Off => None,
        Mode::Record => Some(FastPaths {
            load: [recording::enter::<true>, relive_atomic_leave_quick],
            store: [recording::enter::<false>, relive_atomic_leave_quick],
            include_spins: false,
        }),
        Mode::Replay => Some(FastPaths {
            load: [replaying::enter::<true>, replaying::leave::<true>],
            store: [replaying::enter::<false>, replaying::leave::<false>],
            include_spins: true,
        }),
    }
}
