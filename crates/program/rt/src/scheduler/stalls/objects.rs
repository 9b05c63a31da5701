//! Finds what a system call acts on, so that a hunt can pair it with the calls of other processes.

use crate::scheduler::footprint::text_at;
use relive_sys::linux::constants::open::S_IFMT;
use relive_sys::linux::constants::{O_ACCMODE, O_TRUNC, PAGE};
use relive_sys::linux::syscall::{self, number::CLOSE};
use relive_syscall_table::{Call, Order};
use relive_trace::control::scheduler::program_key;
use relive_trace::stalls::Kind;

/// The object of all signals and exits.
pub(super) const SIGNALS: u64 = 1;
/// That of all sockets, because the two ends of a connection have nothing in common.
const SOCKETS: u64 = 2;
/// The file type of a call that takes a path.
pub(super) const NAME: u32 = 1;
const SOCKET: u32 = 0o140_000;
const FOLDER: u32 = 0o040_000;
const AT_FDCWD: u32 = (-100i32).cast_unsigned();
const O_CREAT: usize = 0o100;
const PATH_BYTES: usize = 512;

/// How a call may affect another thread, or be affected by one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Effect {
    pub(super) kind: Kind,
    pub(super) object: u64,
    pub(super) file_type: u32,
}

pub(super) fn effect(row: &Call, number: usize, arguments: &[usize; 6]) -> Option<Effect> {
    let fixed = |kind, object| Some(Effect { kind, object, file_type: 0 });
    match row.order? {
        Order::Releases | Order::ReleasesDescriptor | Order::Exchanges | Order::ExchangesDescriptor => {
            on_descriptor(Kind::Release, number, arguments[0] as u32)
        }
        Order::Acquires => on_descriptor(Kind::Acquire, number, arguments[0] as u32),
        Order::ByOpenFlags(flags) if arguments[usize::from(flags)] & (O_ACCMODE | O_CREAT | O_TRUNC) != 0 => {
            on_name(Kind::Release, arguments)
        }
        Order::ChangesNames => on_name(Kind::Release, arguments),
        Order::Observes | Order::ByOpenFlags(_) => on_name(Kind::Acquire, arguments),
        Order::Awaits => fixed(Kind::Acquire, 0),
        Order::SendsSignal => fixed(Kind::Release, SIGNALS),
        Order::ReceivesSignal | Order::Reaps => fixed(Kind::Acquire, SIGNALS),
        _ => None,
    }
}

fn on_descriptor(kind: Kind, number: usize, fd: u32) -> Option<Effect> {
    let file = syscall::file_stat(fd)?;
    let file_type = file.mode & S_IFMT;
    let object = if file.is_regular() || file_type == FOLDER {
        // The `open` stands for these, which are most calls of a program's start.
        if kind == Kind::Acquire || number == CLOSE {
            return None;
        }
        syscall::path_of(fd, &mut [0; PATH_BYTES]).map_or(0, program_key)
    } else if file_type == SOCKET {
        SOCKETS
    } else if file.is_pipe() {
        file.identity[1]
    } else {
        0
    };
    Some(Effect { kind, object, file_type })
}

/// The path is the first argument, or follows the descriptor of a folder. Its last part names the object.
fn on_name(kind: Kind, arguments: &[usize; 6]) -> Option<Effect> {
    let is_descriptor = arguments[0] < PAGE || arguments[0] as u32 == AT_FDCWD;
    let object = program_key(text_at(arguments[usize::from(is_descriptor)], &mut [0; 512])?);
    Some(Effect { kind, object, file_type: NAME })
}
