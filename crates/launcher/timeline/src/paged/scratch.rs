//! The temporary file that all paged lists share. It has no name, and is closed with the last list that uses it.

use super::{PAGE_ITEMS, Stored, Word};
use rustix::process::{Resource, getrlimit};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, PoisonError, Weak};

static FILE: Mutex<Weak<File>> = Mutex::new(Weak::new());

/// The pages of one list in the file.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    file: Option<Arc<File>>,
    /// The offsets of its extents. Each has twice the pages of the one before, so that this list stays short.
    extents: Vec<u64>,
}

fn page_bytes<T: Stored>() -> u64 {
    (PAGE_ITEMS * T::WORDS * size_of::<Word>()) as u64
}

fn create() -> Option<Arc<File>> {
    // `/tmp` is often kept in memory.
    let mut folders = std::env::var_os("TMPDIR").into_iter().chain(["/var/tmp".into(), "/tmp".into()]);
    folders.find_map(|folder| tempfile::tempfile_in(folder).ok()).map(Arc::new)
}

impl Scratch {
    fn place<T: Stored>(&self, page: usize) -> Option<(&File, u64)> {
        let extent = (page + 1).ilog2() as usize;
        let offset = self.extents.get(extent)? + (page + 1 - (1 << extent)) as u64 * page_bytes::<T>();
        Some((self.file.as_deref()?, offset))
    }

    fn add_extent(&mut self, bytes: u64) -> Option<()> {
        let mut shared = FILE.lock().unwrap_or_else(PoisonError::into_inner);
        let file = self.file.insert(shared.upgrade().or_else(create)?);
        *shared = Arc::downgrade(file);
        let offset = file.metadata().ok()?.len();
        // A file that grows beyond the limit raises `SIGXFSZ`.
        if getrlimit(Resource::Fsize).current.is_some_and(|limit| offset + bytes > limit) {
            return None;
        }
        file.set_len(offset + bytes).ok()?;
        self.extents.push(offset);
        Some(())
    }

    /// `None` if there is no room.
    pub(super) fn write<T: Stored>(&mut self, page: usize, items: &[T]) -> Option<()> {
        while self.place::<T>(page).is_none() {
            self.add_extent(page_bytes::<T>() << self.extents.len())?;
        }
        let mut words = vec![Word::default(); items.len() * T::WORDS];
        let mut at = 0;
        for item in items {
            item.store(&mut words, &mut at);
        }
        let (file, offset) = self.place::<T>(page)?;
        file.write_all_at(words.as_flattened(), offset).ok()
    }

    /// The `count` items that were written to `page`.
    pub(super) fn read<T: Stored>(&self, page: usize, count: usize) -> Vec<T> {
        if count == 0 {
            // Most lists never fill their first page.
            return Vec::with_capacity(if page == 0 { 0 } else { PAGE_ITEMS });
        }
        let (file, offset) = self.place::<T>(page).expect("a page leaves memory only after it was written");
        let mut words = vec![Word::default(); count * T::WORDS];
        file.read_exact_at(words.as_flattened_mut(), offset).expect("the temporary file has what was written to it");
        let mut at = 0;
        (0..count).map(|_| T::load(&words, &mut at)).collect()
    }
}
