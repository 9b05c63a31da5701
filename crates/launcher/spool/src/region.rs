//! The spool, and its mapped regions. The file has no name, and is closed when its last region is dropped.

use memmap2::{MmapOptions, MmapRaw, UncheckedAdvice};
use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create};
use rustix::process::{Resource, getrlimit};
use std::fs::{File, Permissions};
use std::ops::Range;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Each region is a mapping, of which Linux allows 65,530 by default.
const REGIONS_MAX: usize = 16_384;

static SPOOL: Mutex<Weak<File>> = Mutex::new(Weak::new());

/// The file that holds this process's long strings, while it has any.
pub fn spool() -> Option<Arc<File>> {
    SPOOL.lock().unwrap_or_else(PoisonError::into_inner).upgrade()
}

fn create() -> Option<Arc<File>> {
    // `/tmp` is often kept in memory.
    let mut folders = std::env::var_os("TMPDIR").into_iter().chain(["/var/tmp".into(), "/tmp".into()]);
    let on_disk = folders.find_map(|folder| tempfile::tempfile_in(folder).ok());
    let file = on_disk.or_else(|| memfd_create("relive-spool", MemfdFlags::CLOEXEC).map(File::from).ok())?;
    // A replayed process opens it through `/proc`, whatever the umask is.
    file.set_permissions(Permissions::from_mode(0o600)).ok()?;
    Some(Arc::new(file))
}

/// A part of the spool that belongs to one string.
#[derive(Debug)]
pub(crate) struct Region {
    file: Arc<File>,
    offset: u64,
    map: MmapRaw,
    written: usize,
}

impl Region {
    pub(crate) fn new(capacity: usize) -> Option<Self> {
        let capacity = capacity.next_multiple_of(crate::BLOCK_BYTES);
        let mut shared = SPOOL.lock().unwrap_or_else(PoisonError::into_inner);
        let file = shared.upgrade().or_else(create)?;
        *shared = Arc::downgrade(&file);
        let offset = file.metadata().ok()?.len();
        let end = offset + capacity as u64;
        // A file that grows beyond the limit raises `SIGXFSZ`.
        if Arc::strong_count(&file) > REGIONS_MAX || getrlimit(Resource::Fsize).current.is_some_and(|limit| end > limit)
        {
            return None;
        }
        let map = MmapOptions::new().offset(offset).len(capacity).map_raw_read_only(&*file).ok()?;
        file.set_len(end).ok()?;
        Some(Self { file, offset, map, written: 0 })
    }

    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    pub(crate) fn capacity(&self) -> usize {
        self.map.len()
    }

    #[inline]
    pub(crate) fn written(&self) -> &[u8] {
        // SAFETY: these bytes are mapped. Only `append` writes to this part of the file, and it borrows the region mutably.
        unsafe { std::slice::from_raw_parts(self.map.as_ptr(), self.written) }
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Option<()> {
        assert!(self.written + bytes.len() <= self.capacity(), "the bytes fit into the region");
        self.file.write_all_at(bytes, self.offset + self.written as u64).ok()?;
        self.written += bytes.len();
        Some(())
    }

    pub(crate) fn truncate(&mut self, kept: usize) {
        self.written = kept.min(self.written);
    }

    pub(crate) fn drop_pages(&self, range: Range<usize>) {
        assert!(range.end <= self.capacity(), "the range lies in the region");
        // SAFETY: the mapping is shared, so the next access finds the same bytes in the file.
        let _ = unsafe { self.map.unchecked_advise_range(UncheckedAdvice::DontNeed, range.start, range.len()) };
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        // If the file system has no holes, the space is freed when the file is closed.
        let _ = fallocate(
            &self.file,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            self.offset,
            self.capacity() as u64,
        );
    }
}
