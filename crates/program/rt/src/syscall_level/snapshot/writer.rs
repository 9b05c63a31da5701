//! The fork that writes a snapshot's private memory while the program goes on.
//!
//! It sends no signal when it ends, so the program's `wait` ignores it. If the program could notice it all the same, the
//! process writes its snapshots by itself, and pauses for longer.

use crate::environment::memory::snapshot as memory;
use crate::state::{allocator, control};
use crate::stream::snapshot_file::SnapshotFile;
use crate::syscall_level::is_replay;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::{AtomicBool, AtomicU32};
use relive_sys::linux::constants::neg_errno::EINTR;
use relive_sys::linux::constants::{WALL, WCLONE};
use relive_sys::linux::syscall::number::{
    CLONE, CLOSE_RANGE, EXECVE, EXECVEAT, SETNS, SETPGID, UNSHARE, WAIT4, WAITID,
};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::flight::Obstacle;

/// How often the process checks that its fork lives, until that has closed the descriptors.
const FORK_POLL_MS: u32 = 20;

/// The id of the fork until it is reaped, or 0.
static WRITER: AtomicU32 = AtomicU32::new(0);
static WOULD_BE_NOTICED: AtomicBool = AtomicBool::new(false);

/// Reaps the fork if it has ended, or once it has if the caller `waits`.
pub(crate) fn reap(waits: bool) {
    const WNOHANG: usize = 1;
    let options = if waits { WCLONE } else { WCLONE | WNOHANG };
    while let pid @ 1.. = WRITER.load(Relaxed)
        && !crate::state::vfork_child::is_child()
    {
        // SAFETY: the pointers are null.
        match unsafe { syscall6(WAIT4, pid as usize, 0, options, 0, 0, 0) } {
            0 => return,
            EINTR => {}
            _ => WRITER.store(0, Relaxed),
        }
    }
}

/// Called before each system call of the program that goes to the kernel.
#[inline]
pub(in crate::syscall_level) fn before_call(number: usize, &[first, _, third, fourth, ..]: &[usize; 6]) {
    /// `P_ALL` and `P_PGID`.
    const ANY_CHILD: [u32; 2] = [0, 2];
    let would_notice = match number {
        // The new image would inherit the child.
        EXECVE | EXECVEAT => return reap(true),
        WAIT4 => first as i32 <= 0 && third & (WCLONE | WALL) != 0,
        WAITID => ANY_CHILD.contains(&(first as u32)) && fourth & (WCLONE | WALL) != 0,
        // The fork could become the first process of a PID namespace, whose end is that of the namespace.
        UNSHARE | SETNS => true,
        _ => false,
    };
    if would_notice {
        WOULD_BE_NOTICED.store(true, Relaxed);
        reap(true);
    }
}

fn write(file: &mut SnapshotFile) -> Option<()> {
    memory::save_frozen(file)?;
    file.finish()
}

/// Completes the snapshot, or starts a fork that does. All signals must be blocked.
pub(super) fn finish(mut file: SnapshotFile) -> Option<()> {
    if is_replay() || WOULD_BE_NOTICED.load(Relaxed) {
        return write(&mut file);
    }
    reap(true);
    let is_forking = &control::process_slot().is_forking;
    is_forking.store(1, SeqCst);
    let mut pid = 0;
    // SAFETY: the child runs none of the program's code, and takes only locks that belong to the holder.
    allocator::around_fork(|| pid = unsafe { syscall6(CLONE, 0, 0, 0, 0, 0, 0) });
    if pid == 0 {
        run_fork(file, is_forking);
    }
    // Under a limit on processes or on memory, a longer pause is better than no history.
    let Ok(pid) = u32::try_from(pid) else { return write(&mut file) };
    WRITER.store(pid, Relaxed);
    // Until then the fork would keep a socket or a lock that the program closes.
    while is_forking.load(SeqCst) != 0 && WRITER.load(Relaxed) != 0 {
        syscall::futex_wait(is_forking, 1, Some(FORK_POLL_MS));
        reap(false);
    }
    Some(())
}

fn run_fork(mut file: SnapshotFile, is_forking: &AtomicU32) -> ! {
    let own = file.fd as usize;
    // SAFETY: the calls have no pointers, and this process uses no other descriptor.
    unsafe {
        let has_closed = (own == 0 || syscall6(CLOSE_RANGE, 0, own - 1, 0, 0, 0, 0) == 0)
            && syscall6(CLOSE_RANGE, own + 1, u32::MAX as usize, 0, 0, 0, 0) == 0;
        if !has_closed {
            syscall::exit_group(1);
        }
        // The snapshot is to survive a `kill` of the program's process group.
        syscall6(SETPGID, 0, 0, 0, 0, 0, 0);
    }
    is_forking.store(0, SeqCst);
    syscall::futex_wake(is_forking, 1);
    // If memory runs out, the kernel is to choose this process.
    if let Ok(fd) = u32::try_from(syscall::open(b"/proc/self/oom_score_adj\0", syscall::O_WRONLY)) {
        syscall::write(fd, b"1000");
    }
    if write(&mut file).is_none() {
        control::control_block().flight.meet(Obstacle::Files);
    }
    syscall::exit_group(0)
}
