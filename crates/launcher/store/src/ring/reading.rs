//! Reads the segments of a ring, and groups them by process image.

use super::{Cut, Ring};
use crate::cutting::{CutError, Image, Segment, SnapshotFile, corrupt, read_head, snapshot_path};
use crate::data_file;
use crate::saved_files::opened_files;
use relive_processes::procfs;
use relive_trace::error::{Problem, ReadError};
use relive_trace::layout::stop;
use relive_trace::opened::{self, OpenedFile};
use relive_trace::reader::{DataFile, Series, checksum};
use relive_trace::recording::{End, Process, inputs_name, process_in};
use relive_trace::saved_process::Item;
use relive_trace::schedule::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};

impl Ring {
    /// The files that each image was started from.
    fn opened(&self) -> BTreeMap<u32, Vec<OpenedFile>> {
        // The recorder may rename this list meanwhile, so it is read first.
        let mut all = opened_files(&self.folder);
        for (_, path) in self.numbered("opened-", ".list") {
            let images = opened::by_image(&fs::read(path).unwrap_or_default()).unwrap_or_default();
            all.extend(images.into_iter().filter_map(|(image, files)| Some((image, files?))));
        }
        all
    }

    /// The segments from the cut `first` on. If processes may still run, those that begin at the time `end` are left out.
    /// If the trace `has_gap`, it ends there, and what they write meanwhile does not matter.
    pub(super) fn images(&self, first: &Cut, end: Option<u64>, has_gap: bool) -> Result<Vec<Image>, CutError> {
        let mut images = BTreeMap::<u32, Image>::new();
        let mut going_on = BTreeSet::new();
        // The index and the checksum of each image's last segment.
        let mut last = BTreeMap::new();
        let after_end = self.cuts()?.iter().find(|cut| Some(cut.time) == end).map_or(u32::MAX, |cut| cut.first_segment);
        for (index, path) in self.numbered("p", ".trace") {
            let index = index as u32;
            let head = File::open(snapshot_path(&self.folder, index)).ok().as_ref().and_then(read_head);
            let number = head.map_or(index, |head| head.image);
            if index >= after_end || head.zip(end).is_some_and(|(head, end)| head.mark.time >= end) {
                going_on.insert(number);
            } else if index >= first.first_segment
                && let Some(file) = read_segment(&path, head.is_some())?
            {
                if head.is_none() && file.threads.iter().any(|thread| thread.restored_at().is_some()) {
                    return Err(corrupt(&snapshot_path(&self.folder, index)).into());
                }
                last.insert(number, (index, file.checksum));
                self.add(&mut images, number, file)?;
            }
        }
        let threads = images.values().flat_map(|image| &image.segments).flat_map(|segment| &segment.threads);
        let clock = threads.map(|thread| thread.clock).max().unwrap_or(0);
        let mut opened = self.opened();
        for (number, image) in &mut images {
            image.opened = opened.remove(number).or(image.opened.take());
            let process = &mut image.process;
            if end.is_none() || has_gap || process.end != End::Live || process.fatal_signal.is_some() {
                continue;
            }
            let (index, sum) = last[number];
            if !going_on.contains(number)
                && checksum(File::open(data_file::Series::Recorded.path(&self.folder, index))?)? != sum
            {
                return Err(CutError::Changing);
            }
            if going_on.contains(number) || procfs::alive(process.pid) {
                process.end = End::Stopped { reason: stop::CLOSED, clock };
            }
        }
        Ok(images.into_values().collect())
    }

    /// Adds the next segment of the image `number`.
    fn add(&self, images: &mut BTreeMap<u32, Image>, number: u32, file: DataFile) -> Result<(), CutError> {
        let index = file.header.process;
        let process = Process { index: number, ..process_in(&file) };
        let new = || Image {
            process: process.clone(),
            parent_pid: None,
            has_start: index == number,
            opened: None,
            segments: Vec::new(),
        };
        let image = images.entry(number).or_insert_with(new);
        // A recorder that was killed may not have listed this gap.
        if !image.segments.is_empty() && matches!(image.process.end, End::Stopped { .. }) {
            return Ok(());
        }
        image.process = process;
        let snapshot = SnapshotFile::open(&snapshot_path(&self.folder, index))?;
        for item in snapshot.iter().flat_map(SnapshotFile::items) {
            match item {
                Item::Process(saved) => _ = image.parent_pid.get_or_insert(saved.parent_pid),
                Item::Opened(entries) => image.opened = Some(opened::entries_of(entries)),
                _ => {}
            }
        }
        image.segments.push(Segment { snapshot, threads: file.threads, inputs: self.folder.join(inputs_name(index)) });
        Ok(())
    }
}

/// Returns `None` if the process was killed before it had begun the segment.
fn read_segment(path: &std::path::Path, has_snapshot: bool) -> Result<Option<DataFile>, ReadError> {
    let file = match DataFile::open(path, Series::Recorded) {
        Err(ReadError { problem: Problem::Empty, .. }) => return Ok(None),
        // The streams of a new segment are consistent only when the process goes on to write the snapshot.
        Err(_) if has_snapshot && !data_file::has_schedule(path) => return Ok(None),
        read => read?,
    };
    let has_run =
        file.threads.iter().any(|thread| thread.schedule().any(|entry| matches!(entry, Entry::Resume { .. })));
    Ok((has_run || !has_snapshot).then_some(file))
}
