//! Generates `docs/system-calls.md` from the tables. A test checks that the file is up to date.

use crate::refusals::is_refused_by_kernels;
use crate::requests::TIOCLINUX;
use crate::requests::ethtool::SIOCETHTOOL;
use crate::{Bytes, Call, Effect, FIRST_NUMBERS, LATER_NUMBERS, Output, Request, Resolved, Treatment, When, find};
use core::fmt::{self, Debug, Display, Formatter};

const HEAD: &str = "\
# How system calls are recorded and replayed

This page is generated from the tables in `crates/shared/syscall-table/src`. After changing them, regenerate it with

```
RELIVE_WRITE_DOCS=1 cargo test -p relive-syscall-table
```

Each system call of x86-64 Linux has one treatment; a test compares names and numbers with the system's header.

A call or request that is not listed here is executed, and then:

| case | what is recorded |
|---|---|
| it fails | the error |
| an ioctl whose number encodes a size (`_IOR`, `_IOW`, `_IOWR`) | the result, and that many bytes if the kernel wrote them |
| an ioctl whose argument is not an address | the result |
| any other success | nothing: the recording ends with a message |

The recording also ends if the kernel may have written more than the encoded size: the bytes after the structure have \
changed, or a structure that the kernel reads holds an address.

A recording prints one line for each call that it refuses, once in each process. There is no line where the kernel gives \
the same error (marked *silent*), for `clone3` with `CLONE_VM` (libc falls back to `clone`), or for `copy_file_range` to relive's own \
standard output or error. That call fails with EINVAL there, like `sendfile` and `splice`, so that the program writes \
the bytes itself.

Nor is there a line for a *probe*: a call of `io_uring_setup` or `io_setup` after which the thread turns to a substitute. Its \
next call then builds or runs a loop that waits for descriptors (`epoll`, `poll`, `select`, `eventfd`, `pipe`, `signalfd`, \
`timerfd_create`), or is a `pread` or `pwrite`. Calls on memory, locks and clocks in between do not count.

Arguments are numbered from zero. Unless stated otherwise, memory is written if the call succeeded and the pointer \
is not null.

";

const PROPERTIES_HEAD: &str = "
## Blocking and ordering

`crates/shared/syscall-table/src/row.rs` defines the values, and [the internals](internals/syscalls.md#the-row-of-a-call) say what each \
column decides. A number is the index of an argument. Calls that are not listed have none of these properties.

| call | blocks | timeout | signal mask | orders | descriptors | cancellation point |
|---|---|---|---|---|---|---|
";

/// Displays as the markdown text of `docs/system-calls.md`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Document;

impl Display for Document {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(HEAD)?;
        treatments(f)?;
        effects(f)?;
        f.write_str("\n## Calls\n\n| number | call | treatment | memory written |\n|---:|---|---|---|\n")?;
        for number in FIRST_NUMBERS.chain(LATER_NUMBERS) {
            if let Some(call) = find(number) {
                call_row(f, number, call)?;
            }
        }
        properties(f)?;
        for request in Request::ALL {
            list(f, request)?;
        }
        Ok(())
    }
}

/// Selects the calls that a row of the summary table counts.
type Is = fn(&Treatment) -> bool;

fn treatments(f: &mut Formatter<'_>) -> fmt::Result {
    f.write_str("| treatment | meaning | calls |\n|---|---|---:|\n")?;
    let rows: [(&str, &str, Is); 5] = [
        ("emulate", "replay takes the result and outputs from the trace, without calling the kernel", |t| {
            matches!(t, Treatment::Emulate(_))
        }),
        ("execute", "also executed in replay", |t| matches!(t, Treatment::Execute(_))),
        ("refuse", "never executed: fails in recording and in replay, so that programs fall back", |t| {
            matches!(t, Treatment::Refuse(_))
        }),
        (
            "filter",
            "never executed: relive keeps the seccomp filter, and applies it to the calls of the program",
            |t| matches!(t, Treatment::Filter),
        ),
        ("by request", "depends on an argument: see the lists below", |t| matches!(t, Treatment::ByRequest(_))),
    ];
    for (name, meaning, is) in rows {
        let calls = FIRST_NUMBERS.chain(LATER_NUMBERS).filter_map(find);
        writeln!(f, "| {name} | {meaning} | {} |", calls.filter(|call| is(&call.treatment)).count())?;
    }
    Ok(())
}

