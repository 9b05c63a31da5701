//! The system calls that the launcher needs and `rustix` lacks, as safe functions.
//!
//! # Safety
//! Each call gets only integers, or pointers to local values of the sizes that the kernel expects.
#![expect(unsafe_code, reason = "rustix does not wrap these system calls")]

use linux_raw_sys::general;
use relive_sys::linux::syscall::{getpid, syscall6};
use rustix::io::Errno;
use std::io::{IoSlice, IoSliceMut};
use std::os::fd::BorrowedFd;
use std::os::fd::{AsFd, FromRawFd, OwnedFd};
use std::time::Duration;

/// The bit of [`personality`] that switches address randomisation off.
pub const ADDR_NO_RANDOMIZE: u32 = 0x0004_0000;
/// With this value [`personality`] changes nothing.
pub const QUERY_PERSONALITY: u32 = u32::MAX;

// Requests of `ptrace(2)`.
const PTRACE_GETREGS: u32 = 12;
const PTRACE_DETACH: u32 = 17;
const PTRACE_SEIZE: u32 = 0x4206;
const PTRACE_INTERRUPT: u32 = 0x4207;

/// Makes a system call.
///
/// # Safety
/// The call must be harmless to this process's memory with these arguments.
unsafe fn call<const COUNT: usize>(number: u32, given: [usize; COUNT]) -> Result<usize, Errno> {
    let argument = |index: usize| given.get(index).copied().unwrap_or(0);
    // SAFETY: the caller vouches for the arguments.
    let result = unsafe {
        syscall6(number as usize, argument(0), argument(1), argument(2), argument(3), argument(4), argument(5))
    };
    usize::try_from(result).map_err(|_| Errno::from_raw_os_error(-result as i32))
}

/// The CPU time of this process, and of the descendants that have ended and been waited for.
pub fn cpu_time() -> Duration {
    let of = |who: i32| {
        let mut usage = [0u64; size_of::<general::rusage>() / 8];
        // SAFETY: the kernel writes a `struct rusage`. The call fails only for other arguments.
        let _ = unsafe { call(general::__NR_getrusage, [who as usize, usage.as_mut_ptr().expose_provenance()]) };
        let [user_s, user_us, system_s, system_us, ..] = usage;
        Duration::from_secs(user_s + system_s) + Duration::from_micros(user_us + system_us)
    };
    of(general::RUSAGE_SELF.cast_signed()) + of(general::RUSAGE_CHILDREN)
}

/// Brings up the loopback interface of a new network namespace.
pub(crate) fn start_loopback() -> Result<(), Errno> {
    const SIOCSIFFLAGS: usize = 0x8914;
    const IFF_UP: u64 = 1;
    let socket = rustix::net::socket(rustix::net::AddressFamily::INET, rustix::net::SocketType::DGRAM, None)?;
    let request = [u16::from_le_bytes(*b"lo").into(), 0, IFF_UP, 0, 0];
    let fd = std::os::fd::AsRawFd::as_raw_fd(&socket) as usize;
    // SAFETY: the kernel reads a `struct ifreq`.
    unsafe { call(general::__NR_ioctl, [fd, SIOCSIFFLAGS, request.as_ptr().expose_provenance()]) }.map(drop)
}

