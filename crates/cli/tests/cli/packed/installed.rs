//! Fixtures for the tests of packed traces: a program installed with its own libraries and data, and a root directory
//! that has none of them.

use super::{LIMIT, text};
use crate::RELIVE;
use relive_testing::guest::guest_with;
use relive_testing::timed::run;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// An installed program and its files.
pub(crate) struct Installed {
    program: PathBuf,
    data: PathBuf,
    plugin: PathBuf,
    library: PathBuf,
    script: String,
}

impl Installed {
    /// Installs the program in `folder`: the executable and a script in `bin`, the symbolic link `alias` to `bin`,
    /// libraries in `lib`, and a data file.
    pub(crate) fn build(folder: &Path) -> Self {
        for part in ["bin", "lib"] {
            fs::create_dir_all(folder.join(part)).expect("a folder");
        }
        let library = folder.join("lib/libtwice.so");
        let plugin = folder.join("lib/plugin.so");
        for (output, option) in [(&library, "-UPLUGIN"), (&plugin, "-DPLUGIN")] {
            let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../guests/environment/packed_library.c");
            let mut compiler = Command::new("cc");
            compiler.args(["-g", "-shared", "-fPIC", option, "-o"]).arg(output).arg(source);
            run(&mut compiler, LIMIT).expect_code(0);
        }
        let linked = format!("-L{}", text(&folder.join("lib")));
        let flags = [&linked, "-ltwice", "-Wl,-rpath,$ORIGIN/../lib"];
        let program = guest_with(&folder.join("bin"), "packed", &flags);
        symlink("bin", folder.join("alias")).expect("a link");
        let data = folder.join("data");
        fs::write(&data, "hello").expect("data");
        let script = folder.join("bin/script");
        fs::write(&script, format!("#!/bin/sh -e\nexec {} \"$@\"\n", program.display())).expect("a script");
        run(Command::new("chmod").arg("+x").arg(&script), LIMIT).expect_code(0);
        let (arguments, here) =
            (format!("{} {} {}", data.display(), plugin.display(), library.display()), folder.display());
        let script = format!("{here}/alias/packed {arguments} | cat; date +%N; {here}/bin/script {arguments}");
        Self { program, data, plugin, library, script }
    }

    /// The command line that runs just the program.
    pub(crate) fn program(&self) -> [&str; 4] {
        [text(&self.program), text(&self.data), text(&self.plugin), text(&self.library)]
    }

    /// A shell script that runs the program in a process tree.
    pub(crate) fn script(&self) -> &str {
        &self.script
    }
}

/// A command that replays `file` in a chroot that contains nothing but relive itself.
pub(crate) fn jail(root: &Path, file: &Path) -> Command {
    let own = root.join("own");
    for folder in [&own, &root.join("proc"), &root.join("dev"), &root.join("tmp")] {
        fs::create_dir_all(folder).expect("a folder");
    }
    // relive's libraries go where only its own loader looks, so the usual library directories do not exist.
    let listed = run(Command::new("ldd").arg(RELIVE), LIMIT).expect_code(0).text();
    let libraries = listed.split_whitespace().filter(|word| word.starts_with('/'));
    for path in libraries.chain([RELIVE, text(file)]) {
        fs::copy(path, own.join(Path::new(path).file_name().expect("a file"))).expect("a copy");
    }
    let line = "mount --rbind /proc $0/proc && exec chroot \"$@\"";
    let relive = ["/own/ld-linux-x86-64.so.2", "--library-path", "/own", "/own/relive"];
    let mut command = Command::new("unshare");
    command.args(["-r", "-m", "sh", "-c", line]).arg(root).arg(root).args(relive);
    command.arg("replay").arg(Path::new("/own").join(file.file_name().expect("a file")));
    command.env("XDG_CACHE_HOME", "/tmp/cache").current_dir("/");
    command
}
