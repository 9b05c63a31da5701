//! Passes the session's files as descriptors (`SCM_RIGHTS`) to recorded processes that cannot open them by name, such
//! as a server that has switched to another user, and its children.
//!
//! Requests arrive on an abstract Unix socket, which any local process can find. Only processes of the session and
//! their descendants get an answer.

use crate::control_block::ControlBlock;
use relive_processes::launch::Runtime;
use relive_processes::procfs;
use relive_processes::syscalls::pass_descriptor;
use relive_store::cutting::snapshot_path;
use relive_store::data_file::Series;
use relive_store::file_store::FileStore;
use relive_sys::linux::copy_file::{self, Shared};
use relive_sys::linux::syscall;
use relive_trace::control::IN_USE;
use relive_trace::control::disk;
use relive_trace::fd_passing::{FdRequest, REQUEST_BYTES, name};
use relive_trace::opened::OPENED;
use relive_trace::recording::inputs_name;
use relive_trace::saved_files;
use rustix::event::{EventfdFlags, PollFd, PollFlags, eventfd, poll};
use rustix::io::Errno;
use rustix::net::sockopt;
use std::ffi::CString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// How long a client may take to send its request. After that its connection is closed silently, and it gets no
/// descriptor.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// A bound on the walk up a process's ancestors, far above the depth of any real process tree.
const ANCESTORS_MAX: usize = 10_000;

/// The thread that serves descriptors. It stops when this value is dropped.
#[derive(Debug)]
pub struct FdServer {
    stop: Arc<OwnedFd>,
    thread: Option<JoinHandle<()>>,
}

