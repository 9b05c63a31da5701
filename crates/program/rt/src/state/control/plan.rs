//! The plan of a replay, and the launcher's spool, which holds the plan's long streams.

use super::control_block;
use crate::state::launcher_fds;
use crate::state::path::Path;
use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_sys::linux::constants::PROT_READ;
use relive_sys::linux::syscall;
use relive_trace::fd_passing::FdRequest;
use relive_trace::plan::{IN_SPOOL, PLAN_MAGIC, PlanHeader, PlanProcess, PlanThread};

/// The unit in which the pages of the spool are dropped.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;

/// The address of the spool, or 0.
static SPOOL: AtomicUsize = AtomicUsize::new(0);

/// Maps the spool, if the session has one. Returns whether the whole plan is mapped then.
pub(super) fn map_spool() -> bool {
    if control_block().thread_count == 0 || plan().header.spool_bytes == 0 {
        return true;
    }
    let PlanHeader { spool, spool_bytes, .. } = plan().header;
    let opened = launcher_fds::open(Path::of_launcher(spool).as_bytes(), syscall::O_RDONLY, FdRequest::Spool);
    let Ok(fd) = u32::try_from(opened) else { return false };
    let address = syscall::mmap_with(PROT_READ, spool_bytes as usize, syscall::MAP_SHARED, fd as i32, 0);
    syscall::close(fd);
    SPOOL.store(address.max(0) as usize, Relaxed);
    address > 0
}

/// Notes that a reader has moved over these bytes of the plan, so that a replay's memory does not grow with its trace.
#[inline(always)]
pub(crate) fn passed(read: Range<*const u8>) {
    if read.start.addr() ^ read.end.addr() >= BLOCK_BYTES {
        drop_blocks(read.start.addr(), read.end.addr());
    }
}

#[cold]
#[inline(never)]
fn drop_blocks(start: usize, end: usize) {
    let spool = SPOOL.load(Relaxed);
    if spool != 0 && start.wrapping_sub(spool) < plan().header.spool_bytes as usize {
        // The last record of the block before may have been read after its pages were dropped.
        let first = (start - start % BLOCK_BYTES - BLOCK_BYTES).max(spool);
        // SAFETY: the range lies in a shared mapping of a file, so the next access finds the same bytes.
        unsafe { syscall::drop_pages(first, end - end % BLOCK_BYTES - first) };
    }
}

/// A bounds-checked view of the replay plan, which the launcher has put into the control block.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    bytes: &'static [u8],
    header: PlanHeader,
}

/// The plan of this replay.
///
/// # Panics
/// If the control block holds no plan, which is a bug and not bad input.
pub fn plan() -> Plan {
    let control = control_block();
    let (offset, total) = (control.plan_offset as usize, control.total_bytes as usize);
    assert!(offset + size_of::<PlanHeader>() <= total, "the control block holds a plan");
    // SAFETY: inside the mapping, as just checked; the launcher doesn't write it while processes run.
    let bytes =
        unsafe { core::slice::from_raw_parts(core::ptr::from_ref(control).cast::<u8>().add(offset), total - offset) };
    // SAFETY: the plan starts at a multiple of 64 and is large enough.
    let header = unsafe { *bytes.as_ptr().cast::<PlanHeader>() };
    assert!(header.magic == PLAN_MAGIC, "the plan starts with its magic");
    Plan { bytes, header }
}

impl Plan {
    fn table<T>(&self, offset: u64, count: u64) -> &'static [T] {
        let bytes = &self.bytes[offset as usize..][..count as usize * size_of::<T>()];
        assert!(bytes.as_ptr().addr().is_multiple_of(align_of::<T>()), "a table of the plan is aligned");
        // SAFETY: in bounds and aligned as just checked; T is plain data of the plan's schema.
        unsafe { core::slice::from_raw_parts(bytes.as_ptr().cast(), count as usize) }
    }

    fn string(&self, offset: u64, length: u64) -> &'static [u8] {
        if offset & IN_SPOOL == 0 {
            return &self.bytes[offset as usize..][..length as usize];
        }
        // SAFETY: a process attaches only if it can map the spool, and the launcher never changes the plan's strings.
        let spool =
            unsafe { core::slice::from_raw_parts(SPOOL.load(Relaxed) as *const u8, self.header.spool_bytes as usize) };
        &spool[(offset - IN_SPOOL) as usize..][..length as usize]
    }

    /// The thread with which the process begins that the launcher starts.
    pub fn first_thread(&self) -> u32 {
        self.header.first_thread
    }

    /// The contents of an image's inputs file; empty if the runtime reads the file itself.
    pub fn inputs(&self, process: &PlanProcess) -> &'static [u8] {
        self.string(process.inputs_offset, process.inputs_len)
    }

    /// The description of the snapshot from which an image is restored; empty if it starts as it did in the recording.
    pub fn snapshot(&self, process: &PlanProcess) -> &'static [u8] {
        self.string(process.snapshot_offset, process.snapshot_len)
    }

    /// The recorded thread with this index.
    pub fn thread(&self, index: u32) -> &'static PlanThread {
        &self.table(self.header.threads_offset, self.header.thread_count as u64)[index as usize]
    }

    /// All process images, by index.
    pub fn processes(&self) -> &'static [PlanProcess] {
        self.table(self.header.processes_offset, self.header.process_count as u64)
    }

    /// The recorded process image with this index.
    pub fn process(&self, index: u32) -> &'static PlanProcess {
        &self.processes()[index as usize]
    }

    /// How many process images there are.
    pub fn process_count(&self) -> u32 {
        self.header.process_count
    }

    /// The stream of a thread.
    pub fn stream(&self, thread: &PlanThread) -> &'static [u8] {
        self.string(thread.stream_offset, thread.stream_len)
    }

    /// The derived order of a thread; empty if none is known.
    pub fn derived(&self, thread: &PlanThread) -> &'static [u8] {
        self.string(thread.derived_offset, thread.derived_len)
    }

    /// The events of a thread at which the race detector must end a segment; empty if they are not known.
    pub fn edge_sources(&self, thread: &PlanThread) -> &'static [u8] {
        self.string(thread.sources_offset, thread.sources_len)
    }

    /// The prepared MPI log of a thread; empty if it has none.
    pub fn mpi_log(&self, thread: &PlanThread) -> &'static [u8] {
        self.string(thread.mpi_offset, thread.mpi_len)
    }

    /// The schedule of a thread; empty unless it ran under the serial scheduler.
    pub fn schedule(&self, thread: &PlanThread) -> &'static [u8] {
        self.string(thread.schedule_offset, thread.schedule_len)
    }

    /// The index of a thread's child, if the recording has one with this number.
    pub fn child(&self, parent: u32, number: u32) -> Option<u32> {
        let parent = self.thread(parent);
        let children: &[u32] = self.table(parent.children_offset, parent.children_count);
        children.get(number as usize).copied().filter(|&c| c != relive_trace::layout::NONE)
    }
}
