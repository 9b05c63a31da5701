//! Gives a new trace the copies of programs and mapped files that its source has, and the files of a packed one.

use crate::file_store::copies;
use crate::{packed, source_facts};
use relive_processes::private_folder;
use relive_trace::packed::INDEX;
use relive_trace::saved_files::is_name;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::Path;

pub(super) fn link(source: &Path, target: &Path) -> io::Result<()> {
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_name(&name)
            || [INDEX, copies::FILE, source_facts::FILE].contains(&&*name)
            || entry.path() == packed::root(source)
        {
            link_tree(&entry.path(), &target.join(name))?;
        }
    }
    Ok(())
}

fn link_tree(source: &Path, target: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(source)?;
    if found.is_symlink() {
        return symlink(fs::read_link(source)?, target);
    }
    if found.is_dir() {
        private_folder::create(target)?;
        for entry in fs::read_dir(source)? {
            let name = entry?.file_name();
            link_tree(&source.join(&name), &target.join(&name))?;
        }
    } else if fs::hard_link(source, target).is_err_and(|error| error.kind() != ErrorKind::AlreadyExists) {
        fs::copy(source, target)?;
        // A replay knows a library by its size and its time.
        File::open(target)?.set_modified(found.modified()?)?;
    }
    Ok(())
}
