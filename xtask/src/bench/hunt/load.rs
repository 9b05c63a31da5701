//! Busy loops beside the benchmark.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Spins until it is dropped. Threads, unlike processes, cannot outlive the benchmark or count as its children's time.
pub(super) struct BusyLoops(Arc<AtomicBool>);

impl BusyLoops {
    pub(super) fn start(count: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        for _ in 0..count {
            let stop = Arc::clone(&stop);
            // No `spin_loop`: a hypervisor takes the processor away from a loop of `pause`.
            std::thread::spawn(move || while !std::hint::black_box(stop.load(Ordering::Relaxed)) {});
        }
        Self(stop)
    }
}

impl Drop for BusyLoops {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