fn effects(f: &mut Formatter<'_>) -> fmt::Result {
    f.write_str("\n| executed for | meaning |\n|---|---|\n")?;
    for effect in Effect::ALL {
        writeln!(f, "| {} | {} |", effect.name(), meaning(effect))?;
    }
    Ok(())
}

fn call_row(f: &mut Formatter<'_>, number: usize, call: &Call) -> fmt::Result {
    write!(f, "| {number} | `{}` | ", call.name)?;
    match call.treatment {
        Treatment::Emulate(outputs) => treatment_cell(f, Resolved::Emulate(outputs))?,
        Treatment::Execute(effect) => treatment_cell(f, Resolved::Execute(effect))?,
        Treatment::Filter => treatment_cell(f, Resolved::Filter)?,
        Treatment::Refuse(errno) => treatment_cell(f, Resolved::Refuse(errno))?,
        Treatment::ByRequest(request) => write!(f, "by request in argument {}", request.argument())?,
        Treatment::Unknown => f.write_str("unknown")?,
    }
    f.write_str(if is_refused_by_kernels(call.name) { ", silent |" } else { " |" })?;
    match call.treatment {
        Treatment::Emulate(outputs) => output_cell(f, outputs)?,
        Treatment::Execute(_) => output_cell(f, call.execute_outputs)?,
        Treatment::Refuse(_) | Treatment::Filter | Treatment::ByRequest(_) | Treatment::Unknown => {}
    }
    f.write_str(" |\n")
}

fn properties(f: &mut Formatter<'_>) -> fmt::Result {
    f.write_str(PROPERTIES_HEAD)?;
    for call in FIRST_NUMBERS.chain(LATER_NUMBERS).filter_map(find) {
        let without_properties = crate::row::call(call.name, call.treatment).writes(call.execute_outputs);
        if *call == without_properties {
            continue;
        }
        write!(f, "| `{}` |", call.name)?;
        property_cell(f, call.blocking)?;
        property_cell(f, call.timeout)?;
        property_cell(f, call.mask)?;
        property_cell(f, call.order)?;
        property_cell(f, call.descriptors)?;
        f.write_str(if call.is_cancellation_point { " yes |\n" } else { " |\n" })?;
    }
    Ok(())
}

fn property_cell(f: &mut Formatter<'_>, property: Option<impl Debug>) -> fmt::Result {
    match property {
        Some(value) => write!(f, " `{value:?}` |"),
        None => f.write_str(" |"),
    }
}

fn list(f: &mut Formatter<'_>, request: Request) -> fmt::Result {
    write!(f, "\n## Requests of `{}`\n\n", call_of(request))?;
    f.write_str("| number | request | treatment | memory written |\n|---:|---|---|---|\n")?;
    for row in request.lists().iter().copied().flatten() {
        write!(f, "| {:#x} | `{}`", row.number, row.name)?;
        request_cells(f, row.name, row.resolved)?;
    }
    if let Some(rest) = request.rest() {
        f.write_str("| | all others")?;
        request_cells(f, "", rest)?;
    }
    if request == Request::Ioctl {
        writeln!(f, "| {TIOCLINUX:#x} | `TIOCLINUX` | emulate | argument 2: 1 byte if it holds 6 or 7 |")?;
        write!(f, "| {SIOCETHTOOL:#x} | `SIOCETHTOOL`, its common commands | emulate | argument 2: ")?;
        shape(f, Bytes::Ethtool)?;
        f.write_str(" |\n")?;
    }
    Ok(())
}

