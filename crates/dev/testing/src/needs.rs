//! What tests need besides Rust, gcc and g++.
//!
//! A test or its fixture calls [`Need::require`] before it starts a program. If the prerequisite is missing, the test
//! is skipped with advice, or fails under `RELIVE_TEST_STRICT=1`. Package names are Debian's, or Fedora's for parts
//! of gcc that Debian always installs.

use crate::runner::skip;
use std::process::{Command, Stdio};

/// A prerequisite of a test.
#[derive(Clone, Copy, Debug)]
pub struct Need<'a> {
    name: &'a str,
    probe: Probe,
    remedy: Remedy<'a>,
}

/// How to find out whether a prerequisite is there.
#[derive(Clone, Copy, Debug)]
enum Probe {
    /// Its name is a program in the search path.
    Program,
    /// This shell command succeeds in the repository's root.
    Shell(&'static str),
}

#[derive(Clone, Copy, Debug)]
enum Remedy<'a> {
    Install(&'a str),
    Other(&'static str),
}

use Remedy::{Install, Other};

const SETUP: Remedy = Other("run `cargo xtask setup`");
const CONDA_SETUP: Remedy = Other("install micromamba, and run `cargo xtask setup`");
const LONG_SETUP: Remedy = Other("run `RELIVE_LONG=1 cargo xtask setup`");

const fn probed(name: &'static str, probe: &'static str, remedy: Remedy<'static>) -> Need<'static> {
    Need { name, probe: Probe::Shell(probe), remedy }
}

/// The program `name`, from the package of the same name unless this function knows another.
pub fn program(name: &str) -> Need<'_> {
    let package = match name {
        "/usr/bin/python3" => "python3",
        "7zz" => "7zip",
        "busybox" => "busybox-static",
        "ctest" => "cmake",
        "dpkg-shlibdeps" => "dpkg-dev",
        "etcd" => "etcd-server and etcd-client",
        "find" => "findutils",
        "go" => "golang-go",
        "ip" => "iproute2",
        "javac" => "default-jdk-headless",
        "musl-gcc" => "musl-tools",
        "nginx" => "nginx-light",
        "node" => return Need { name, probe: Probe::Program, remedy: CONDA_SETUP },
        "pytest" => "python3-pytest",
        "xz" => "xz-utils",
        _ => name,
    };
    Need { name, probe: Probe::Program, remedy: Install(package) }
}

/// gdb.
pub const GDB: Need = Need { name: "gdb", probe: Probe::Program, remedy: Install("gdb") };
/// The system's Python. Another one in the search path may be a wrapper script.
pub const PYTHON: Need = Need { name: "/usr/bin/python3", probe: Probe::Program, remedy: Install("python3") };
/// clang and its OpenMP runtime.
pub const CLANG: Need =
    probed("clang with OpenMP", "test -f \"$(clang -print-file-name=include/omp.h)\"", Install("clang and libomp-dev"));
/// jemalloc and tcmalloc.
pub const ALLOCATORS: Need = probed(
    "jemalloc and tcmalloc",
    "gcc -shared -x c /dev/null -l:libjemalloc.so.2 -l:libtcmalloc_minimal.so.4 -o /dev/null",
    Install("libjemalloc2 and libtcmalloc-minimal4"),
);
/// `RocksDB`.
pub const ROCKSDB: Need =
    probed("RocksDB", "gcc -shared -x c /dev/null -lrocksdb -o /dev/null", Install("librocksdb-dev"));
/// oneTBB.
pub const TBB: Need = probed("oneTBB", "gcc -shared -x c /dev/null -ltbb -o /dev/null", Install("libtbb-dev"));
/// The names of network services.
pub const SERVICES: Need = probed("/etc/services", "getent services http", Install("netbase"));
/// The annotations of Helgrind.
pub const HELGRIND_HEADER: Need =
    probed("helgrind.h", "gcc -E -x c -include valgrind/helgrind.h /dev/null", Install("valgrind"));
/// What `gcc -static` links. Debian has it in libc6-dev.
pub const STATIC_LIBC: Need =
    probed("a static libc", "test -f \"$(gcc -print-file-name=libc.a)\"", Install("glibc-static"));
/// The test framework for C++.
pub const GOOGLETEST: Need = probed("GoogleTest", "test -f /usr/include/gtest/gtest.h", Install("libgtest-dev"));
/// What `g++ -static-libstdc++` links. Debian installs it with g++.
pub const STATIC_LIBSTDCXX: Need =
    probed("a static libstdc++", "test -f \"$(g++ -print-file-name=libstdc++.a)\"", Install("libstdc++-static"));
/// What `gcc -latomic` links. Debian installs it with gcc.
pub const LIBATOMIC: Need =
    probed("libatomic", "gcc -shared -x c /dev/null -latomic -o /dev/null", Install("libatomic"));
/// The runtimes of gcc's sanitizers. Debian installs them with gcc.
pub const SANITIZERS: Need = probed(
    "gcc's sanitizers",
    "gcc -shared -x c /dev/null -lasan -ltsan -lubsan -o /dev/null",
    Install("libasan, libtsan and libubsan"),
);
/// clang, and the runtimes of its sanitizers.
pub const CLANG_SANITIZERS: Need = probed(
    "clang's sanitizers",
    "echo 'int main() {}' | clang -fsanitize=memory -x c - -o /dev/null",
    Install("clang and libclang-rt-dev"),
);
/// Open MPI, under Debian's names.
pub const OPEN_MPI: Need = probed(
    "mpicc.openmpi and mpirun.openmpi",
    "command -v mpirun.openmpi && mpicc.openmpi -E -x c -include mpi.h /dev/null",
    Install("openmpi-bin and libopenmpi-dev"),
);
/// MPICH, under Debian's names.
pub const MPICH: Need = probed(
    "mpicc.mpich and mpiexec.mpich",
    "command -v mpiexec.mpich && mpicc.mpich -E -x c -include mpi.h /dev/null",
    Install("mpich and libmpich-dev"),
);
/// Version 5 of both MPI implementations.
pub const NEWER_MPI: Need = probed(
    "MPICH 5 and Open MPI 5",
    "test -x target/mpi/mpich/bin/mpicc && test -x target/mpi/openmpi/bin/mpicc",
    LONG_SETUP,
);
/// The real MPI programs of the exhaustive run.
pub const MPI_PROGRAMS: Need =
    probed("Debian's MPI programs", "dpkg --status $(grep -v '^#' xtask/packages_long.txt)", LONG_SETUP);
/// The Python binding of MPI.
pub const MPI4PY: Need = probed("mpi4py", "/usr/bin/python3 -c 'import mpi4py'", Install("python3-mpi4py"));
/// The Boehm collector.
pub const LIBGC: Need = probed("libgc", "test -e /usr/include/gc.h", Install("libgc-dev"));
/// `NumPy`, for Debian's Python.
pub const NUMPY: Need = probed("NumPy", "/usr/bin/python3 -c 'import numpy'", Install("python3-numpy"));
/// Chromium, and the Node.js package that drives it.
pub const BROWSER: Need = probed(
    "Chromium and its driver",
    "command -v chromium && command -v node && test -d target/web/node_modules",
    SETUP,
);
/// Other people's readers of the exported formats.
pub const DECODERS: Need = probed(
    "pj_dump and Perfetto's Python package",
    "command -v pj_dump && test -x target/python/bin/python && test -d target/python/lib/python*/site-packages/perfetto",
    SETUP,
);
/// conda-forge's gdb and lldb.
pub const NEWER_DEBUGGERS: Need = probed(
    "conda-forge's gdb and lldb",
    "test -x target/tools/conda/bin/gdb && test -x target/tools/conda/bin/lldb",
    CONDA_SETUP,
);
/// The tool that packages the extension for VS Code.
pub const VSCE: Need = probed("vsce", "test -f target/vsce/node_modules/@vscode/vsce/vsce", LONG_SETUP);
/// VS Code as a server, for a browser.
pub const CODE_SERVER: Need = probed("code-server", "test -x target/editor/conda/bin/code-server", LONG_SETUP);
/// A runner of Rust's tests.
pub const NEXTEST: Need =
    probed("cargo-nextest", "command -v cargo-nextest || test -x target/tools/conda/bin/cargo-nextest", CONDA_SETUP);
/// The libraries with which the stored traces of the releases were recorded.
pub const STORED_LIBC: Need = probed("conda-forge's glibc 2.39", "test -f target/stored-libc/packages", CONDA_SETUP);
/// Python without the interpreter lock.
pub const FREE_THREADED_PYTHON: Need =
    probed("conda-forge's free-threaded Python", "test -x target/free-threaded/conda/bin/python3", CONDA_SETUP);
/// conda-forge's Go.
pub const NEWER_GO: Need = probed("conda-forge's Go", "test -x target/go/conda/bin/go", LONG_SETUP);
/// Versions of logrus, log4j and dateutil with published bugs.
pub const OLD_PACKAGES: Need = probed(
    "logrus, log4j and dateutil",
    "dpkg --status golang-github-sirupsen-logrus-dev liblog4j1.2-java && test -d target/dateutil",
    LONG_SETUP,
);
/// The builds of earlier releases.
pub const RELEASES: Need = probed(
    "the earlier releases",
    "for commit in $(grep -o '^[0-9a-f]*' xtask/releases.txt); do test -x target/released/$commit/relive || exit; done",
    Other("run `cargo xtask released`"),
);
/// Two processors.
pub const TWO_CORES: Need = probed("two cores", "test $(nproc) -ge 2", Other("use a machine that has them"));
/// The right to make user, mount, network and pid namespaces. Containers often deny it.
pub const NAMESPACES: Need = probed(
    "namespaces",
    "unshare --map-root-user --net --uts --pid --fork --mount-proc mount -t tmpfs none /tmp",
    Other("install unshare and mount, and allow user namespaces"),
);
/// The right to become another user.
pub const ROOT: Need = probed(
    "root",
    "test $(id -u) = 0 && setpriv --reuid=65534 --regid=65534 --clear-groups true",
    Other("run the tests as root"),
);

impl Need<'_> {
    /// Returns only if the prerequisite is there.
    #[track_caller]
    pub fn require(self) {
        if self.is_met() {
            return;
        }
        let reason = match self.remedy {
            Install(packages) => format!("needs {}: install {packages}", self.name),
            Other(advice) => format!("needs {}: {advice}", self.name),
        };
        assert!(!crate::is_set("RELIVE_TEST_STRICT"), "this test {reason}");
        skip(&reason)
    }

    /// Whether the prerequisite is there.
    pub fn is_met(self) -> bool {
        let script = match self.probe {
            Probe::Program => "command -v \"$0\"",
            Probe::Shell(script) => script,
        };
        let mut shell = Command::new("sh");
        shell.args(["-c", script, self.name]).current_dir(crate::REPOSITORY);
        shell.stdout(Stdio::null()).stderr(Stdio::null()).status().expect("a shell").success()
    }
}
