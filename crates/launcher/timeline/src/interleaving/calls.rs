//! The steps of a virtual machine whose own code means nothing to its user: the input and output of its threads around
//! the decisive switch. A pool of threads does those on behalf of the script.

use super::steps::Steps;
use super::{Comparison, Row};
use relive_eventlog::{Op, Record};
use relive_syscall_table::{DescriptorUse, Order};
use rustc_hash::{FxHashMap, FxHashSet};

/// The most calls of other threads that are shown while one is delayed.
const OVERTAKING_MAX: usize = 3;
const TRANSFERS: &str = "read readv pread64 preadv write writev pwrite64 pwritev sendto sendmsg recvfrom recvmsg connect \
    getdents64 fsync fdatasync ftruncate";

/// A system call on a file or a socket.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// The index of its thread.
    pub thread: u32,
    /// Its number.
    pub number: u64,
    /// Its name.
    pub name: &'static str,
    /// Its first argument.
    pub argument: u64,
    /// Whether that or the next one is a path.
    pub has_path: bool,
    /// The number of steps before it.
    position: usize,
    /// It is the runtime's own, as with a write that only wakes another thread.
    is_internal: bool,
}

/// The calls of a run.
#[derive(Default)]
pub(super) struct Calls {
    all: Vec<Call>,
    /// By thread: the positions at which it has begun to wait for more work.
    rests: FxHashMap<u32, Vec<usize>>,
    private_descriptors: FxHashSet<u32>,
}

impl Calls {
    pub(super) fn add(&mut self, thread: u32, record: &Record<'_>, position: usize) {
        let row = (record.op == Op::Syscall).then(|| relive_syscall_table::find(record.object as usize)).flatten();
        if record.is_request
            && (record.op == Op::ConditionWait || row.is_some_and(|it| it.order == Some(Order::Awaits)))
        {
            self.rests.entry(thread).or_default().push(position);
        }
        let Some(row) = row else { return };
        if !record.is_request {
            match row.descriptors {
                Some(DescriptorUse::CreatesPrivate) => _ = self.private_descriptors.insert(record.detail as u32),
                Some(DescriptorUse::Closes) => _ = self.private_descriptors.remove(&(record.key as u32)),
                _ => {}
            }
            return;
        }
        let is_transfer = TRANSFERS.split(' ').any(|name| name == row.name);
        let is_on_file = row.order == Some(Order::ChangesNames)
            || matches!(
                row.descriptors,
                Some(
                    DescriptorUse::Opens(_)
                        | DescriptorUse::LooksUp(_)
                        | DescriptorUse::Aliases(..)
                        | DescriptorUse::Stats
                )
            );
        if is_transfer || is_on_file {
            // `fstat` takes only a descriptor, and `faccessat` a path too.
            let has_path = !is_transfer && (!row.name.starts_with('f') || row.name.replace("stat", "").contains("at"));
            let is_internal = is_transfer && self.private_descriptors.contains(&(record.key as u32));
            let Record { object: number, key: argument, .. } = *record;
            self.all.push(Call { thread, number, name: row.name, argument, has_path, position, is_internal });
        }
    }

    fn shown(&self) -> impl DoubleEndedIterator<Item = (usize, &Call)> {
        self.all.iter().enumerate().filter(|(_, call)| !call.is_internal)
    }

    /// The last call of `thread` before the step `switch`, unless it has finished that piece of work.
    fn pending(&self, thread: u32, switch: usize) -> Option<usize> {
        let (index, call) = self.shown().rfind(|(_, call)| call.thread == thread && call.position <= switch)?;
        let mut rests = self.rests.get(&thread).into_iter().flatten();
        (!rests.any(|rest| (call.position..=switch).contains(rest))).then_some(index)
    }

    fn after(&self, switch: usize) -> impl Iterator<Item = (usize, &Call)> {
        self.shown().filter(move |(_, call)| call.position > switch)
    }
}

impl Steps {
    /// The calls that [`Row::call`] refers to, with all others of their numbers.
    pub fn calls(&self) -> &[Call] {
        &self.calls.all
    }

    /// The rows of the switch, of the `later` calls, and of those that `threads` have made but not yet passed on.
    fn call_rows(&self, decisive: usize, threads: [u32; 2], later: &[usize]) -> Vec<Row> {
        let switch = self.switches[decisive];
        let mut pending: Vec<usize> = threads.iter().filter_map(|&it| self.calls.pending(it, switch)).collect();
        pending.sort_unstable();
        pending.dedup();
        let row = |&index: &usize| {
            let call = &self.calls.all[index];
            let variable = Some(format!("{}()", call.name));
            Row { variable, call: Some(index), ..Row::new(&self.threads[&call.thread], "calls", Vec::new()) }
        };
        pending.iter().map(row).chain([self.row(switch, decisive)]).chain(later.iter().map(row)).collect()
    }
}

impl Comparison {
    /// Compares the calls of a failing and a passing run. `None` unless two threads have some near the switch.
    pub fn of_calls([failing, passing]: &[Steps; 2], decisive: usize) -> Option<Self> {
        let switch = *failing.switches.get(decisive)?;
        let delayed = passing.after(decisive).first()?.thread;
        let next = failing.calls.after(switch).find(|(_, call)| call.thread == delayed).map(|(index, _)| index);
        let resumed = failing.after(decisive).iter().position(|step| step.thread == delayed).map(|it| switch + 1 + it);
        let is_overtaking = |&(index, call): &(usize, &Call)| match next {
            Some(next) => index < next,
            None => resumed.is_none_or(|resumed| call.position <= resumed),
        };
        let overtaking = failing.calls.after(switch).take_while(is_overtaking).take(OVERTAKING_MAX);
        let later: Vec<usize> = overtaking.map(|(index, _)| index).chain(next).collect();
        // The pool may give the same work to other threads in the passing run.
        let mut twins = Vec::new();
        for &index in &later {
            let mut calls = passing.calls.after(passing.switches[decisive]);
            let twin =
                calls.find(|(twin, call)| call.number == failing.calls.all[index].number && !twins.contains(twin));
            twins.extend(twin.map(|(twin, _)| twin));
        }
        twins.sort_unstable();
        let threads = [delayed, failing.all[switch].thread];
        let mut rows = failing.call_rows(decisive, threads, &later);
        let callers: FxHashSet<&String> = rows.iter().filter(|row| !row.is_switch).map(|row| &row.thread).collect();
        if callers.len() < 2 {
            return None;
        }
        // Only now can the thread pass on the result of its call.
        if next.is_none() && resumed.is_some() {
            rows.push(Row::new(&failing.threads[&delayed], "continues", Vec::new()));
        }
        Some(Self { failing: rows, passing: passing.call_rows(decisive, threads, &twins) })
    }
}
