//! Resolves a command to a program, and checks before it starts that the runtime can be preloaded into it.

mod sanitized;

pub use sanitized::checks_leaks;

use object::read::elf::{FileHeader, ProgramHeader};
use object::{LittleEndian, elf};
use relive_sys::image::elf::is_go;
use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// How many nested `#!` interpreters are followed, as in the kernel.
const SCRIPT_DEPTH_MAX: usize = 5;
/// Enough of a file for its ELF header and program headers, or its `#!` line.
const HEAD_BYTES: u64 = 4096;

/// Why the inputs of a Go program can't be recorded.
const GO_OBSTACLE: &str = "it is a Go program, whose stacks have no room for the runtime of this level";
/// What a user of Go can and cannot do. It recommends no option of relive, because none would help.
pub const GO_ADVICE: &str = "--level syscall records it, and `go build -race` finds its races";

/// A program that can be recorded.
#[derive(Clone, Debug)]
pub struct Program {
    /// The file that is executed.
    pub path: PathBuf,
    /// Its ELF file: `path` itself, or the interpreter of a script.
    pub executable: PathBuf,
    /// The dynamic loader that the executable names in `PT_INTERP`. It is empty for a static program.
    pub loader: PathBuf,
    /// `argv`, as given.
    pub command: Vec<OsString>,
}

/// Why a program can't be started or recorded.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// No program has this name.
    #[error("start {}: no such program{place}", name.display())]
    NotFound {
        /// The name as the user gave it.
        name: PathBuf,
        /// Where the program was searched for, unless the name is a path.
        place: String,
    },
    /// The file exists but cannot be executed.
    #[error("start {}: {why}", path.display())]
    NotExecutable {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// The kernel does not know the file's format, unless `binfmt_misc` does. A shell takes it for a script.
    #[error(
        "start {}: not an ELF program, and it has no #! line; if it is a script, name its interpreter: sh FILE",
        path.display()
    )]
    NoInterpreter {
        /// The file.
        path: PathBuf,
    },
    /// The program can be executed, but the runtime cannot be loaded into it.
    #[error("record {}: {why}", path.display())]
    NotRecordable {
        /// The file.
        path: PathBuf,
        /// The reason and the remedy.
        why: &'static str,
    },
}

impl Program {
    /// Finds the program that `command` names, as the shell would.
    ///
    /// # Errors
    /// [`ProgramError`] if it can't be found, executed or recorded.
    pub fn find(command: &[OsString]) -> Result<Self, ProgramError> {
        Self::find_as(command, env::var_os("PATH").as_deref(), Path::new(""))
    }

    /// Like [`Program::find`], but with the given `search_path` and relative to the folder `from`.
    ///
    /// # Errors
    /// As [`Program::find`].
    pub fn find_as(command: &[OsString], search_path: Option<&OsStr>, from: &Path) -> Result<Self, ProgramError> {
        Self::locate(command, search_path, from)?.with_glibc()
    }

    /// Like [`Program::find`], but also accepts a program that only the syscall level can record.
    ///
    /// # Errors
    /// As [`Program::find`].
    pub fn find_any(command: &[OsString]) -> Result<Self, ProgramError> {
        Self::locate(command, env::var_os("PATH").as_deref(), Path::new(""))
    }

    /// Whether it has no dynamic loader.
    pub fn is_static(&self) -> bool {
        self.loader.as_os_str().is_empty()
    }

    /// Why no library of relive can be loaded into the program, if so.
    pub fn lacks_glibc(&self) -> Option<&'static str> {
        if self.is_static() {
            return Some("it is statically linked; only `relive record --level syscall` takes such a program");
        }
        let is_musl = self.loader.as_os_str().as_bytes().windows(7).any(|part| part == b"ld-musl");
        is_musl.then_some("it uses musl; only `relive record --level syscall` takes such a program")
    }

    fn with_glibc(self) -> Result<Self, ProgramError> {
        match self.lacks_glibc() {
            Some(why) => Err(ProgramError::NotRecordable { path: self.executable, why }),
            None => Ok(self),
        }
    }

    /// Finds the program of `command` in `search_path`, with `from` as the working directory.
    ///
    /// # Errors
    /// [`ProgramError`] if there is no such program, or it cannot be executed.
    pub fn locate(command: &[OsString], search_path: Option<&OsStr>, from: &Path) -> Result<Self, ProgramError> {
        let Some(name) = command.first().filter(|name| !name.is_empty()) else {
            return Err(ProgramError::NotFound { name: PathBuf::new(), place: String::new() });
        };
        let path = if name.as_bytes().contains(&b'/') {
            check_executable(&from.join(name))?;
            PathBuf::from(name)
        } else {
            search(name, search_path.unwrap_or(OsStr::new("/usr/local/bin:/usr/bin:/bin")), from)?
        };
        let (executable, loader) = follow(&from.join(&path), from)?;
        if let Some(why) = sanitized::obstacle(&executable) {
            return Err(ProgramError::NotRecordable { path: executable, why });
        }
        Ok(Self { path, executable, loader, command: command.to_vec() })
    }

    /// Returns why this program's inputs cannot be recorded on this machine, if so. The order of its synchronisation
    /// can still be recorded.
    pub fn obstacle_to_environment(&self, has_syscall_level: bool) -> Option<&'static str> {
        if !relive_sys::linux::syscall_dispatch::is_supported() {
            return Some("this system has no Syscall User Dispatch (Linux 5.11)");
        }
        (!has_syscall_level && is_go_program(&self.executable)).then_some(GO_OBSTACLE)
    }
}

