//! Joins the segments of one image into a data file, and its inputs and snapshots into an inputs file.

use super::numbering::{Kept, Numbering, records_after};
use super::{Image, Segment, SnapshotFile};
use crate::compression;
use crate::data_file::Series;
use relive_processes::private_folder;
use relive_trace::compressed::{self, Contents, PART_BYTES};
use relive_trace::layout::fatal::FatalSignal;
use relive_trace::layout::{FILE_MAGIC, FileHeader, NONE, end, stop};
use relive_trace::manifest::{FileEntry, Manifest, SnapshotEntry};
use relive_trace::opened::FOUND_ONLY;
use relive_trace::reader::checksum;
use relive_trace::record::{OUTPUT_SEQUENCE, RESTORED, Record, Storage};
use relive_trace::recording::{End, inputs_name};
use relive_trace::saved_process::{Item, Progress};
use relive_trace::schedule::{Entries, Entry, FIRST_INSTRUCTION};
use relive_trace::stream::ThreadStream;
use relive_trace::writer::{FileWriter, ThreadWriter};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, Write};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// What a thread has recorded in one segment.
struct Part<'a> {
    segment: usize,
    thread: &'a ThreadStream,
    /// What is added to the offsets of its inputs, modulo 2^64.
    shift: u64,
    /// Where it begins in the new stream and schedule; see [`Progress`].
    stream_offset: u64,
    stored: u64,
    schedule_offset: u64,
}

/// The parts of each thread, by its old index.
type Parts<'a> = BTreeMap<u32, Vec<Part<'a>>>;

/// Writes the files of the image that gets this `index`, and lists them in the manifest.
pub(super) fn write_image(
    image: &Image,
    index: u32,
    numbering: &Numbering,
    target: &Path,
    manifest: &mut Manifest,
) -> io::Result<()> {
    let data_path = Series::Recorded.path(target, index);
    let inputs_path = target.join(inputs_name(index));
    let mut inputs = create(&inputs_path)?;
    let mut parts = Parts::new();
    for (number, segment) in image.segments.iter().enumerate() {
        let shift = append(&mut inputs, &segment.inputs, used_inputs(segment, numbering))?;
        for thread in &segment.threads {
            parts.entry(thread.index).or_default().push(Part {
                segment: number,
                thread,
                shift,
                stream_offset: 0,
                stored: 0,
                schedule_offset: 0,
            });
        }
    }
    let renumber = |old: u32| numbering.threads.get(&old).map_or(NONE, |kept| kept.index);
    let header = FileHeader { process: index, version: manifest.format, ..header_of(image, renumber) };
    let fatal_signal = image.process.fatal_signal.map(|fatal| FatalSignal { thread: renumber(fatal.thread), ..fatal });
    let mut data = FileWriter::start(create(&data_path)?, &header, fatal_signal, &image.process.crash_state)?;
    for (old, parts) in &mut parts {
        let kept = &numbering.threads[old];
        let writer = write_stream(&mut data, kept, parts, numbering)?;
        write_schedule(writer, kept, parts, kept.index == header.main_thread)?;
    }
    for (number, segment) in image.segments.iter().enumerate() {
        let Some(snapshot) = &segment.snapshot else { continue };
        let shift = append(&mut inputs, &snapshot.path, 0..snapshot.head.description)?;
        let place = |saved| place_of(&saved, number, &parts, numbering);
        let description = describe(snapshot, image, shift, place)
            .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "a snapshot does not fit its segment"))?;
        manifest.snapshots.push(SnapshotEntry {
            process: index,
            offset: inputs.stream_position()?,
            bytes: description.len() as u64,
        });
        inputs.write_all(&description)?;
    }
    manifest.files.push(seal(&data_path, index)?);
    if inputs.stream_position()? == 0 {
        return fs::remove_file(inputs_path);
    }
    manifest.inputs.push(seal(&inputs_path, index)?);
    Ok(())
}

/// Creates a file in place of what an interrupted attempt may have left.
fn create(path: &Path) -> io::Result<File> {
    let _ = fs::remove_file(compressed::path_of(path));
    private_folder::create_file(path)
}

fn seal(path: &Path, index: u32) -> io::Result<FileEntry> {
    let entry = FileEntry::new(index, path.metadata()?.len(), checksum(File::open(path)?)?);
    compression::finish(path)?;
    Ok(entry)
}

fn header_of(image: &Image, renumber: impl Fn(u32) -> u32) -> FileHeader {
    let live = FileHeader {
        magic: FILE_MAGIC,
        version: 0,
        process: 0,
        pid: image.process.pid,
        main_thread: image.threads().map(|thread| renumber(thread.index)).min().unwrap_or(NONE),
        end: end::LIVE,
        stop_reason: stop::NONE,
        exit_code: 0,
        exit_thread: NONE,
        stop_clock: 0,
    };
    match image.process.end {
        End::Live => live,
        End::Exited { code, thread } => {
            FileHeader { end: end::EXITED, exit_code: code, exit_thread: thread.map_or(NONE, renumber), ..live }
        }
        End::Executed { thread } => {
            FileHeader { end: end::EXECUTED, exit_thread: thread.map_or(NONE, renumber), ..live }
        }
        End::Stopped { reason, clock } => {
            FileHeader { end: end::STOPPED, stop_reason: reason, stop_clock: clock, ..live }
        }
    }
}

