//! The one table of the programs and libraries that relive treats by their names.
//!
//! A name is only a rule of thumb: the program under test may be called `diff` too. So the debug log has a line for each
//! name that matches, with what follows from that.

/// What a name says about a program or a library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It goes on after a child has failed, and then fails because of it.
    Runner,
    /// A shell.
    Shell,
    /// Its exit status answers a question.
    Probe,
    /// A test runner, build tool, compiler or linker.
    Tool,
    /// A part of the Go toolchain.
    GoTool,
    /// It runs every test in a process of its own.
    TestStarter,
    /// It starts the ranks of an MPI job.
    MpiLauncher,
    /// The executable of Python, which may have the interpreter linked statically.
    Python,
    /// It generates code for the optional extensions of the processor.
    CodeGenerator,
    /// A part of glibc.
    Glibc,
    /// The runtime library of C++, of Fortran or of the compiler.
    LanguageLibrary,
    /// It schedules the program's threads or tasks, or performs its atomic operations, and does little else.
    ThreadLibrary,
}

/// How a file's name is compared with the listed ones.
#[derive(Clone, Copy)]
enum Form {
    Exact,
    Prefix,
    /// As in `python3.11`.
    Versioned,
    /// As in `mpirun.mpich`.
    WithExtension,
    /// As in `x86_64-linux-gnu-gcc-12` and `ld.gold`.
    Toolchain,
}

struct Row {
    form: Form,
    /// The names, separated by spaces.
    names: &'static str,
    /// What follows from a match.
    effect: &'static str,
}

const fn row(kind: Kind) -> Row {
    let (form, names, effect) = match kind {
        Kind::Runner => (
            Form::Exact,
            "cargo cargo-nextest cmake ctest gmake go make meson ninja prove timeout xargs",
            "its failure or hang is blamed on its children",
        ),
        Kind::Shell => (Form::Exact, "bash dash ksh sh zsh", "its failure is blamed on a child with the same status"),
        Kind::Probe => {
            (Form::Exact, "[ cmp diff expr false git grep ls pkg-config tty which", "its exit status is never blamed")
        }
        Kind::Tool => (
            Form::Toolchain,
            "ar as bash c++ cargo cargo-nextest cc cc1 cc1plus ccache clang clang++ cmake collect2 ctest dash f951 g++ \
             gcc gfortran gmake go javac ld lld lto1 make mold ninja rust-lld rustc rustdoc rustup sccache sh",
            "if another program ran, a hunt looks for no races in this one, and seldom disturbs it",
        ),
        Kind::GoTool => (Form::Exact, "asm cgo compile link vet", "below go, a hunt seldom disturbs it"),
        Kind::TestStarter => (Form::Exact, "ctest gmake make ninja", "it has run no test if it has started no process"),
        Kind::MpiLauncher => {
            (Form::WithExtension, "mpirun mpiexec orterun prterun srun", "it is taken for the launcher of an MPI job")
        }
        Kind::Python => (Form::Versioned, "python", "a hunt knows that its threads share one interpreter lock"),
        Kind::CodeGenerator => (
            Form::Prefix,
            "libjvm.so libclrjit.so",
            "a replay needs the recording processor's extensions for vectors and cryptography",
        ),
        Kind::Glibc => (
            Form::Prefix,
            "libc.so libc-2 ld-linux ld-2 libm.so libmvec.so libpthread libdl.so librt.so libresolv.so libutil.so libnss_",
            "the atomics level orders its functions, not its accesses",
        ),
        Kind::LanguageLibrary => (
            Form::Prefix,
            "libstdc++ libc++ libgcc_s libgfortran libquadmath libunwind.so",
            "the atomics level needs no debug information for it",
        ),
        Kind::ThreadLibrary => (
            Form::Prefix,
            "libgomp libomp.so libomp- libomp5 libiomp5 libtbb libatomic.so",
            "the atomics level may order all its accesses",
        ),
    };
    Row { form, names, effect }
}

impl Form {
    fn matches(self, name: &str, listed: &str) -> bool {
        match self {
            Self::Exact => name == listed,
            Self::Prefix => name.starts_with(listed),
            Self::Versioned => name.trim_end_matches(|it: char| it.is_ascii_digit() || it == '.') == listed,
            Self::WithExtension => name.split('.').next() == Some(listed),
            Self::Toolchain => {
                let name = name.rsplit("-gnu-").next().unwrap_or(name);
                let name = match name.rsplit_once('-') {
                    Some((stem, version)) if version.parse::<u8>().is_ok() => stem,
                    _ => name,
                };
                name == listed || listed == "ld" && name.starts_with("ld.")
            }
        }
    }
}

impl Kind {
    /// The names in its row, without their variants.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        row(self).names.split(' ')
    }

    /// Whether the file name `name` is of this kind. Logs it if so.
    pub fn includes(self, name: &str) -> bool {
        let Row { form, names, effect } = row(self);
        let is_listed = names.split(' ').any(|listed| form.matches(name, listed));
        if is_listed {
            log::debug!("{name} is known by its name: {effect}");
        }
        is_listed
    }
}

/// The name of a program without the hash that Cargo appends, which changes with the build's settings.
pub fn without_hash(name: &str) -> &str {
    const HASH_DIGITS: usize = 16;
    match name.rsplit_once('-') {
        Some((stem, hash)) if hash.len() == HASH_DIGITS && hash.bytes().all(|digit| digit.is_ascii_hexdigit()) => stem,
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use super::Kind;

    #[test]
    fn each_form_has_its_variants_and_no_others() {
        for (kind, included, others) in [
            (
                Kind::Tool,
                "cargo x86_64-linux-gnu-gcc-12 ld.gold cc1 gcc",
                "cargo-3fa9c0de12345678 make_test python3.11 ",
            ),
            (Kind::Probe, "[ git", "git2 grep.sh"),
            (Kind::Python, "python python3.11", "python3-config"),
            (Kind::MpiLauncher, "mpirun mpiexec.hydra", "mpirunner"),
        ] {
            assert!(included.split(' ').all(|name| kind.includes(name)), "{kind:?}");
            assert!(!others.split(' ').any(|name| kind.includes(name)), "{kind:?}");
        }
    }
}
