//! The files that gdb may read through the server: the process's map, from which `gcore` works, and its mapped files.
//!
//! With `--serve-any-user` anyone can connect to a TCP port, so the server opens nothing that is not in the process's memory anyway.

use super::DebugError;
use super::target::{Debuggee, transfer};
use gdbstub::target::ext::host_io::{
    HostIo, HostIoClose, HostIoCloseOps, HostIoErrno, HostIoError, HostIoOpen, HostIoOpenFlags, HostIoOpenMode,
    HostIoOpenOps, HostIoPread, HostIoPreadOps,
};
use relive_processes::maps::Mapping;
use relive_processes::procfs;
use relive_sys::linux::syscall::{CODE_CACHE, RUNTIME_AREA};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

const OPEN_FILES_MAX: usize = 4096;

type Reply<T> = Result<T, HostIoError<DebugError>>;

/// Drops the runtime's own mappings, with their details, from the text of `maps` or `smaps`.
fn without_runtime(text: &[u8]) -> Vec<u8> {
    let mut is_kept = true;
    let keeps = |line: &&[u8]| {
        if let Some(mapping) = Mapping::parse(line) {
            let start = mapping.range.start as usize;
            is_kept = !RUNTIME_AREA.contains(&start) && !CODE_CACHE.contains(&start);
        }
        is_kept
    };
    text.split_inclusive(|&byte| byte == b'\n').filter(keeps).flatten().copied().collect()
}

impl Debuggee<'_> {
    fn contents(&self, name: &[u8]) -> Option<Vec<u8>> {
        let path = Path::new(OsStr::from_bytes(name));
        let tid = self.timeline.control_block()?.turns()[self.threads().next()? as usize].tid.load(Relaxed);
        let Some(own) = name.strip_prefix(format!("/proc/{}/", self.pid()).as_bytes()) else {
            let file = path.canonicalize().ok()?;
            return (path == self.stand_in || self.image()?.0.has_mapped(&file)).then(|| fs::read(file).ok())?;
        };
        let name = ["maps", "smaps", "coredump_filter", "cmdline"].into_iter().find(|it| it.as_bytes() == own)?;
        let text = fs::read(procfs::path(tid, name)).ok()?;
        Some(if name.ends_with("maps") { without_runtime(&text) } else { text })
    }
}

impl HostIo for Debuggee<'_> {
    fn support_open(&mut self) -> Option<HostIoOpenOps<'_, Self>> {
        Some(self)
    }

    fn support_close(&mut self) -> Option<HostIoCloseOps<'_, Self>> {
        Some(self)
    }

    fn support_pread(&mut self) -> Option<HostIoPreadOps<'_, Self>> {
        Some(self)
    }
}

impl HostIoOpen for Debuggee<'_> {
    fn open(&mut self, name: &[u8], flags: HostIoOpenFlags, _: HostIoOpenMode) -> Reply<u32> {
        if flags.bits() != HostIoOpenFlags::O_RDONLY.bits() {
            return Err(HostIoError::Errno(HostIoErrno::EROFS));
        }
        let free = (0..OPEN_FILES_MAX as u32).find(|number| !self.files.contains_key(number));
        let number = free.ok_or(HostIoError::Errno(HostIoErrno::EMFILE))?;
        self.files.insert(number, self.contents(name).ok_or(HostIoError::Errno(HostIoErrno::ENOENT))?);
        Ok(number)
    }
}

impl HostIoClose for Debuggee<'_> {
    fn close(&mut self, number: u32) -> Reply<()> {
        self.files.remove(&number).map(drop).ok_or(HostIoError::Errno(HostIoErrno::EBADF))
    }
}

impl HostIoPread for Debuggee<'_> {
    fn pread(&mut self, number: u32, count: usize, offset: u64, into: &mut [u8]) -> Reply<usize> {
        Ok(transfer(self.files.get(&number).ok_or(HostIoError::Errno(HostIoErrno::EBADF))?, offset, count, into))
    }
}