impl FdServer {
    /// Starts serving the processes of the session whose data files are in `folder`.
    ///
    /// # Errors
    /// Any error from creating the socket or the thread. The session still works without the server, except for
    /// processes that switch to another user.
    pub fn start(shared: &Arc<ControlBlock>, series: Series, folder: &Path, runtime: &Runtime) -> io::Result<Self> {
        let address = SocketAddr::from_abstract_name(name(std::process::id()))?;
        let listener = UnixListener::bind_addr(&address)?;
        listener.set_nonblocking(true)?;
        let stop = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let (folder, runtime) = (folder.to_owned(), runtime.clone());
        let files = Files { shared: Arc::clone(shared), series, folder, runtime };
        let stopped = Arc::clone(&stop);
        let body = move || while next(&listener, stopped.as_fd(), &files) {};
        let thread = thread::Builder::new().name("relive-handing".to_owned()).spawn(body)?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for FdServer {
    fn drop(&mut self) {
        let _ = rustix::io::write(&self.stop, &1u64.to_ne_bytes());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Waits for one connection and answers it. Returns `false` when the server should stop.
fn next(listener: &UnixListener, stop: BorrowedFd<'_>, files: &Files) -> bool {
    let mut sources = [PollFd::from_borrowed_fd(stop, PollFlags::IN), PollFd::new(listener, PollFlags::IN)];
    match poll(&mut sources, None) {
        Err(Errno::INTR) => return true,
        Err(_) => return false,
        Ok(_) => {}
    }
    if !sources[0].revents().is_empty() {
        return false;
    }
    if let Ok((client, _)) = listener.accept() {
        // On an error the client sees its connection closed.
        let _ = answer(&client, files);
    }
    true
}

fn answer(mut client: &UnixStream, files: &Files) -> io::Result<()> {
    client.set_nonblocking(false)?;
    client.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let credentials = sockopt::socket_peercred(client)?;
    let client_pid = credentials.pid.as_raw_nonzero().get().unsigned_abs();
    if !files.is_session_process(client_pid) {
        return Ok(());
    }
    let mut request = [0; REQUEST_BYTES];
    client.read_exact(&mut request)?;
    let Some(wanted) = FdRequest::from_bytes(request) else { return Ok(()) };
    let file = files.open(wanted, client, client_pid)?;
    pass_descriptor(client.as_fd(), file.as_fd())
}

/// The files that the server can pass.
struct Files {
    shared: Arc<ControlBlock>,
    series: Series,
    folder: PathBuf,
    runtime: Runtime,
}

impl Files {
    /// Whether `pid` or one of its ancestors is the launcher or a registered process of the session. Ancestors count
    /// because a new image that asks for the control block has not registered yet.
    fn is_session_process(&self, pid: u32) -> bool {
        let slots = &self.shared.control().processes;
        let takes_part = |pid: u32| slots.iter().any(|s| s.state.load(Acquire) == IN_USE && s.pid.load(Acquire) == pid);
        let mut ancestors = std::iter::successors(Some(pid), |&pid| procfs::parent(pid)).take(ANCESTORS_MAX);
        ancestors.any(|pid| pid == std::process::id() || takes_part(pid))
    }

    fn open(&self, wanted: FdRequest, mut client: &UnixStream, client_pid: u32) -> io::Result<File> {
        let writing = || {
            let mut options = OpenOptions::new();
            options.write(true).mode(0o600);
            options
        };
        match wanted {
            FdRequest::Control => self.shared.descriptor().try_clone_to_owned().map(File::from),
            FdRequest::Starter => File::open(&self.runtime.starter),
            FdRequest::Library => File::open(&self.runtime.library),
            FdRequest::Data(image) => writing().read(true).open(self.series.path(&self.folder, image)),
            FdRequest::Inputs(image) => {
                writing().create(true).truncate(false).open(self.folder.join(inputs_name(image)))
            }
            FdRequest::Snapshot(segment) => {
                writing().read(true).create_new(true).open(snapshot_path(&self.folder, segment))
            }
            FdRequest::Spool => {
                let spool = relive_trace::spool::spool().ok_or(io::ErrorKind::NotFound)?;
                File::open(procfs::own_descriptor_path(&spool))
            }
            FdRequest::Opened => {
                writing().append(true).create(true).open(self.folder.join(OPENED.trim_start_matches('/')))
            }
            FdRequest::SavedFile { descriptor, path } => {
                let mut label = [0; saved_files::LABEL_BYTES];
                client.read_exact(&mut label)?;
                let label = label.split(|&byte| byte == 0).next().unwrap_or_default();
                self.save_copy(&procfs::descriptor_path(client_pid, descriptor), label, path)?;
                // The process may have no right to read the file itself: `O_PATH` needs none.
                File::open("/dev/null")
            }
        }
    }

    /// Saves a copy of a process's open file in the trace, as the process would do itself if it had access.
    /// `descriptor` is the file's path under `/proc`.
    fn save_copy(&self, descriptor: &str, label: &[u8], path: u64) -> io::Result<()> {
        // Opening any other kind of file may block or have side effects.
        if !fs::metadata(descriptor)?.is_file() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let file = File::open(descriptor)?;
        let fd = file.as_raw_fd() as u32;
        let stat = syscall::file_stat(fd).ok_or(io::ErrorKind::InvalidInput)?;
        let folder = CString::new(self.folder.as_os_str().as_bytes())?;
        let name = saved_files::Name::new(label, path, stat.version());
        let store = FileStore::of(&self.folder, self.runtime.cache());
        let store = CString::new(store.create().unwrap_or(Path::new("")).as_os_str().as_bytes())?;
        let is_required = label.is_empty() || saved_files::changed_since(stat.status_changed, self.shared.start()?);
        let reserve_bytes = disk::reserve_bytes(self.shared.control().flags, stat.size);
        let shared = Shared { fd, bytes: stat.size, store: &store, key: stat.key(), is_required, reserve_bytes };
        if copy_file::save_shared(&folder, name.as_bytes(), &shared) {
            Ok(())
        } else {
            self.shared.control().children.failed_copies.fetch_add(1, Relaxed);
            Err(io::ErrorKind::Other.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{FdServer, Files};
    use crate::control_block::{ControlBlock, Setup};
    use relive_processes::launch::Runtime;
    use relive_store::data_file::{Series, create_first};
    use relive_sys::linux::fd_passing::request_fd;
    use relive_sys::linux::syscall;
    use relive_trace::control::mode;
    use relive_trace::fd_passing::{FdRequest, name};
    use relive_trace::saved_files;
    use std::fs;
    use std::os::fd::AsRawFd;
    use std::sync::Arc;

    #[test]
    fn session_processes_get_only_the_session_files() {
        let folder = tempfile::tempdir().unwrap();
        let setup = Setup {
            mode: mode::RECORD,
            flags: 0,
            folder: folder.path(),
            source: folder.path(),
            thread_count: 0,
            plan_bytes: 0,
            races: None,
            cpuid: &[],
        };
        let shared = Arc::new(ControlBlock::new(&setup).unwrap());
        let data = Series::Recorded.path(folder.path(), 3);
        create_first(&data).unwrap();
        let library = folder.path().join("library");
        fs::write(&library, "code").unwrap();
        let runtime = Runtime { library: library.clone(), starter: "/nowhere".into() };
        let handing = FdServer::start(&shared, Series::Recorded, folder.path(), &runtime).unwrap();
        let own = std::process::id();
        let got = |wanted: FdRequest| request_fd(&name(own), own, &wanted.to_bytes());
        for text in [b"one ", b"two\n"] {
            let list = got(FdRequest::Opened).unwrap();
            assert_eq!(syscall::write(list, text), 4);
            syscall::close(list);
        }
        assert_eq!(fs::read(folder.path().join("opened.list")).unwrap(), b"one two\n");
        let (inputs, memory) = (got(FdRequest::Inputs(2)).unwrap(), got(FdRequest::Control).unwrap());
        assert!(folder.path().join("p00002.inputs").exists());
        assert_eq!(syscall::file_size(memory), shared.control().total_bytes.into());
        for (wanted, path) in [(FdRequest::Data(3), data.as_path()), (FdRequest::Library, &library)] {
            let same = fs::metadata(path).map(|metadata| metadata.len()).ok();
            let fd = got(wanted).unwrap();
            assert_eq!(syscall::file_size(fd), same);
            syscall::close(fd);
        }
        let (source, text) = (folder.path().join("made"), "ELF of another user");
        fs::write(&source, text).unwrap();
        let made = fs::File::open(&source).unwrap();
        fs::remove_file(&source).unwrap();
        let kept = |descriptor| {
            let label = saved_files::Name::new(b"made", 7, [0; 3]);
            request_fd(&name(own), own, &FdRequest::SavedFile { descriptor, path: 7 }.with_label(&label))
        };
        let same = kept(made.as_raw_fd() as u32).unwrap();
        assert_eq!(syscall::read(same, &mut [0; 8]), 0, "the launcher does not lend its right to read");
        syscall::close(same);
        let names = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        let copies: Vec<_> =
            names.filter(|path| saved_files::is_name(path.file_name().unwrap().to_str().unwrap())).collect();
        assert!(matches!(&copies[..], [copy] if fs::read_to_string(copy).unwrap() == text), "{copies:?}");
        let place = fs::File::open(folder.path()).unwrap();
        let others = [place.as_raw_fd() as u32, 9999].map(kept);
        assert_eq!(others, [None, None], "only regular files are copied");
        assert_eq!([FdRequest::Data(4), FdRequest::Starter].map(got), [None, None], "a missing file is not created");
        [inputs, memory].into_iter().for_each(syscall::close);
        assert_eq!(request_fd(&name(own), own, b"anything as long."), None);
        drop(handing);
        assert_eq!(got(FdRequest::Control), None);
    }

    #[test]
    fn init_is_not_a_session_process() {
        let setup = Setup {
            mode: mode::RECORD,
            flags: 0,
            folder: "/".as_ref(),
            source: "/".as_ref(),
            thread_count: 0,
            plan_bytes: 0,
            races: None,
            cpuid: &[],
        };
        let shared = Arc::new(ControlBlock::new(&setup).unwrap());
        let runtime = Runtime { library: "/".into(), starter: "/".into() };
        let files = Files { shared, series: Series::Recorded, folder: "/".into(), runtime };
        assert!(files.is_session_process(std::process::id()) && !files.is_session_process(1));
    }
}
