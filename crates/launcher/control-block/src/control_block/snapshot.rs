//! Saves and restores the shared memory of a replay, which a fork of its process does not copy.

use super::{ControlBlock, TURNS_OFFSET};
use relive_trace::control::Control;
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::mem::offset_of;
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// The parts of a sparse file that have data, with their offsets.
type Extents = Vec<(u64, Vec<u8>)>;

/// The contents of a control block without its plan and its link to the gdb server, and those of its pool.
#[derive(Debug)]
pub struct Snapshot(Vec<Extents>);

impl Snapshot {
    /// The memory that it takes.
    pub fn bytes(&self) -> u64 {
        self.0.iter().flatten().map(|(_, data)| data.len() as u64).sum()
    }
}

impl ControlBlock {
    fn changing_parts(&self) -> io::Result<[(&File, Range<u64>); 3]> {
        Ok([
            (&self.file, 0..offset_of!(Control, gdb) as u64),
            (&self.file, TURNS_OFFSET as u64..self.plan_offset),
            (&self.pool, 0..self.pool.metadata()?.len()),
        ])
    }

    /// Saves the contents. No process of the replay may run meanwhile.
    ///
    /// # Errors
    /// If the control block cannot be read.
    pub fn snapshot(&self) -> io::Result<Snapshot> {
        self.changing_parts()?
            .into_iter()
            .map(|(file, range)| read(file, range))
            .collect::<Result<_, _>>()
            .map(Snapshot)
    }

    /// Restores the contents. No process of the replay may run meanwhile.
    ///
    /// # Errors
    /// If the control block cannot be written.
    pub fn restore(&self, snapshot: &Snapshot) -> io::Result<()> {
        self.changing_parts()?.into_iter().zip(&snapshot.0).try_for_each(|((file, range), it)| write(file, range, it))
    }
}

fn read(file: &File, mut range: Range<u64>) -> io::Result<Extents> {
    let mut extents = Vec::new();
    loop {
        let start = match seek(file, SeekFrom::Data(range.start)) {
            Ok(start) if start < range.end => start,
            Ok(_) | Err(Errno::NXIO) => return Ok(extents),
            Err(error) => return Err(error.into()),
        };
        range.start = seek(file, SeekFrom::Hole(start))?.min(range.end);
        let mut data = vec![0; (range.start - start) as usize];
        file.read_exact_at(&mut data, start)?;
        extents.push((start, data));
    }
}

fn write(file: &File, mut range: Range<u64>, extents: &Extents) -> io::Result<()> {
    for (start, data) in extents.iter().chain([&(range.end, Vec::new())]) {
        if range.start < *start {
            fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, range.start, start - range.start)?;
        }
        file.write_all_at(data, *start)?;
        range.start = start + data.len() as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{read, write};
    use std::os::unix::fs::FileExt;

    #[test]
    fn a_range_gets_back_its_data_and_its_holes_and_the_rest_stays() {
        let file = std::fs::File::from(rustix::fs::memfd_create("test", rustix::fs::MemfdFlags::CLOEXEC).unwrap());
        file.set_len(1 << 20).unwrap();
        file.write_all_at(b"a", 50_000).unwrap();
        let saved = read(&file, 10..900_001).unwrap();
        let places = [9, 10, 50_000, 900_000, 900_001];
        for at in places {
            file.write_all_at(b"x", at).unwrap();
        }
        write(&file, 10..900_001, &saved).unwrap();
        let mut all = vec![0; 1 << 20];
        file.read_exact_at(&mut all, 0).unwrap();
        assert_eq!(&places.map(|at| all[at as usize]), b"x\0a\0x");
    }
}
