//! Links system calls: a read from a pipe or socket pair to the write of its last byte, and a wait for a child process
//! to the end of that process.

use super::graph::Graph;
use super::threads::Step;
use crate::paged::Paged;
use relive_eventlog::Op;
use rustc_hash::FxHashMap;

/// For each descriptor: the pipe that it reads, and the one that it writes.
type Table = FxHashMap<u32, (usize, usize)>;

/// One direction of a pipe or socket pair. Each transfer has the number of bytes up to its end, and its event.
#[derive(Default)]
struct Pipe {
    writes: Paged<(u64, u32)>,
    reads: Paged<(u64, u32)>,
}

#[derive(Default)]
pub(super) struct Files {
    pipes: Vec<Pipe>,
    /// By group.
    tables: FxHashMap<u32, Table>,
    /// By track: the table of the `vfork` child that runs on it, and the image that this child will start, if known.
    children: FxHashMap<u32, (Table, Option<u32>)>,
    /// Each wait for a child, and the child's process id.
    reaped: Vec<(u32, u64)>,
}

fn append(transfers: &mut Paged<(u64, u32)>, bytes: u64, event: u32) {
    transfers.push((transfers.last().map_or(0, |last| last.0).saturating_add(bytes), event));
}

impl Files {
    /// Gives the process `child` the descriptors of its creator.
    pub(super) fn inherit(&mut self, step: &Step<'_>, child: u32) {
        // `vfork` announces the image after the child's system calls, and `posix_spawn` before them.
        let table = match self.children.remove(&step.track) {
            Some((table, None)) => table,
            _ => self.tables.get(&step.group).cloned().unwrap_or_default(),
        };
        self.tables.insert(child, table.clone());
        self.children.insert(step.track, (table, Some(child)));
    }

    pub(super) fn add(&mut self, step: &Step<'_>, event: u32) {
        let record = &step.record;
        let Ok(result) = u64::try_from(record.detail.cast_signed()) else { return };
        let own = self.tables.entry(step.group).or_default();
        let (table, image) = if record.op == Op::ChildSyscall {
            let (table, image) = self.children.entry(step.track).or_insert_with(|| (own.clone(), None));
            (table, *image)
        } else {
            self.children.remove(&step.track);
            (own, None)
        };
        let (fd, second_fd) = (record.key as u32, (record.key >> 32) as u32);
        let (known, next) = (table.get(&fd).copied(), self.pipes.len());
        match (relive_syscall_table::find(record.object as usize).map_or("", |call| call.name), known) {
            ("wait4" | "waitid", _) => self.reaped.push((event, result)),
            ("pipe" | "pipe2" | "socketpair", _) => {
                table.extend([(fd, (next, next + 1)), (second_fd, (next + 1, next))]);
                self.pipes.extend([Pipe::default(), Pipe::default()]);
            }
            ("read" | "readv" | "recvfrom" | "recvmsg", Some((pipe, _))) => {
                append(&mut self.pipes[pipe].reads, result, event);
            }
            ("write" | "writev" | "sendto" | "sendmsg", Some((_, pipe))) => {
                append(&mut self.pipes[pipe].writes, result, event);
            }
            ("close", _) => _ = table.remove(&fd),
            ("dup" | "dup2" | "dup3", Some(ends)) => _ = table.insert(result as u32, ends),
            // A descriptor that `execve` has closed is still in the table when its number is used again.
            ("dup" | "dup2" | "dup3" | "open" | "openat" | "socket" | "accept" | "accept4" | "eventfd2", _) => {
                table.remove(&(result as u32));
            }
            _ => {}
        }
        if let Some(image) = image {
            let table = table.clone();
            self.tables.insert(image, table);
        }
    }

    /// `ends` has the last event of each process, by its id.
    pub(super) fn finish(&self, graph: &mut Graph, ends: &FxHashMap<u64, u32>) {
        for &(event, pid) in &self.reaped {
            ends.get(&pid).into_iter().for_each(|&end| graph.event_mut(event).link = end);
        }
        for Pipe { writes, reads } in &self.pipes {
            let mut writes = writes.iter().peekable();
            for (end, event) in reads.iter().filter(|&(end, _)| end > 0) {
                while writes.next_if(|write| write.0 < end).is_some() {}
                if let Some(&(_, write)) = writes.peek() {
                    graph.event_mut(event).link = write;
                }
            }
        }
    }
}
