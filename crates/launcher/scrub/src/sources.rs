//! Follows the descriptors of a replay's processes, to learn which file, pipe or socket each input came from.

use crate::files::{Extent, Files};
use crate::records::{Log, Records, mapped_contents};
use relive_processes::redact;
use relive_trace::call_log::{Entry, Kind, WORKING_DIRECTORY};
use relive_trace::manifest::Manifest;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const PRIVATE_MODE: u32 = 0o100_600;

/// What the program has read through one or more descriptors.
#[derive(Debug, Default)]
pub(crate) struct Source {
    /// The path of a file.
    pub(crate) path: Option<PathBuf>,
    /// The descriptor that the program had from its start.
    pub(crate) inherited: Option<i64>,
    /// The program has created or emptied the file.
    pub(crate) is_own: bool,
    /// The file's mode, as the program's `fstat` has returned it.
    mode: Option<u32>,
    /// The address to which a socket is bound.
    address: Option<String>,
    peers: BTreeSet<String>,
    /// The sources whose data the kernel has moved into this one.
    filled_from: BTreeSet<usize>,
    /// The data, by the process that has read it.
    pub(crate) reads: BTreeMap<u64, Vec<Extent>>,
}

impl Source {
    /// Whether only the owner may read the file, and the program has not written it itself.
    fn is_private(&self) -> bool {
        let is_kernels = |path: &Path| {
            ["/proc", "/sys", "/dev"].iter().any(|folder| path.starts_with(folder)) && !path.starts_with("/dev/shm")
        };
        self.mode.is_some_and(redact::is_private)
            && !self.is_own
            && (self.path.is_some() || self.inherited.is_some())
            && !self.path.as_deref().is_some_and(is_kernels)
    }
}

/// The sources of a process's descriptors, each with the thread that has opened it. A parallel replay does not order the
/// calls of threads that use one number in turn, so a descriptor may have several for a while.
type Table = BTreeMap<i64, Vec<(u64, usize)>>;

/// All that a replay's log says about the inputs.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    pub(crate) all: Vec<Source>,
    by_path: BTreeMap<PathBuf, usize>,
    inherited: BTreeMap<i64, usize>,
    /// By process id.
    tables: BTreeMap<u64, Table>,
    /// By thread: the old path of the `rename` that it is making.
    renamed: BTreeMap<u64, PathBuf>,
}

impl Sources {
    pub(crate) fn of(log: &Log, mut records: Records<'_>, files: &Files, manifest: &Manifest) -> io::Result<Self> {
        let mut sources = Self::default();
        let folder = sources.add(Source { path: Some(manifest.folder.as_path().to_owned()), ..Source::default() });
        sources.inherited.insert(WORKING_DIRECTORY, folder);
        for (descriptor, path) in &manifest.private_inputs {
            let (path, inherited) = (Some(path.as_path().to_owned()), i64::from(*descriptor));
            let source =
                sources.add(Source { path, inherited: Some(inherited), mode: Some(PRIVATE_MODE), ..Source::default() });
            sources.inherited.insert(inherited, source);
        }
        // The entry after which each process was forked.
        let mut forks = BTreeMap::new();
        log.entries().for_each(|(_, entry, _)| _ = forks.entry(entry.pid).or_insert(entry.previous));
        let forks: BTreeSet<(u64, u64)> = forks.into_iter().map(|(pid, previous)| (previous, pid)).collect();
        for (end, entry, bytes) in log.entries() {
            if matches!(entry.kind, Kind::Read | Kind::Map) {
                let data = records.data((entry.thread, entry.rest))?;
                let is_one_piece = manifest.quirks().stores_mappings_in_one_piece;
                let data =
                    if entry.kind == Kind::Map { mapped_contents(files, data, is_one_piece)? } else { vec![data] };
                let source = sources.find(&entry, entry.values[0]);
                sources.all[source].reads.entry(entry.pid).or_default().extend(data);
            } else {
                sources.follow(&entry, bytes);
            }
            for &(_, child) in forks.range((end, 0)..(end + 1, 0)) {
                sources.tables.insert(child, sources.tables.get(&entry.pid).cloned().unwrap_or_default());
            }
        }
        // If the program has not asked for a file's mode, the present one counts. A file that is gone may have been private,
        // unless an earlier pack has decided that.
        for source in sources.all.iter_mut().filter(|source| source.mode.is_none() && !manifest.scrubbed) {
            source.mode = source.path.as_ref().map(|path| path.metadata().map_or(PRIVATE_MODE, |found| found.mode()));
        }
        Ok(sources)
    }

    fn add(&mut self, source: Source) -> usize {
        self.all.push(source);
        self.all.len() - 1
    }

    fn bindings(&mut self, entry: &Entry, descriptor: i64) -> &mut Vec<(u64, usize)> {
        self.tables.entry(entry.pid).or_default().entry(descriptor).or_default()
    }

    fn bind(&mut self, entry: &Entry, descriptor: i64, source: usize) {
        let bindings = self.bindings(entry, descriptor);
        let replaces = descriptor == WORKING_DIRECTORY || entry.kind == Kind::Duplicate;
        bindings.retain(|&(thread, _)| thread != entry.thread && !replaces);
        bindings.push((entry.thread, source));
    }