/// The offsets in the segment's inputs file to which the kept records refer.
fn used_inputs(segment: &Segment, numbering: &Numbering) -> Range<u64> {
    let records =
        segment.threads.iter().flat_map(|thread| records_after(thread, numbering.threads[&thread.index].saved));
    let ranges = records.filter_map(|(entry, _)| match entry.record {
        Record::Call { bytes, storage: Storage::Inputs(offset), .. } => {
            Some(offset..offset.saturating_add(bytes.into()))
        }
        _ => None,
    });
    ranges.reduce(|all, next| all.start.min(next.start)..all.end.max(next.end)).unwrap_or(0..0)
}

/// Appends a `range` of the file `source`. Returns what that adds to its offsets, modulo 2^64.
fn append(target: &mut File, source: &Path, range: Range<u64>) -> io::Result<u64> {
    let shift = target.stream_position()?.wrapping_sub(range.start);
    if !range.is_empty() {
        let mut contents = Contents::open(source)?;
        for offset in range.clone().step_by(PART_BYTES as usize) {
            target.write_all(&contents.read_range(offset, PART_BYTES.min(range.end - offset))?)?;
        }
    }
    Ok(shift)
}

fn write_stream<'a>(
    data: &'a mut FileWriter,
    kept: &Kept,
    parts: &mut [Part<'_>],
    numbering: &Numbering,
) -> io::Result<ThreadWriter<'a>> {
    let start_clock = kept.saved.map_or(parts[0].thread.start_clock, |saved| saved.clock - saved.events);
    let mut writer = data.thread(kept.index, kept.parent, kept.child_number, start_clock);
    if let Some(saved) = kept.saved {
        writer.record(
            saved.events,
            Record::Call { number: RESTORED, result: saved.hash.into(), bytes: 0, storage: Storage::Stream },
            &[],
        )?;
    }
    for part in &mut *parts {
        part.stream_offset = writer.offset();
        part.stored = writer.stored();
        for (mut entry, payload) in records_after(part.thread, kept.saved) {
            match &mut entry.record {
                Record::Call { number: OUTPUT_SEQUENCE, result, .. } => *result = numbering.output(*result),
                Record::Call { storage: Storage::Inputs(offset), .. } => *offset = offset.wrapping_add(part.shift),
                _ => {}
            }
            let has_payload = matches!(entry.record, Record::Call { .. });
            writer.record(entry.event, entry.record, if has_payload { payload } else { &[] })?;
        }
    }
    writer.end_stream(parts[parts.len() - 1].thread)?;
    Ok(writer)
}

fn write_schedule(mut writer: ThreadWriter<'_>, kept: &Kept, parts: &mut [Part<'_>], is_main: bool) -> io::Result<()> {
    if is_main && kept.saved.is_some() {
        writer.entry(Entry::Start { trigger: FIRST_INSTRUCTION })?;
    }
    // The offset is 0 for a snapshot at which a segment begins.
    let skipped = kept.saved.map_or(0, |saved| saved.schedule_offset as usize);
    for part in parts {
        part.schedule_offset = writer.offset();
        Entries::new(part.thread.schedule.get(skipped..).unwrap_or_default())
            .try_for_each(|entry| writer.entry(entry))?;
    }
    writer.finish()
}

/// Where a thread that was `saved` at the start of a `segment` stands in the new trace.
fn place_of(saved: &Progress, segment: usize, parts: &Parts<'_>, numbering: &Numbering) -> Option<Progress> {
    let kept = numbering.threads.get(&saved.index)?;
    let &Part { stream_offset, stored, schedule_offset, .. } =
        parts.get(&saved.index)?.iter().find(|part| part.segment == segment)?;
    Some(Progress {
        index: kept.index,
        children: kept.child(saved.children),
        stream_offset,
        stored,
        schedule_offset,
        ..*saved
    })
}

/// The description of a snapshot whose pages have moved by `shift`.
fn describe(
    snapshot: &SnapshotFile,
    image: &Image,
    shift: u64,
    place: impl Fn(Progress) -> Option<Progress>,
) -> Option<Vec<u8>> {
    let mut description = Vec::new();
    for item in snapshot.items() {
        let moved = match item {
            Item::Thread(saved, task, vectors) => Item::Thread(place(saved)?, task, vectors),
            Item::Pages(span, offset) => Item::Pages(span, offset + shift),
            Item::Opened(_) => continue,
            other => other,
        };
        moved.encode(&mut description);
    }
    let program = image.opened.as_ref()?.iter().find(|file| file.identity != FOUND_ONLY)?;
    Item::Program(program.path.as_os_str().as_bytes()).encode(&mut description);
    Some(description)
}
