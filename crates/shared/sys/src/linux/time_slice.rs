//! Requests a short scheduler time slice with `sched_setattr`. Only the launcher uses it.
//!
//! A thread with a short slice runs soon after it wakes, before other threads have used up theirs. That needs Linux
//! 6.12; older kernels accept the request and ignore it.

use crate::linux::syscall::{number, syscall6};

/// The shortest slice that the kernel grants, in nanoseconds.
const SHORT_SLICE_NS: u64 = 100_000;
const SCHED_OTHER: u32 = 0;

/// `struct sched_attr`, first version.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
struct Attributes {
    size: u32,
    policy: u32,
    flags: u64,
    nice: i32,
    priority: u32,
    slice: u64,
    deadline: u64,
    period: u64,
}

const SIZE: usize = size_of::<Attributes>();

/// A guard that gives the calling thread short time slices. Threads and processes that it starts meanwhile keep them
/// for good.
#[derive(Debug)]
pub struct ShortSlices {
    before: Option<Attributes>,
}

impl ShortSlices {
    /// Requests short slices, if the thread has the `SCHED_OTHER` policy and the kernel allows it.
    #[must_use]
    pub fn begin() -> Self {
        let before = get().filter(|it| it.policy == SCHED_OTHER && set(Attributes { slice: SHORT_SLICE_NS, ..*it }));
        Self { before }
    }
}

impl Drop for ShortSlices {
    fn drop(&mut self) {
        if let Some(before) = self.before {
            set(before);
        }
    }
}

fn get() -> Option<Attributes> {
    let mut attributes = Attributes::default();
    // SAFETY: the kernel writes at most `SIZE` bytes.
    let result = unsafe { syscall6(number::SCHED_GETATTR, 0, (&raw mut attributes).addr(), SIZE, 0, 0, 0) };
    (result == 0).then_some(attributes)
}

fn set(attributes: Attributes) -> bool {
    let attributes = Attributes { size: SIZE as u32, ..attributes };
    // SAFETY: the kernel reads as many bytes as the `size` field says.
    unsafe { syscall6(number::SCHED_SETATTR, 0, (&raw const attributes).addr(), 0, 0, 0, 0) == 0 }
}

#[cfg(test)]
mod tests {
    use super::{SCHED_OTHER, SHORT_SLICE_NS, ShortSlices, get};

    #[test]
    fn a_thread_has_short_slices_for_a_while() {
        std::thread::spawn(|| {
            let before = get().expect("sched_getattr succeeds");
            let short = ShortSlices::begin();
            let within = get().expect("sched_getattr succeeds");
            let granted = within.slice == SHORT_SLICE_NS;
            assert!(granted || before.policy != SCHED_OTHER || within.slice == before.slice);
            drop(short);
            let after = get().expect("sched_getattr succeeds");
            assert_eq!((after.policy, after.nice, after.slice), (before.policy, before.nice, before.slice));
        })
        .join()
        .expect("no panic");
    }
}
