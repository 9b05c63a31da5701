//! The file in which a replay of the job keeps the payloads of one rank, so that the rank can then replay alone.
//!
//! Each gap names the offset of its entry, which is the payload's recorded hash and then its bytes. The hash is written
//! last, so an entry that is missing or incomplete lacks it.

use super::Gap;
use super::spool::{File, failed};
use crate::call::Call;
use crate::divergence;
use core::sync::atomic::Ordering::Relaxed;
use relive_rt::state::control;
use relive_sys::linux::syscall;
use relive_trace::mpi::marks::REGENERATED;

const HASH_BYTES: u64 = size_of::<u64>() as u64;

/// The size of the entry for a payload of `bytes`.
pub(super) fn entry_bytes(bytes: usize) -> u64 {
    HASH_BYTES + bytes as u64
}

/// Stores a payload that has just arrived, if the launcher wants that.
///
/// # Safety
/// The gap must have been filled.
pub(super) unsafe fn keep(call: &Call<'_>, gap: &Gap) {
    let path = &control::control_block().rank.spool.kept;
    if path[0].load(Relaxed) == 0 {
        return;
    }
    let written = File::open(&path.each_ref().map(|byte| byte.load(Relaxed)), syscall::O_WRONLY).and_then(|file| {
        // SAFETY: guaranteed by the caller.
        unsafe { file.write_payload(&gap.place, gap.offset + HASH_BYTES) }?;
        file.write(&gap.hash.to_le_bytes(), gap.offset)
    });
    if let Err(error) = written {
        failed(call, "store the regenerated messages", error);
    }
}

/// Fills a gap from the file.
///
/// # Safety
/// The gap's memory may be overwritten.
pub(super) unsafe fn read(call: &Call<'_>, gap: &Gap) {
    let control = control::control_block();
    let path = [&control.source[..control.source_len as usize], b"/", REGENERATED.as_bytes(), b"\0"].concat();
    let Gap { sender, offset, hash, place } = gap;
    let Ok(file) = File::open(&path, syscall::O_RDONLY) else {
        let rank = control.rank.number.load(Relaxed);
        divergence::impossible(
            call.pc,
            format_args!(
                "{} needs a message that only a replay of rank {sender} can supply; name the job's folder and add --rank \
                 {rank}",
                call.target.entry
            ),
        );
    };
    let mut kept = [0; size_of::<u64>()];
    // SAFETY: guaranteed by the caller.
    let is_whole = file.read(&mut kept, *offset)
        && u64::from_le_bytes(kept) == *hash
        && unsafe { file.read_payload(place, offset + HASH_BYTES) };
    if !is_whole {
        divergence::impossible(
            call.pc,
            format_args!(
                "{} needs a message of rank {sender} that the replay of the job has not reached; for another try, \
                 remove the file `{REGENERATED}` in this rank's folder",
                call.target.entry
            ),
        );
    }
}
