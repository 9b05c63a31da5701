//! Keeps signals from killing the launcher while it spawns a program.
//!
//! The program inherits the spawning thread's signal mask, so the launcher cannot block the signals at that moment. It
//! installs a handler instead: `execve` resets that to the default action, and signals that were ignored stay ignored.

use crate::linux::signal::{Context, Info, queue};
use crate::linux::syscall::number::RT_SIGACTION;
use crate::linux::syscall::{self, syscall6};
use crate::linux::syscall_dispatch::{KernelAction, action_of};
use core::sync::atomic::{AtomicU64, Ordering};

const SIGNALS: usize = 65;
/// For each signal number, the `si_code` of its last arrival, combined with [`ARRIVED`].
static CODES: [AtomicU64; SIGNALS] = [const { AtomicU64::new(0) }; SIGNALS];
const ARRIVED: u64 = 1 << 32;

/// A guard that catches and remembers signals whose default action would end the process.
#[derive(Debug)]
pub struct SpawnSignalGuard<'a> {
    numbers: &'a [i32],
    before: [bool; SIGNALS],
}

impl<'a> SpawnSignalGuard<'a> {
    /// Starts catching those signals in `numbers` that have the default action.
    pub fn begin(numbers: &'a [i32]) -> Self {
        let mut before = [false; SIGNALS];
        for &number in numbers {
            before[number as usize] = is_default(number);
            if before[number as usize] {
                set_action(number, &action_of(note));
            }
        }
        Self { numbers, before }
    }
}

impl Drop for SpawnSignalGuard<'_> {
    /// Restores the default actions and re-queues each signal that arrived. The signals must be blocked again by now.
    fn drop(&mut self) {
        let (pid, tid) = (syscall::getpid(), syscall::gettid());
        for &number in self.numbers.iter().filter(|&&number| self.before[number as usize]) {
            set_action(number, &KernelAction::DEFAULT);
            let arrived = CODES[number as usize].swap(0, Ordering::AcqRel);
            if arrived & ARRIVED != 0 {
                queue(pid, tid, &Info::new(number, arrived as u32 as i32));
            }
        }
    }
}

unsafe extern "C" fn note(number: i32, info: *mut Info, _context: *mut Context) {
    // SAFETY: the kernel passes this signal's `siginfo_t`.
    let code = unsafe { (*info).code };
    CODES[number as usize].store(ARRIVED | u64::from(code as u32), Ordering::Release);
}

fn is_default(number: i32) -> bool {
    let mut action = [0usize; 4];
    // SAFETY: without a new action, the kernel only writes the four words of the old one.
    unsafe { syscall6(RT_SIGACTION, number as usize, 0, (&raw mut action).addr(), 8, 0, 0) == 0 && action[0] == 0 }
}

fn set_action(number: i32, action: &KernelAction) {
    // SAFETY: the kernel reads the action, whose handler only stores to a static.
    unsafe { syscall6(RT_SIGACTION, number as usize, core::ptr::from_ref(action).addr(), 0, 8, 0, 0) };
}
