//! Finds the system call whose failure a value reports, and what that call was about.

use super::follow::RawLink;
use super::past::Past;
use super::report::{Action, FailedCall};
use iced_x86::Register;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::inspector::walk::Returned;
use relive_checkpoints::operands::Slot;
use relive_checkpoints::pass::Traps;
use relive_syscall_table::{Blocking, DescriptorUse, Errno, NUMBERS_END, Order, row};
use relive_trace::control::debugger::{Moment, Reason, Stop};
use std::ops::Range;

const PATH_BYTES_MAX: usize = 4096;
/// The kernel returns an error as a number in this range.
const ERRORS: Range<i64> = -4095..0;
const BAD_DESCRIPTOR: i64 = -(rustix::io::Errno::BADF.raw_os_error() as i64);

/// Calls `each` after every system call in `time` whose number `is_wanted`.
fn each_call(
    past: &mut Past<'_>,
    time: Range<Moment>,
    is_wanted: impl Fn(usize) -> bool,
    mut each: impl FnMut(&mut Past<'_>, Stop, Returned) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let mut traps = Traps::NONE;
    for number in (0..NUMBERS_END).filter(|&number| is_wanted(number)) {
        traps.syscalls[number / 64] |= 1 << (number % 64);
    }
    past.inspector.go_to(time.start)?;
    while let Some(stop) = past.inspector.next_stop(&traps, time.end)?.filter(|stop| stop.at < time.end) {
        past.inspector.check_interrupt()?;
        if stop.reason == Reason::Syscall
            && let Some(call) = past.inspector.returned_call()
        {
            each(past, stop, call)?;
        }
    }
    Ok(())
}

/// The path that `call` has passed. It is the first argument, or follows the descriptor of a folder.
fn path(past: &mut Past<'_>, call: &Returned) -> Result<Option<String>, EngineError> {
    let row = row(call.number);
    let takes_path = row.order == Some(Order::ChangesNames)
        || row.name.starts_with("exec")
        || matches!(
            row.descriptors,
            Some(
                DescriptorUse::Opens(_) | DescriptorUse::LooksUp(_) | DescriptorUse::Aliases(..) | DescriptorUse::Stats
            )
        );
    for &address in if takes_path { &call.arguments[..2] } else { &[] } {
        let bytes = past.inspector.read(address, PATH_BYTES_MAX)?;
        if let Some(end @ 1..) = bytes.iter().position(|&byte| byte == 0) {
            return Ok(Some(format!("\"{}\"", String::from_utf8_lossy(&bytes[..end]))));
        }
    }
    Ok(None)
}

/// The descriptors that `call` has passed, with its main object first.
fn descriptors(call: &Returned) -> Vec<i32> {
    use DescriptorUse::{Accepts, AddsToPoller, Closes, Controls, Duplicates, Lists, Reads, Replaces};
    let row = row(call.number);
    let takes_one =
        matches!(row.descriptors, Some(Reads | Lists | Accepts | Duplicates | Replaces | Controls | Closes))
            || matches!(row.order, Some(Order::ReleasesDescriptor | Order::ExchangesDescriptor))
            || matches!(row.blocking, Some(Blocking::OnDescriptor | Blocking::OnDevice))
            || call.result == BAD_DESCRIPTOR;
    let indices: &[usize] = match row.descriptors {
        Some(AddsToPoller) => &[2, 0],
        _ if row.name == "mmap" => &[4][..takes_one.into()],
        _ => &[0][..takes_one.into()],
    };
    indices.iter().map(|&index| (call.arguments[index] as u32).cast_signed()).collect()
}

/// What has last happened to a descriptor.
#[derive(Clone, Default)]
struct History {
    path: Option<String>,
    closed: Option<Stop>,
}

fn histories(past: &mut Past<'_>, descriptors: &[i32], until: Moment) -> Result<Vec<History>, EngineError> {
    use DescriptorUse::{Accepts, Closes, ClosesRange, Duplicates, Opens, Replaces};
    use DescriptorUse::{CreatesOther, CreatesPair, CreatesPoller, CreatesPrivate, CreatesSocket};
    let returns_one = |number| {
        let creates = matches!(DescriptorUse::of(number), Some(CreatesPrivate | CreatesOther | CreatesPoller));
        creates || matches!(DescriptorUse::of(number), Some(Opens(_) | CreatesSocket | Accepts | Duplicates | Replaces))
    };
    let is_wanted = |number| {
        returns_one(number) || matches!(DescriptorUse::of(number), Some(Closes | ClosesRange | CreatesPair(_)))
    };
    let mut histories = vec![History::default(); descriptors.len()];
    each_call(past, Moment::START..until, is_wanted, |past, stop, call| {
        let [first, last] = [0, 1].map(|index| call.arguments[index] as u32);
        for (history, &descriptor) in histories.iter_mut().zip(descriptors).filter(|_| call.result >= 0) {
            let number = descriptor.cast_unsigned();
            match DescriptorUse::of(call.number) {
                Some(Closes) if first == number => history.closed = Some(stop),
                Some(ClosesRange) if (first..=last).contains(&number) => history.closed = history.closed.or(Some(stop)),
                Some(CreatesPair(index)) => {
                    let pair = past.inspector.read(call.arguments[usize::from(index)], 8)?;
                    if pair.as_chunks().0.contains(&descriptor.to_le_bytes()) {
                        *history = History::default();
                    }
                }
                _ if returns_one(call.number) && call.result == i64::from(descriptor) => {
                    *history = History { path: path(past, &call)?, closed: None };
                }
                _ => {}
            }
        }
        Ok(())
    })?;
    Ok(histories)
}

/// A link at the instruction with which the thread of `stop` has made its call.
fn link_at(past: &mut Past<'_>, action: Action, stop: Stop, value: u64) -> Result<RawLink, EngineError> {
    let step = past.step_before(stop.thread, stop.at)?.ok_or(EngineError::Unrepeatable)?;
    Ok(RawLink { value: Some(value), ..RawLink::new(action, step.at, Slot::of(Register::EAX)) })
}

/// If the last system call of `thread` in `time` has failed: its link, and that of the `close` of a bad descriptor.
pub(crate) fn links(past: &mut Past<'_>, thread: u32, time: Range<Moment>) -> Result<Vec<RawLink>, EngineError> {
    let mut last = None;
    each_call(
        past,
        time,
        |_| true,
        |past, stop, call| {
            if stop.thread == thread {
                last = if ERRORS.contains(&call.result) { Some((stop, call, path(past, &call)?)) } else { None };
            }
            Ok(())
        },
    )?;
    let Some((stop, call, mut object)) = last else { return Ok(Vec::new()) };
    let errno = call.result.unsigned_abs() as u16;
    let descriptors = if object.is_some() { Vec::new() } else { descriptors(&call) };
    let mut close = None;
    if !descriptors.is_empty() {
        let histories = histories(past, &descriptors, stop.at)?;
        let closed = histories.iter().position(|it| it.closed.is_some()).filter(|_| call.result == BAD_DESCRIPTOR);
        let (descriptor, history) = (descriptors[closed.unwrap_or(0)], &histories[closed.unwrap_or(0)]);
        let path = history.path.as_ref().map_or_default(|path| format!(" ({path})"));
        object = Some(format!("descriptor {descriptor}{path}"));
        if let Some(stop) = closed.and(history.closed) {
            close = Some(link_at(past, Action::Closed, stop, descriptor.cast_unsigned().into())?);
        }
    }
    let text = std::io::Error::from_raw_os_error(errno.into()).to_string();
    let meaning = text.split(" (os error").next().unwrap_or_default().to_owned();
    let failed = FailedCall { name: row(call.number).name, errno: Errno(errno).to_string(), meaning, object };
    let link = RawLink { call: Some(failed), ..link_at(past, Action::Returned, stop, call.result.cast_unsigned())? };
    Ok([link].into_iter().chain(close).collect())
}

/// The same for the call of a library in which `step` lies, up to that step.
pub(crate) fn in_library(past: &mut Past<'_>, step: &Step) -> Result<Vec<RawLink>, EngineError> {
    let (_, stack) = past.stack_at(step.at)?;
    let Some(&caller) = stack.addresses.iter().find(|&&it| !past.layout.is_in_library(it)) else {
        return Ok(Vec::new());
    };
    let Some(call) = past.last_call(step, caller)? else { return Ok(Vec::new()) };
    links(past, step.thread, call.at..step.at)
}