fn request_cells(f: &mut Formatter<'_>, name: &str, resolved: Resolved) -> fmt::Result {
    f.write_str(" | ")?;
    treatment_cell(f, resolved)?;
    f.write_str(if is_refused_by_kernels(name) { ", silent |" } else { " |" })?;
    if let Resolved::Emulate(outputs) = resolved {
        output_cell(f, outputs)?;
    }
    f.write_str(" |\n")
}

/// The name of the system call that has this list of requests.
fn call_of(request: Request) -> &'static str {
    let belongs = |call: &&Call| call.treatment == Treatment::ByRequest(request);
    FIRST_NUMBERS.chain(LATER_NUMBERS).filter_map(find).find(belongs).map_or("", |call| call.name)
}

fn treatment_cell(f: &mut Formatter<'_>, resolved: Resolved) -> fmt::Result {
    match resolved {
        Resolved::Emulate(_) => f.write_str("emulate"),
        Resolved::Execute(effect) => write!(f, "execute: {}", effect.name()),
        Resolved::Filter => f.write_str("filter"),
        Resolved::Refuse(errno) => write!(f, "refuse: {}", Errno(errno)),
    }
}

fn output_cell(f: &mut Formatter<'_>, outputs: &[Output]) -> fmt::Result {
    let mut separator = " ";
    for output in outputs {
        write!(f, "{separator}argument {}: ", output.argument)?;
        shape(f, output.bytes)?;
        match output.when {
            When::Success => {}
            When::Positive => f.write_str(" (if the result is positive)")?,
            When::Always => f.write_str(" (for any result)")?,
            When::Error(errno) => write!(f, " (only with {})", Errno(errno))?,
            When::SuccessOr(errno) => write!(f, " (also with {})", Errno(errno))?,
            When::Unless(errno) => write!(f, " (with every failure but {})", Errno(errno))?,
        }
        separator = "; ";
    }
    Ok(())
}

fn shape(f: &mut Formatter<'_>, bytes: Bytes) -> fmt::Result {
    match bytes {
        Bytes::Fixed(1) => f.write_str("1 byte"),
        Bytes::Fixed(bytes) => write!(f, "{bytes} bytes"),
        Bytes::Flagged { bytes, argument, mask, set: true } => {
            write!(f, "{bytes} bytes if argument {argument} has {mask:#x}")
        }
        Bytes::Flagged { bytes, argument, mask, set: false } => {
            write!(f, "{bytes} bytes if argument {argument} lacks {mask:#x}")
        }
        Bytes::Result => f.write_str("result bytes"),
        Bytes::ResultAnd(head) => write!(f, "{head} + result bytes"),
        Bytes::Capped { length } => write!(f, "result bytes, at most argument {length}"),
        Bytes::Fitting { length } => write!(f, "result bytes if not more than argument {length}"),
        Bytes::Whole { length } => write!(f, "argument {length} bytes"),
        Bytes::Array { count, each } => write!(f, "argument {count} times {each} bytes"),
        Bytes::Counted { each, most } => write!(f, "result times {each} bytes, at most argument {most} elements"),
        Bytes::Value { length } => write!(f, "as many bytes as argument {length} points to"),
        Bytes::Address { length } => write!(f, "as many bytes as argument {length} points to, and that 4-byte length"),
        Bytes::Elements { length, each } => write!(f, "{each} times as many bytes as argument {length} points to"),
        Bytes::Buffers { count } => write!(f, "result bytes, scattered over argument {count} buffers"),
        Bytes::Message => f.write_str("the message's header, name, data and control messages"),
        Bytes::Messages { .. } => f.write_str("result messages: headers, names, data and control messages"),
        Bytes::Descriptors { count } => write!(f, "argument {count} bits in words of 8 bytes"),
        Bytes::Timeout => f.write_str("16 bytes, unless they were zero or read-only"),
        Bytes::Pages { length } => write!(f, "a byte for each page of argument {length} bytes"),
        Bytes::Nodes { most } => write!(f, "(argument {most} - 1) bits in words of 8 bytes"),
        Bytes::Capabilities { header } => write!(f, "12 or 24 bytes, by the version at argument {header}"),
        Bytes::Sized { most } => write!(f, "the size in its first 4 bytes, at most argument {most}"),
        Bytes::Handle => f.write_str("8 bytes plus the size in the first 4"),
        Bytes::Attribute => f.write_str("result bytes in the buffer that it points to, if they fit"),
        Bytes::Interfaces => f.write_str("the length, and that many bytes in the buffer that it points to"),
        Bytes::Extents => f.write_str("32 bytes plus 56 for each extent"),
        Bytes::Ethtool => f.write_str("40 bytes, and the command's answer in the buffer that they point to"),
    }
}

