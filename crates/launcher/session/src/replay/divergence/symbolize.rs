//! Says where a thread of a running process is, for divergence reports. The names and lines come from [`Symbols`].

use relive_debuginfo::frames::short;
use relive_debuginfo::locate::whole_modules;
use relive_debuginfo::names::{Frame, Symbols};
use relive_debuginfo::runtime_file::is_runtime;
use relive_processes::maps::{self, Mapping};
use relive_processes::procfs;
use relive_store::recorded_paths::RecordedPaths;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::path::PathBuf;

/// How many words of a stack are searched for a return address in the program.
const STACK_WORDS: usize = 1024;

/// A symbolizer for one process. It holds the process's mappings and loads each file's debug information on first use.
#[derive(Default)]
pub struct Symbolizer {
    mappings: Vec<Mapping>,
    /// The symbols of each file, by its path and its place in the process.
    files: BTreeMap<(PathBuf, u64), Symbols>,
    memory: Option<File>,
    recorded: RecordedPaths,
}

impl Symbolizer {
    /// Creates a symbolizer for process `pid`. It resolves nothing if the process is gone.
    pub fn of(pid: u32) -> Self {
        let mappings = maps::of(pid).unwrap_or_default();
        Self {
            mappings,
            files: BTreeMap::new(),
            memory: File::open(procfs::path(pid, "mem")).ok(),
            recorded: RecordedPaths::default(),
        }
    }

    /// Reports files under the paths that they had in the recording.
    pub(crate) fn with_recorded_paths(self, recorded: &RecordedPaths) -> Self {
        Self { recorded: recorded.clone(), ..self }
    }

    /// Turns to another process, and keeps the files that are loaded.
    pub fn move_to(&mut self, pid: u32) {
        *self = Self { files: std::mem::take(&mut self.files), ..Self::of(pid) };
    }

    /// Whether all these addresses have the same source line. Without line numbers, a function counts as one line.
    pub fn is_one_line(&mut self, mut addresses: std::ops::Range<u64>) -> bool {
        let first = self.describe(addresses.start);
        first.is_some() && addresses.all(|address| self.describe(address) == first)
    }

    /// Describes the call site of the return address `address`. Returns `None` for 0.
    pub fn call_site(&mut self, address: u64) -> Option<String> {
        self.describe(address.checked_sub(1)?)
    }

    /// Whether `address` lies in the program or one of its own libraries, as opposed to the C or C++ runtime.
    pub fn is_program_code(&self, address: u64) -> bool {
        self.find(address).is_some_and(|mapping| !is_system(&mapping.path))
    }

    /// Describes the innermost frame in the program itself of a thread with program counter `counter` and stack pointer
    /// `stack`. Does not unwind: it takes the first stack word that is a return address in the program.
    pub fn thread_location(&mut self, counter: u64, stack: u64) -> Option<String> {
        if self.find(counter).is_some_and(|mapping| !is_system(&mapping.path)) {
            return self.describe(counter);
        }
        let callers: Vec<u64> = self.words(stack).into_iter().filter(|&word| self.follows_call(word)).collect();
        let called = callers.first().and_then(|&caller| self.call_site(caller));
        // Translated code sometimes runs on another stack. A location inside relive's runtime would not help the user.
        if called.is_some() || is_runtime(&self.find(counter)?.path) {
            return called;
        }
        self.describe(counter)
    }

    fn words(&self, stack: u64) -> Vec<u64> {
        let mut bytes = vec![0; STACK_WORDS * 8];
        let read = self.memory.as_ref().and_then(|memory| memory.read_at(&mut bytes, stack).ok()).unwrap_or(0);
        bytes[..read].as_chunks::<8>().0.iter().map(|&word| u64::from_le_bytes(word)).collect()
    }

    /// A near call (`E8` or `FF /2`) ends right before `address`, in code of the program.
    fn follows_call(&self, address: u64) -> bool {
        let in_program = self.find(address).is_some_and(|mapping| mapping.is_executable() && !is_system(&mapping.path));
        let mut before = [0u8; 7];
        let read = |memory: &File| memory.read_exact_at(&mut before, address.saturating_sub(7)).is_ok();
        if !in_program || !self.memory.as_ref().is_some_and(read) {
            return false;
        }
        let indirect = |length: usize| before[7 - length] == 0xFF && before[8 - length] & 0x38 == 0x10;
        before[2] == 0xE8 || [2, 3, 6, 7].into_iter().any(indirect)
    }

    fn find(&self, address: u64) -> Option<&Mapping> {
        self.mappings.iter().find(|mapping| mapping.range.contains(&address))
    }

    fn describe(&mut self, address: u64) -> Option<String> {
        // An offset into memory without a name, such as translated code, would tell the user nothing.
        let mapping = self.find(address).filter(|mapping| !mapping.path.as_os_str().is_empty())?.clone();
        let frame = self.frame(&mapping, address);
        let path = self.recorded.path(&mapping.path).unwrap_or_else(|| mapping.path.clone());
        let name = path.file_name().unwrap_or(path.as_os_str()).display();
        let line = frame.file.zip(frame.line).map(|(file, line)| format!("{file}:{line}"));
        Some(match (line, frame.function.as_deref().map(without_parameters)) {
            (Some(line), Some(function)) => format!("{line} ({function})"),
            (Some(line), None) => line,
            (None, Some(function)) => format!("{function} in {name}"),
            (None, None) => {
                let first = self.mappings.iter().find(|other| other.path == mapping.path)?;
                format!("{name}+{:#x}", address - first.range.start)
            }
        })
    }

    /// The innermost frame at `address`, which lies in `mapping`.
    fn frame(&mut self, mapping: &Mapping, address: u64) -> Frame {
        if !mapping.is_file() {
            return Frame::default();
        }
        let module = mapping.module();
        let symbols = self.files.entry((mapping.path.clone(), module.bias)).or_insert_with(|| {
            let whole = whole_modules(&[module], &[]);
            // The distribution's debug information of libc takes long to read, and a report rarely names libc.
            Symbols::new(&whole, &[], &[])
        });
        symbols.positions(address).swap_remove(0)
    }
}

/// C++ parameters and template arguments would take more lines than a report has.
fn without_parameters(function: &str) -> String {
    let short = short(function);
    short.strip_suffix("()").unwrap_or(&short).to_owned()
}

/// Whether `path` is libc, the dynamic loader, the C++ runtime or relive's runtime. A frame there is less informative
/// than its caller.
fn is_system(path: &Path) -> bool {
    let name = path.file_name().map_or_default(|name| name.to_string_lossy().into_owned());
    let system = ["libc.so", "libc-", "ld-linux", "libpthread", "libstdc++", "libgcc_s"];
    !path.is_absolute() || is_runtime(path) || system.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::Symbolizer;

    #[inline(never)]
    fn somewhere() -> u64 {
        somewhere as *const () as u64
    }

    #[test]
    fn an_address_of_this_program_has_a_file_and_a_function() {
        let mut places = Symbolizer::of(std::process::id());
        let place = places.call_site(somewhere() + 4).unwrap();
        assert!(place.contains("symbolize.rs:") && place.contains("somewhere"), "{place}");
        assert_eq!(places.call_site(0), None);
        assert_eq!(places.call_site(1), None);
    }

    #[test]
    fn a_thread_in_anonymous_memory_has_no_location() {
        // malloc takes a block of this size from a mapping of its own.
        let block = vec![0u8; 64 << 20];
        let address = block.as_ptr() as u64;
        assert_eq!(Symbolizer::of(std::process::id()).thread_location(address, address), None);
    }
}