/// Whether a Go compiler made the ELF file at `path`.
pub fn is_go_program(path: &Path) -> bool {
    let (Ok(head), Ok(file)) = (read_head(path), File::open(path)) else { return false };
    is_go(&head, |into, at| file.read_at(into, at as u64).unwrap_or(0))
}

/// Why `executable` can't be recorded with its inputs below the syscall level, and what to do instead.
pub fn final_obstacle(executable: &Path) -> Option<&'static str> {
    static FOR_GO: LazyLock<String> = LazyLock::new(|| format!("{GO_OBSTACLE}; {GO_ADVICE}"));
    if !relive_sys::linux::syscall_dispatch::is_supported() {
        return Some("this system has no Syscall User Dispatch; record on Linux 5.11 or later");
    }
    is_go_program(executable).then(|| FOR_GO.as_str())
}

fn search(name: &OsStr, folders: &OsStr, from: &Path) -> Result<PathBuf, ProgramError> {
    let mut refused = None;
    for folder in env::split_paths(folders) {
        let folder = if folder.as_os_str().is_empty() { PathBuf::from(".") } else { folder };
        let path = folder.join(name);
        match check_executable(&from.join(&path)) {
            Ok(()) => return Ok(path),
            Err(error @ ProgramError::NotExecutable { .. }) => refused = refused.or(Some(error)),
            Err(_) => {}
        }
    }
    let here = from.join(name).is_file();
    let meant = if here { format!("; for the file in this folder, use ./{}", name.display()) } else { String::new() };
    Err(refused.unwrap_or_else(|| ProgramError::NotFound { name: name.into(), place: format!(" in $PATH{meant}") }))
}

fn check_executable(path: &Path) -> Result<(), ProgramError> {
    let refuse = |why: String| ProgramError::NotExecutable { path: path.to_owned(), why };
    let metadata = fs::metadata(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => {
            ProgramError::NotFound { name: path.to_owned(), place: String::new() }
        }
        _ => refuse(error.to_string()),
    })?;
    if !metadata.is_file() {
        return Err(refuse("not a regular file".to_owned()));
    }
    rustix::fs::access(path, rustix::fs::Access::EXEC_OK).map_err(|error| refuse(error.to_string()))
}

/// Follows `#!` lines from `path`. Returns the final ELF file and its dynamic loader.
fn follow(path: &Path, from: &Path) -> Result<(PathBuf, PathBuf), ProgramError> {
    let mut current = path.to_owned();
    for _ in 0..SCRIPT_DEPTH_MAX {
        let refuse = |why: String| ProgramError::NotExecutable { path: current.clone(), why };
        let head = read_head(&current).map_err(|error| refuse(error.to_string()))?;
        let Some(line) = head.strip_prefix(b"#!") else {
            refuse_privileged(&current)?;
            let loader = loader_of(&current, &head)?;
            return Ok((current, loader));
        };
        let line = line.split(|&b| b == b'\n').next().unwrap_or_default();
        let interpreter = line.split(|b| b" \t".contains(b)).find(|word| !word.is_empty());
        let interpreter = interpreter.ok_or_else(|| refuse("its #! line names no interpreter".to_owned()))?;
        let interpreter = from.join(OsStr::from_bytes(interpreter));
        check_executable(&interpreter).map_err(|error| refuse(format!("its interpreter: {error}")))?;
        current = interpreter;
    }
    Err(ProgramError::NotExecutable { path: path.to_owned(), why: "too many nested #! interpreters".to_owned() })
}

