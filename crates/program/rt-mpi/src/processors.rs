//! Shows the program the recorded processors, if the replay of an order trace has others. Programs choose the number
//! of their threads by them.

use crate::{contained, interpose};
use alloc::vec::Vec;
use core::sync::atomic::AtomicU8;
use core::sync::atomic::Ordering::Relaxed;
use relive_rt::state::{control, opaque};
use relive_sys::interpose::stubs::{self, Entered};
use relive_trace::control::flag;
use relive_trace::control::rank::{MASK_BYTES, Processors};

const SC_NPROCESSORS_CONF: i32 = 83;
const SC_NPROCESSORS_ONLN: i32 = 84;

/// A function of libc that tells about processors.
#[derive(Clone, Copy, Debug)]
pub(super) enum Query {
    Affinity,
    Online,
    Configured,
    Sysconf,
}

fn shown() -> &'static Processors {
    &control::control_block().rank.processors
}

/// Makes a derived trace keep what its replay must show.
pub(super) fn start() {
    if !control::has_flag(flag::GUIDED) || control::quirks().lacks_mpi_buffers {
        return;
    }
    let Processors { online, configured, recorded_mask, real_mask } = shown();
    let masks = || recorded_mask.iter().chain(real_mask);
    let mut bytes: Vec<u8> = masks().map(|byte| byte.load(Relaxed)).collect();
    bytes.extend([online, configured].into_iter().flat_map(|count| count.load(Relaxed).to_le_bytes()));
    contained::exchange(&mut bytes);
    masks().zip(&bytes).for_each(|(to, &byte)| to.store(byte, Relaxed));
    let counts = bytes.get(2 * MASK_BYTES..).unwrap_or_default().as_chunks().0;
    [online, configured].into_iter().zip(counts).for_each(|(to, &count)| to.store(u32::from_le_bytes(count), Relaxed));
}

/// The query that `symbol` makes, if its answer has to be replaced.
pub(super) fn find(symbol: &[u8]) -> Option<Query> {
    match symbol {
        _ if shown().online.load(Relaxed) == 0 => None,
        b"sched_getaffinity" | b"pthread_getaffinity_np" => Some(Query::Affinity),
        b"get_nprocs" => Some(Query::Online),
        b"get_nprocs_conf" => Some(Query::Configured),
        b"sysconf" => Some(Query::Sysconf),
        _ => None,
    }
}

/// # Safety
/// The arguments must be valid for the function at `real`.
pub(super) unsafe fn intercept(query: Query, real: usize, entered: &Entered) -> usize {
    let [name, bytes, mask, ..] = entered.arguments;
    // SAFETY: the caller guarantees it.
    let result = unsafe { stubs::call(real, &entered.arguments, 0).word };
    let is_asked_by_program = || !opaque::is_on() && !interpose::is_library(entered.pc);
    match (query, name as i32) {
        (Query::Online, _) | (Query::Sysconf, SC_NPROCESSORS_ONLN) if is_asked_by_program() => {
            shown().online.load(Relaxed) as usize
        }
        (Query::Configured, _) | (Query::Sysconf, SC_NPROCESSORS_CONF) if is_asked_by_program() => {
            shown().configured.load(Relaxed) as usize
        }
        (Query::Affinity, _) if result as i32 == 0 && is_asked_by_program() => {
            // SAFETY: the call has just written these bytes.
            let mask = unsafe { core::slice::from_raw_parts_mut(mask as *mut u8, bytes.min(MASK_BYTES)) };
            let read = |from: &[AtomicU8; MASK_BYTES]| from.each_ref().map(|byte| byte.load(Relaxed));
            // Any other mask is one that the program has set itself.
            if read(&shown().real_mask).starts_with(mask) {
                mask.copy_from_slice(&read(&shown().recorded_mask)[..mask.len()]);
            }
            result
        }
        _ => result,
    }
}
