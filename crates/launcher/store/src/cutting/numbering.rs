//! Chooses the images and threads that follow a cut, and numbers them anew, so that they form one tree.
//!
//! The creation of a restored thread is not in the new trace. So the first thread of its process *adopts* it, as one of its
//! first children. A restored process is adopted in the same way by its parent, or else by the first process.

use super::Image;
use relive_trace::layout::NONE;
use relive_trace::record::{OUTPUT_SEQUENCE, Record};
use relive_trace::saved_process::Progress;
use relive_trace::stream::{Entry, ThreadStream};
use std::collections::BTreeMap;

/// A thread of the new trace.
#[derive(Clone, Copy, Default)]
pub(super) struct Kept {
    pub(super) index: u32,
    pub(super) parent: u32,
    pub(super) child_number: u32,
    /// Where it is restored, unless the trace has its start.
    pub(super) saved: Option<Progress>,
    adopted: u32,
    /// The timestamp of its last event.
    clock: u64,
}

impl Kept {
    fn first_child(&self) -> u32 {
        self.saved.map_or(0, |saved| saved.children)
    }

    /// The new number of its child `number`.
    pub(super) fn child(&self, number: u32) -> u32 {
        number - self.first_child() + self.adopted
    }
}

/// The new numbers.
#[derive(Default)]
pub(super) struct Numbering {
    /// By the old index.
    pub(super) threads: BTreeMap<u32, Kept>,
    /// The old sequence numbers of the writes to the session's output, in ascending order.
    outputs: Vec<i64>,
    next_index: u32,
}

/// The records of `thread` that follow the place `from`, each with the data of its system call.
pub(super) fn records_after(thread: &ThreadStream, from: Option<Progress>) -> impl Iterator<Item = (Entry, &[u8])> {
    let Progress { events, stream_offset, .. } = from.unwrap_or_default();
    let mut entries = thread.entries();
    if thread.restored_at().is_some() {
        entries.next();
    }
    std::iter::from_fn(move || {
        loop {
            let entry = entries.next()?;
            let follows = match entry.record {
                Record::Hash(_) => entry.event > events,
                Record::ClockJump { .. } => entry.event >= events,
                _ => entry.event >= events && entries.offset() as u64 > stream_offset,
            };
            if follows {
                return Some((entry, entries.payload()));
            }
        }
    })
}

impl Numbering {
    /// Leaves the `images` and segments that follow the time `cut`, in their new order.
    pub(super) fn select(images: &mut Vec<Image>, cut: u64) -> Self {
        let mut numbering = Self::default();
        images.retain_mut(|image| numbering.keep(image, cut));
        let restored = images.iter().filter(|image| !image.has_start);
        let parents: BTreeMap<u32, Option<u32>> = restored.map(|image| (image.process.pid, image.parent_pid)).collect();
        // Ids of different PID namespaces may form a cycle.
        let depth = |image: &Image| {
            std::iter::successors(image.parent_pid, |pid| *parents.get(pid)?).take(parents.len()).count()
        };
        images.sort_by_cached_key(|image| match image.parent_pid {
            _ if image.has_start => usize::MAX,
            Some(0) => 0,
            _ => 1 + depth(image),
        });
        numbering.number_restored(images);
        numbering.number_created(images);
        numbering.outputs.sort_unstable();
        numbering
    }

    /// The new sequence number of a write. A replay would wait for one that is missing.
    pub(super) fn output(&self, number: i64) -> i64 {
        self.outputs.partition_point(|&other| other < number) as i64
    }

    fn is_created_later(&self, thread: &ThreadStream) -> bool {
        let parent = thread.parent.and_then(|parent| self.threads.get(&parent));
        parent.is_some_and(|parent| thread.child_number >= parent.first_child() && thread.start_clock <= parent.clock)
    }

    /// Drops what lies before the cut. Returns whether the rest belongs to the new trace.
    fn keep(&mut self, image: &mut Image, cut: u64) -> bool {
        let main = &image.segments[0].threads[0];
        image.has_start &= self.is_created_later(main) || cut == 0 && main.parent.is_none();
        if image.has_start {
            self.threads.insert(main.index, Kept::default());
            image.segments[0].snapshot = None;
        } else {
            let mut snapshots = image.segments.iter().map(|segment| segment.snapshot.as_ref());
            let Some(first) = snapshots.position(|it| it.is_some_and(|it| it.head.mark.is_at(cut))) else {
                return false;
            };
            image.segments.drain(..first);
            let saved = image.first_snapshot().into_iter().flat_map(super::SnapshotFile::threads);
            self.threads.extend(saved.map(|saved| (saved.index, Kept { saved: Some(saved), ..Kept::default() })));
        }
        for segment in &mut image.segments {
            segment.threads.retain(|thread| self.keep_thread(thread));
        }
        true
    }

    fn keep_thread(&mut self, thread: &ThreadStream) -> bool {
        if thread.restored_at().is_none() && self.is_created_later(thread) {
            self.threads.entry(thread.index).or_default();
        }
        let Some(kept) = self.threads.get_mut(&thread.index) else { return false };
        kept.clock = thread.clock;
        for (entry, _) in records_after(thread, kept.saved) {
            if let Record::Call { number: OUTPUT_SEQUENCE, result, .. } = entry.record {
                self.outputs.push(result);
            }
        }
        true
    }

    fn assign(&mut self, old: u32, parent: u32, child_number: u32) {
        let kept = self.threads.get_mut(&old).expect("the thread was selected");
        *kept = Kept { index: self.next_index, parent, child_number, ..*kept };
        self.next_index += 1;
    }

    fn adopt(&mut self, old: u32, parent: Option<u32>) {
        let Some(parent) = parent.and_then(|parent| self.threads.get_mut(&parent)) else {
            return self.assign(old, NONE, 0);
        };
        let Kept { index, adopted, .. } = *parent;
        parent.adopted += 1;
        self.assign(old, index, adopted);
    }

    fn number_restored(&mut self, images: &[Image]) {
        // The id of each process so far, and the old index of its first thread.
        let mut earlier: Vec<(u32, u32)> = Vec::new();
        for image in images {
            let Some(mut threads) = image.first_snapshot().map(super::SnapshotFile::threads) else { break };
            let first = threads.next().expect("a snapshot has a thread").index;
            let parent = earlier.iter().find(|&&(pid, _)| Some(pid) == image.parent_pid).or(earlier.first());
            self.adopt(first, parent.map(|&(_, thread)| thread));
            threads.for_each(|saved| self.adopt(saved.index, Some(first)));
            earlier.push((image.process.pid, first));
        }
    }

    fn number_created(&mut self, images: &[Image]) {
        let created =
            images.iter().flat_map(Image::threads).filter(|thread| self.threads[&thread.index].saved.is_none());
        let created: BTreeMap<u32, &ThreadStream> = created.map(|thread| (thread.index, thread)).collect();
        for (old, thread) in created {
            match thread.parent.map(|parent| self.threads[&parent]) {
                Some(parent) => self.assign(old, parent.index, parent.child(thread.child_number)),
                None => self.assign(old, NONE, 0),
            }
        }
    }
}