    fn find(&mut self, entry: &Entry, descriptor: i64) -> usize {
        let bindings = self.bindings(entry, descriptor);
        if let Some(&(_, source)) = bindings.iter().find(|&&(thread, _)| thread == entry.thread).or(bindings.last()) {
            return source;
        }
        if !self.inherited.contains_key(&descriptor) {
            let source = self.add(Source { inherited: Some(descriptor), ..Source::default() });
            self.inherited.insert(descriptor, source);
        }
        self.inherited[&descriptor]
    }

    fn path(&mut self, entry: &Entry, folder: i64, name: &[u8]) -> PathBuf {
        let folder = self.find(entry, folder);
        self.all[folder].path.as_deref().unwrap_or(Path::new("")).join(OsStr::from_bytes(name)).components().collect()
    }

    fn open(&mut self, entry: &Entry, name: &[u8]) {
        /// `O_EXCL`, `O_TRUNC` and `O_TMPFILE`
        const EMPTY: i64 = 0o200 | 0o1000 | 0o20_000_000;
        let [descriptor, folder, flags] = entry.values;
        let (path, is_own) = (self.path(entry, folder, name), flags & EMPTY != 0);
        let known = self.by_path.get(&path).copied().filter(|_| !is_own);
        let source =
            known.unwrap_or_else(|| self.add(Source { path: Some(path.clone()), is_own, ..Source::default() }));
        self.by_path.insert(path, source);
        self.bind(entry, descriptor, source);
    }

    fn follow(&mut self, entry: &Entry, bytes: &[u8]) {
        let [first, second, third] = entry.values;
        match entry.kind {
            Kind::Open => self.open(entry, bytes),
            Kind::Create => {
                let source = self.add(Source::default());
                self.bind(entry, first, source);
                self.bind(entry, second, source);
            }
            Kind::Accept => {
                let listener = self.find(entry, second);
                let source = self.add(Source { address: self.all[listener].address.clone(), ..Source::default() });
                self.bind(entry, first, source);
            }
            Kind::Duplicate => {
                let source = self.find(entry, second);
                self.bind(entry, first, source);
            }
            Kind::Close => {
                let bindings = self.bindings(entry, first);
                let own = bindings.iter().position(|&(thread, _)| thread == entry.thread).unwrap_or(0);
                bindings.drain(own..bindings.len().min(own + 1));
            }
            Kind::Address => {
                let source = self.find(entry, first);
                let source = &mut self.all[source];
                if second == 0 { source.peers.extend(address(bytes)) } else { source.address = address(bytes) }
            }
            Kind::Status => {
                let source = self.find(entry, first);
                let source = &mut self.all[source];
                // All that is read later of an empty file has been written meanwhile.
                source.is_own |= third == 0 && source.mode.is_none() && source.reads.is_empty();
                source.mode.get_or_insert(second as u32);
            }
            Kind::RenameFrom => {
                let path = self.path(entry, first, bytes);
                self.renamed.insert(entry.thread, path);
            }
            Kind::RenameTo => {
                let path = self.path(entry, first, bytes);
                match self.renamed.remove(&entry.thread).and_then(|old| self.by_path.remove(&old)) {
                    Some(source) => self.by_path.insert(path, source),
                    None => self.by_path.remove(&path),
                };
            }
            Kind::Transfer => {
                let (to, from) = (self.find(entry, first), self.find(entry, second));
                self.all[to].filled_from.insert(from);
            }
            Kind::Read | Kind::Map | Kind::Write | Kind::Mismatch | Kind::Argument | Kind::Variable => {}
        }
    }

    /// The private file whose data a source has: the source itself, or one that the kernel has copied into it.
    pub(crate) fn private_origin(&self, source: usize) -> Option<usize> {
        let (mut seen, mut left) = (BTreeSet::new(), vec![source]);
        while let Some(next) = left.pop() {
            if self.all[next].is_private() {
                return Some(next);
            }
            left.extend(self.all[next].filled_from.iter().filter(|&&from| seen.insert(from)));
        }
        None
    }

    /// Whom the program has read from through sockets.
    pub(crate) fn peers(&self) -> BTreeSet<String> {
        let mut peers = BTreeSet::new();
        for source in self.all.iter().filter(|source| !source.reads.is_empty()) {
            let clients = source.address.iter().filter(|_| source.peers.is_empty());
            peers.extend(source.peers.iter().cloned().chain(clients.map(|address| format!("clients of {address}"))));
        }
        peers
    }
}

/// A `sockaddr` as text. Other families, such as netlink, have no peer outside the kernel.
fn address(bytes: &[u8]) -> Option<String> {
    const AF_UNIX: u16 = 1;
    const AF_INET: u16 = 2;
    const AF_INET6: u16 = 10;
    let (family, rest) = bytes.split_first_chunk()?;
    let port = || Some(u16::from_be_bytes(*rest.first_chunk()?));
    match (u16::from_le_bytes(*family), rest) {
        (AF_INET, _) => {
            Some(SocketAddr::from((Ipv4Addr::from(*rest.get(2..)?.first_chunk::<4>()?), port()?)).to_string())
        }
        (AF_INET6, _) => {
            Some(SocketAddr::from((Ipv6Addr::from(*rest.get(6..)?.first_chunk::<16>()?), port()?)).to_string())
        }
        (AF_UNIX, [0, name @ ..]) => Some(format!("@{}", String::from_utf8_lossy(name).trim_end_matches('\0'))),
        (AF_UNIX, path) => Some(String::from_utf8_lossy(path.split(|&byte| byte == 0).next()?).into_owned()),
        _ => None,
    }
}
