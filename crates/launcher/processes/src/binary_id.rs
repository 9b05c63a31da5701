//! Identifies the program, its libraries and the host for the manifest, and checks later that those files are
//! unchanged.

use object::read::elf::{FileHeader, ProgramHeader, SectionHeader};
use object::{LittleEndian, ReadCache, elf};
use relive_trace::manifest::{Binary, Host, Text};
use relive_trace::reader::checksum;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Describes a program or library by its build ID, size and checksum. The checksum detects a file that was modified
/// after linking.
///
/// # Errors
/// Any I/O error from reading the file.
pub fn describe(path: &Path) -> io::Result<Binary> {
    describe_with(path, |_| None)
}

/// Like [`describe`], but reads the whole file only if its checksum is not `known`.
///
/// # Errors
/// Any I/O error from reading the file.
pub fn describe_with(path: &Path, known: impl FnOnce(&File) -> Option<u64>) -> io::Result<Binary> {
    let file = File::open(path)?;
    let bytes = file.metadata()?.len();
    let build_id = build_id(&file);
    (&file).rewind()?;
    let sum = known(&file).map_or_else(|| checksum(&file), Ok)?;
    Ok(Binary { path: Text::from(path), build_id, bytes, checksum: Some(format!("{sum:016x}")) })
}

/// Whether the file at the recorded path is still the file that was recorded.
pub fn unchanged(recorded: &Binary) -> bool {
    is_same(recorded, recorded.path.as_path())
}

/// Whether the file at `path` is the recorded one.
pub fn is_same(recorded: &Binary, path: &Path) -> bool {
    describe(path).is_ok_and(|found| {
        // Older traces store no checksum for a file that has a build ID.
        let same_content = recorded.checksum.is_none() || found.checksum == recorded.checksum;
        found.build_id == recorded.build_id && found.bytes == recorded.bytes && same_content
    })
}

fn build_id(file: &File) -> Option<String> {
    let cache = ReadCache::new(file);
    // `object::File` would read all symbols, which takes longer than a short recording.
    let header = elf::FileHeader64::parse(&cache).ok()?;
    let sections = header.section_headers(LittleEndian, &cache).ok()?;
    let segments = if sections.is_empty() { header.program_headers(LittleEndian, &cache).ok()? } else { &[] };
    let of_sections = sections.iter().filter_map(|section| section.notes(LittleEndian, &cache).ok()?);
    let of_segments = segments.iter().filter_map(|segment| segment.notes(LittleEndian, &cache).ok()?);
    let mut notes = of_sections.chain(of_segments).flat_map(|notes| notes.map_while(Result::ok));
    let id = notes
        .find(|note| note.name() == elf::ELF_NOTE_GNU && note.n_type(LittleEndian) == elf::NT_GNU_BUILD_ID)?
        .desc();
    let digits = id.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// Describes the dynamic loader and the libraries that it would load for `executable` in the current environment.
pub fn libraries(loader: &Path, executable: &Path) -> Vec<Binary> {
    library_paths(loader, executable).iter().filter_map(|path| describe(path).ok()).collect()
}

/// Returns the paths of the dynamic loader and of the libraries that it would load for `executable`.
///
/// Runs the loader with `--list`, because only the loader knows all of its search rules. Libraries opened later with
/// `dlopen` are not listed.
pub fn library_paths(loader: &Path, executable: &Path) -> BTreeSet<PathBuf> {
    let listing =
        Command::new(loader).arg("--list").arg(executable).stdin(Stdio::null()).stderr(Stdio::null()).output();
    let mut paths = BTreeSet::from([loader.to_owned()]);
    for line in listing.map_or_default(|output| output.stdout).split(|&b| b == b'\n') {
        paths.extend(listed_path(line));
    }
    paths
}

/// Parses the path out of a line like `libc.so.6 => /lib/libc.so.6 (0x…)`.
fn listed_path(line: &[u8]) -> Option<PathBuf> {
    let arrow = line.windows(4).position(|four| four == b" => ")?;
    let rest = &line[arrow + 4..];
    let end = rest.windows(2).rposition(|two| two == b" (")?;
    let path = PathBuf::from(OsString::from_vec(rest[..end].to_vec()));
    path.is_absolute().then_some(path)
}

/// How many processors this process can use.
pub fn processors() -> u32 {
    std::thread::available_parallelism().map_or(1, |count| count.get() as u32)
}

/// Describes this machine: host name, kernel release, CPU model, CPU count and CPU features.
pub fn host() -> Host {
    let names = rustix::system::uname();
    let text = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let field = |name: &str| {
        let line = text.lines().find(|line| line.split(':').next().is_some_and(|key| key.trim() == name));
        line.and_then(|line| line.split_once(':')).map_or_default(|(_, value)| value.trim().to_owned())
    };
    let mut features: Vec<String> = field("flags").split_ascii_whitespace().map(str::to_owned).collect();
    features.sort_unstable();
    Host {
        name: names.nodename().to_string_lossy().into_owned(),
        kernel: names.release().to_string_lossy().into_owned(),
        processor: field("model name"),
        processors: processors(),
        features,
    }
}

#[cfg(test)]
mod tests {
    use super::{describe, host, libraries, listed_path, unchanged};
    use crate::program::Program;
    use std::fs;
    use std::path::Path;

    #[test]
    fn a_changed_file_without_build_id_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("program");
        fs::write(&path, "one").unwrap();
        let recorded = describe(&path).unwrap();
        assert!(recorded.build_id.is_none() && recorded.checksum.is_some());
        assert!(unchanged(&recorded));
        fs::write(&path, "two").unwrap();
        assert!(!unchanged(&recorded));
        fs::remove_file(&path).unwrap();
        assert!(!unchanged(&recorded));
    }

    #[test]
    fn a_file_patched_in_place_is_noticed_although_its_build_id_stays() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("program");
        let mut bytes = fs::read("/bin/true").unwrap();
        fs::write(&path, &bytes).unwrap();
        let recorded = describe(&path).unwrap();
        assert!(recorded.build_id.is_some() && unchanged(&recorded));
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, &bytes).unwrap();
        assert_eq!(describe(&path).unwrap().build_id, recorded.build_id);
        assert!(!unchanged(&recorded));
    }

    #[test]
    fn the_loader_names_libc() {
        let program = Program::find(&["true".into()]).unwrap();
        let found = libraries(&program.loader, &program.executable);
        assert!(found.iter().any(|library| library.path.to_string().contains("libc.so")), "{found:?}");
        assert!(found.iter().all(|library| library.build_id.is_some() || library.checksum.is_some()));
        assert!(!host().kernel.is_empty());
    }

    #[test]
    fn paths_with_blanks_are_read_from_the_loaders_list() {
        assert_eq!(listed_path(b"\tl.so => /a b (c)/l.so (0x7f)").as_deref(), Some(Path::new("/a b (c)/l.so")));
        assert_eq!(listed_path(b"\tlinux-vdso.so.1 (0x7f)"), None);
        assert_eq!(listed_path(b"\tl.so => not found"), None);
    }
}