/// What `strerror` says of `errno`.
pub fn describe(errno: Errno) -> String {
    let text = errno.to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// Sets the execution domain of the calling thread, and returns the previous one.
///
/// # Errors
/// If a seccomp profile forbids the value.
pub fn personality(persona: u32) -> Result<u32, Errno> {
    // SAFETY: the argument is an integer, and takes effect at the next `execve`.
    unsafe { call(general::__NR_personality, [persona as usize]) }.map(|before| before as u32)
}

/// Copies one byte within this process with `process_vm_readv`.
pub(crate) fn try_process_vm_readv() -> Result<(), Errno> {
    let mut to = [0];
    copy_within_process(general::__NR_process_vm_readv, &[0], &mut to)
}

/// The same with `process_vm_writev`.
pub(crate) fn try_process_vm_writev() -> Result<(), Errno> {
    let mut to = [0];
    copy_within_process(general::__NR_process_vm_writev, &[0], &mut to)
}

fn copy_within_process(number: u32, from: &[u8], to: &mut [u8]) -> Result<(), Errno> {
    let from = IoSlice::new(from);
    let to = IoSliceMut::new(to);
    let from = (&raw const from).expose_provenance();
    let to = (&raw const to).expose_provenance();
    let (local, remote) = if number == general::__NR_process_vm_readv { (to, from) } else { (from, to) };
    // SAFETY: both slice types have the layout of `iovec`, and either call writes only to the slice `to`.
    unsafe { call(number, [getpid() as usize, local, 1, remote, 1]) }.map(drop)
}

/// A signal that was read from a [`signalfd`].
pub(crate) struct Received {
    pub(crate) number: i32,
    /// Its `si_code`.
    pub(crate) code: i32,
    /// The process that has sent it, or 0.
    pub(crate) sender: u32,
}

/// Creates a non-blocking descriptor for the signals in `mask`, which has bit 0 for signal 1.
pub(crate) fn signalfd(mask: u64) -> Result<OwnedFd, Errno> {
    const NEW: usize = usize::MAX;
    let flags = (general::O_CLOEXEC | general::O_NONBLOCK) as usize;
    // SAFETY: the kernel reads the mask, whose size is given.
    let fd = unsafe {
        call(general::__NR_signalfd4, [NEW, (&raw const mask).expose_provenance(), size_of::<u64>(), flags])
    }?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

/// Takes the next pending signal from a [`signalfd`].
pub(crate) fn read_signal(source: impl AsFd) -> Option<Received> {
    /// The number of 32-bit words in a `signalfd_siginfo`.
    const WORDS: usize = 32;
    let mut info = [[0; size_of::<i32>()]; WORDS];
    rustix::io::read(source, info.as_flattened_mut()).ok()?;
    let [number, _errno, code, sender, ..] = info.map(i32::from_ne_bytes);
    Some(Received { number, code, sender: sender.cast_unsigned() })
}

/// Sends `descriptor` to the peer of `socket`. It never waits, because a peer may never read.
///
/// # Errors
/// As for `sendmsg`.
pub fn pass_descriptor(socket: BorrowedFd<'_>, descriptor: BorrowedFd<'_>) -> std::io::Result<()> {
    use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
    let mut space = [std::mem::MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut passed = SendAncillaryBuffer::new(&mut space);
    let descriptors = [descriptor];
    passed.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(socket, &[std::io::IoSlice::new(&[0])], &mut passed, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?;
    Ok(())
}

/// Sends a process any signal, also a real-time one, for which rustix has no safe type. Errors are ignored.
pub fn kill(pid: u32, number: i32) {
    // SAFETY: the call has no pointers.
    let _ = unsafe { call(general::__NR_kill, [pid as usize, number as usize]) };
}

/// Where a thread is.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// Its program counter.
    pub pc: u64,
    /// Its stack pointer.
    pub stack: u64,
}

/// Stops the running thread `tid` of another process with ptrace for a moment, to see where it is.
///
/// # Errors
/// If the thread is gone or cannot be traced.
pub fn position_of_running(tid: u32) -> Result<Position, Errno> {
    /// The number of words in a `user_regs_struct`, and the places of two of them.
    const REGISTERS: usize = 27;
    const RIP: usize = 16;
    const RSP: usize = 19;
    let tid = tid as usize;
    // SAFETY: without an address and data, these requests touch no memory of this process.
    let request = |request: u32| unsafe { call(general::__NR_ptrace, [request as usize, tid]) };
    // SAFETY: without pointers for the status and the usage, `wait4` writes nothing.
    let wait = || unsafe { call(general::__NR_wait4, [tid, 0, general::__WALL as usize]) };
    let mut registers = [0u64; REGISTERS];
    let into = registers.as_mut_ptr().expose_provenance();
    // SAFETY: the kernel writes one `user_regs_struct`, which has the size of `registers`.
    let read = || unsafe { call(general::__NR_ptrace, [PTRACE_GETREGS as usize, tid, 0, into]) };
    request(PTRACE_SEIZE)?;
    let result = request(PTRACE_INTERRUPT).and_then(|_| wait()).and_then(|_| read());
    let _ = request(PTRACE_DETACH);
    result.map(|_| Position { pc: registers[RIP], stack: registers[RSP] })
}

/// Sends a signal to the calling thread.
#[cfg(test)]
pub(crate) fn raise(signal: rustix::process::Signal) {
    use relive_sys::linux::syscall::{gettid, tgkill};
    assert_eq!(tgkill(getpid(), gettid(), signal.as_raw().cast_unsigned()), 0);
}
