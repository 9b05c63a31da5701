//! Finds the inputs in which two runs differ that were to have the same schedule.

use relive_trace::record::Record;
use relive_trace::recording::Recording;
use relive_trace::stream::ThreadStream;
use std::collections::BTreeSet;

/// The calls whose data a program acts on. The data of most others has times, addresses or inode numbers.
const READS: [&str; 9] =
    ["read", "pread64", "readv", "recvfrom", "recvmsg", "getdents64", "readlink", "wait4", "waitid"];
/// These calls say whether something is there or ready.
const TESTS: [&str; 16] = [
    "open",
    "openat",
    "access",
    "faccessat2",
    "stat",
    "newfstatat",
    "statx",
    "mkdir",
    "connect",
    "bind",
    "accept4",
    "poll",
    "ppoll",
    "epoll_wait",
    "epoll_pwait",
    "pselect6",
];
const SHOWN_MAX: usize = 3;

struct Call<'a> {
    name: &'static str,
    result: i64,
    data: &'a [u8],
}

/// The system calls of a thread that may be inputs.
fn calls(thread: &ThreadStream) -> Vec<Call<'_>> {
    let mut calls = Vec::new();
    let mut entries = thread.entries();
    while let Some(entry) = entries.next() {
        if let Record::Call { number, result, .. } = entry.record
            && let Some(row) = relive_syscall_table::find(number.into())
            && (READS.contains(&row.name) || TESTS.contains(&row.name))
        {
            calls.push(Call { name: row.name, result, data: entries.payload() });
        }
    }
    calls
}

impl Call<'_> {
    fn difference(&self, other: &Self) -> Option<&'static str> {
        let is_wait = self.name.starts_with("wait");
        if self.result.signum() != other.result.signum() || self.result.min(0) != other.result.min(0) {
            Some("had another result")
        } else if READS.contains(&self.name) && !is_wait && (self.result, self.data) != (other.result, other.data) {
            Some("returned other data")
        } else {
            None
        }
    }
}

/// The name of each thread of process `number` below the first one, with its calls.
fn threads(recording: &Recording, number: u32) -> Vec<(String, &ThreadStream)> {
    let Some(process) = recording.process(number) else { return Vec::new() };
    let first = recording.name(process.main_thread);
    let named = |&index: &u32| Some((recording.name(index).strip_prefix(&first)?.to_owned(), recording.thread(index)?));
    process.threads.iter().filter_map(named).collect()
}

/// Describes the first few inputs that differ between two processes, each given with its trace. A thread is compared only
/// as long as it makes the same calls.
pub(super) fn between([one, other]: [(&Recording, u32); 2]) -> Vec<String> {
    let others = threads(other.0, other.1);
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    for (path, thread) in threads(one.0, one.1) {
        let Some((_, twin)) = others.iter().find(|(other, _)| *other == path) else { continue };
        let pairs = calls(thread).into_iter().zip(calls(twin)).take_while(|(call, twin)| call.name == twin.name);
        for (call, twin) in pairs {
            if let Some(difference) = call.difference(&twin)
                && seen.insert((thread.index, call.name))
            {
                found.push(format!("{}() in thread {} {difference}", call.name, one.0.name(thread.index)));
            }
        }
    }
    found.truncate(SHOWN_MAX);
    found
}