fn read_head(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

/// Rejects a program that gains privileges, because the dynamic loader then ignores `LD_PRELOAD`.
fn refuse_privileged(path: &Path) -> Result<(), ProgramError> {
    let refuse = |why| ProgramError::NotRecordable { path: path.to_owned(), why };
    let Ok(metadata) = fs::metadata(path) else { return Ok(()) };
    let other_user = metadata.mode() & 0o4000 != 0 && metadata.uid() != rustix::process::geteuid().as_raw();
    let other_group = metadata.mode() & 0o2000 != 0 && metadata.gid() != rustix::process::getegid().as_raw();
    let mut capabilities = [0u8; 64];
    if other_user || other_group {
        return Err(refuse("it is set-uid or set-gid and takes no preloaded library; record a copy without that bit"));
    }
    if rustix::fs::getxattr(path, c"security.capability", &mut capabilities[..]).is_ok() {
        return Err(refuse("it has file capabilities and takes no preloaded library; record a copy without them"));
    }
    Ok(())
}

fn loader_of(path: &Path, head: &[u8]) -> Result<PathBuf, ProgramError> {
    let foreign = |why| ProgramError::NotRecordable { path: path.to_owned(), why };
    if !head.starts_with(&elf::ELFMAG) {
        return Err(ProgramError::NoInterpreter { path: path.to_owned() });
    }
    let sixty_four =
        head.get(4) == Some(&elf::ELFCLASS64.0) && head.get(18..20) == Some(&elf::EM_X86_64.0.to_le_bytes());
    if !sixty_four {
        return Err(foreign("it is not a 64-bit x86 program; build it for x86-64"));
    }
    let header = elf::FileHeader64::<LittleEndian>::parse(head).map_err(|_| foreign("its ELF header is damaged"))?;
    let segments =
        header.program_headers(LittleEndian, head).map_err(|_| foreign("its program headers are damaged"))?;
    let loader = segments.iter().find_map(|segment| segment.interpreter(LittleEndian, head).ok().flatten());
    let bytes = fs::metadata(path).map_or(0, |metadata| metadata.len());
    let mut loaded =
        segments.iter().filter(|it| it.p_type(LittleEndian) == elf::PT_LOAD).map(|it| it.file_range(LittleEndian));
    if loaded.any(|(offset, size)| size > 0 && offset.saturating_add(size) > bytes) {
        return Err(foreign("it is truncated; build or copy it again"));
    }
    Ok(PathBuf::from(OsStr::from_bytes(loader.unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use super::{Program, ProgramError};
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    fn executable(path: &Path, content: &[u8]) {
        fs::write(path, content).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    #[test]
    fn a_dynamic_program_is_found_with_its_loader() {
        let program = Program::find(&["true".into(), "x".into()]).unwrap();
        assert!(program.path.ends_with("true"), "{}", program.path.display());
        assert!(program.loader.to_string_lossy().contains("ld-linux"), "{}", program.loader.display());
        assert_eq!(program.command, ["true", "x"]);
    }

    #[test]
    fn a_script_stands_for_its_interpreter() {
        let folder = tempfile::tempdir().unwrap();
        let script = folder.path().join("script");
        executable(&script, b"#! /bin/sh -e\nexit 0\n");
        let program = Program::find(&[script.clone().into()]).unwrap();
        assert_eq!((program.path.as_path(), program.executable.as_path()), (script.as_path(), Path::new("/bin/sh")));
    }

    #[test]
    fn not_executable_is_distinguished_from_not_found() {
        let folder = tempfile::tempdir().unwrap();
        let text = folder.path().join("text");
        fs::write(&text, "hello").unwrap();
        let missing = folder.path().join("missing");
        assert!(matches!(Program::find(&[text.clone().into()]), Err(ProgramError::NotExecutable { .. })));
        assert!(matches!(Program::find(&[missing.into()]), Err(ProgramError::NotFound { .. })));
        assert!(matches!(Program::find(&["relive-no-such-program".into()]), Err(ProgramError::NotFound { .. })));
        executable(&text, b"hello");
        assert!(matches!(Program::find(&[text.into()]), Err(ProgramError::NoInterpreter { .. })));
        assert!(matches!(Program::find(&[folder.path().into()]), Err(ProgramError::NotExecutable { .. })));
    }

    #[test]
    fn damaged_and_truncated_executables_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("damaged");
        let whole = fs::read("/bin/true").unwrap();
        for length in [4, 5, 19, 63, 64, 65, 200, 600] {
            executable(&path, &whole[..length]);
            let found = Program::find(&[path.clone().into()]);
            assert!(matches!(found, Err(ProgramError::NotRecordable { .. })), "{length}: {found:?}");
        }
    }
}