/// Displays an errno by its name if the tables use it, else by its number.
#[derive(Clone, Copy, Debug)]
pub struct Errno(pub u16);

impl Display for Errno {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        /// By number from 1 on. Linux has left two numbers out.
        const NAMES: &str = "PERM NOENT SRCH INTR IO NXIO 2BIG NOEXEC BADF CHILD AGAIN NOMEM ACCES FAULT NOTBLK BUSY EXIST \
            XDEV NODEV NOTDIR ISDIR INVAL NFILE MFILE NOTTY TXTBSY FBIG NOSPC SPIPE ROFS MLINK PIPE DOM RANGE DEADLK \
            NAMETOOLONG NOLCK NOSYS NOTEMPTY LOOP - NOMSG IDRM CHRNG L2NSYNC L3HLT L3RST LNRNG UNATCH NOCSI L2HLT BADE \
            BADR XFULL NOANO BADRQC BADSLT - BFONT NOSTR NODATA TIME NOSR NONET NOPKG REMOTE NOLINK ADV SRMNT COMM PROTO \
            MULTIHOP DOTDOT BADMSG OVERFLOW NOTUNIQ BADFD REMCHG LIBACC LIBBAD LIBSCN LIBMAX LIBEXEC ILSEQ RESTART STRPIPE \
            USERS NOTSOCK DESTADDRREQ MSGSIZE PROTOTYPE NOPROTOOPT PROTONOSUPPORT SOCKTNOSUPPORT OPNOTSUPP PFNOSUPPORT \
            AFNOSUPPORT ADDRINUSE ADDRNOTAVAIL NETDOWN NETUNREACH NETRESET CONNABORTED CONNRESET NOBUFS ISCONN NOTCONN \
            SHUTDOWN TOOMANYREFS TIMEDOUT CONNREFUSED HOSTDOWN HOSTUNREACH ALREADY INPROGRESS STALE UCLEAN NOTNAM NAVAIL \
            ISNAM REMOTEIO DQUOT NOMEDIUM MEDIUMTYPE CANCELED";
        match self.0.checked_sub(1).and_then(|index| NAMES.split(' ').nth(index.into())) {
            None | Some("-") => write!(f, "error {}", self.0),
            Some(name) => write!(f, "E{name}"),
        }
    }
}

const fn meaning(effect: Effect) -> &'static str {
    match effect {
        Effect::Memory => "the address space, the contents of its pages, or a limit on its growth",
        Effect::ThreadState => "a register or an address that the kernel keeps for the thread",
        Effect::Processes => "creates a thread or a process",
        Effect::Exec => "replaces the program",
        Effect::Exit => "ends the thread or the process",
        Effect::Wait => "reaps a child that has ended",
        Effect::Signals => "dispositions, masks, timers that send signals, sending and waiting for them",
        Effect::Futex => "waits on a futex word, or wakes its waiters",
        Effect::Schedule => "yields the CPU, or issues a memory barrier across CPUs",
    }
}
