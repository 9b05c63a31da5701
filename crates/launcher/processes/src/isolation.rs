//! Gives commands a loopback of their own, and their own view of some folders. That needs no root.
//!
//! # Safety
//! The closures that run before `execve` only make system calls, on values that were made before the fork.
#![expect(unsafe_code, reason = "`pre_exec` is unsafe")]

use crate::{procfs, syscalls};
use rustix::fs::{Mode, OFlags, chmod, mkdir, open};
use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind, mount_change};
use rustix::process::{chdir, getegid, geteuid};
use rustix::thread::{UnshareFlags, move_into_link_name_space, unshare_unsafe};
use std::ffi::{CStr, CString, OsStr};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

/// A child can report only a number before `execve`, so that has the step that has failed above the errno.
const STEP_UNIT: i32 = 1 << 12;
const NAMESPACES: i32 = 1;
const MOUNTS: i32 = 2;
const FIRST_OVERLAY: i32 = 3;

/// Why commands cannot be isolated.
#[derive(Debug, thiserror::Error)]
pub enum IsolationError {
    /// The kernel has refused the namespaces, or their set-up.
    #[error(
        "this system forbids user namespaces, or mounts in them ({0}); see user.max_user_namespaces, \
         kernel.apparmor_restrict_unprivileged_userns and the container's seccomp profile"
    )]
    Forbidden(String),
    /// It has refused an overlay on this folder.
    #[error("can't mount an overlay on {} ({}); that needs Linux 5.11, and no mount below that folder", .0.display(), .1)]
    Overlay(PathBuf, String),
    /// Another call has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Namespaces, which last as long as this value or a process in them.
#[derive(Clone, Debug)]
pub struct Isolation(Arc<Vec<File>>);

/// The arguments for one overlay. Its upper folders are relative to the working folder.
struct Overlay {
    target: CString,
    /// Where it is mounted first.
    view: CString,
    upper: CString,
    work: CString,
    options: CString,
    mode: Mode,
}

fn c_path(path: impl AsRef<OsStr>) -> io::Result<CString> {
    Ok(CString::new(path.as_ref().as_bytes())?)
}

impl Overlay {
    fn on(index: usize, folder: &Path) -> io::Result<Self> {
        let mut options = format!("userxattr,upperdir=upper-{index},workdir=work-{index},lowerdir=").into_bytes();
        for &byte in folder.as_os_str().as_bytes() {
            options.extend(b",:\\".contains(&byte).then_some(b'\\').into_iter().chain([byte]));
        }
        Ok(Self {
            target: c_path(folder)?,
            view: c_path(format!("view-{index}"))?,
            upper: c_path(format!("upper-{index}"))?,
            work: c_path(format!("work-{index}"))?,
            options: CString::new(options)?,
            mode: Mode::from_raw_mode(fs::metadata(folder)?.permissions().mode()),
        })
    }

    fn mount(&self) -> Result<(), Errno> {
        [&self.view, &self.work, &self.upper].into_iter().try_for_each(|folder| mkdir(folder, Mode::RWXU))?;
        chmod(&self.upper, self.mode)?;
        mount(c"overlay", &self.view, c"overlay", MountFlags::empty(), &*self.options)
    }
}

/// Root keeps its user namespace if it can, and with that its access to the files of other users.
fn unshare(maps: &[(&CStr, String)]) -> Result<(), Errno> {
    let flags = UnshareFlags::NEWNS | UnshareFlags::NEWNET;
    // SAFETY: the table of descriptors stays shared.
    if unsafe { unshare_unsafe(flags) }.is_ok() {
        return Ok(());
    }
    // SAFETY: as above.
    unsafe { unshare_unsafe(flags | UnshareFlags::NEWUSER) }?;
    for (path, text) in maps {
        rustix::io::write(open(*path, OFlags::WRONLY, Mode::empty())?, text.as_bytes())?;
    }
    Ok(())
}

impl Isolation {
    /// In the new namespaces, changes to `folders` go to memory, except those in the folder `kept`. A folder comes after
    /// those that it is inside. It needs an overlay of its own, because an overlay can't copy a parent of another owner.
    ///
    /// # Errors
    /// [`IsolationError`] if the system forbids that.
    pub fn new(folders: &[PathBuf], kept: &Path) -> Result<Self, IsolationError> {
        let overlays: io::Result<Vec<_>> = folders.iter().enumerate().map(|(at, it)| Overlay::on(at, it)).collect();
        let layers = kept.join("layers");
        fs::create_dir_all(&layers)?;
        let (overlays, layers, kept) = (overlays?, c_path(layers)?, c_path(kept)?);
        let (user, group) = (geteuid().as_raw(), getegid().as_raw());
        let maps = [
            (c"/proc/self/setgroups", "deny".to_owned()),
            (c"/proc/self/uid_map", format!("{user} {user} 1")),
            (c"/proc/self/gid_map", format!("{group} {group} 1")),
        ];
        let prepare = move || {
            let at = |step| move |errno: Errno| io::Error::from_raw_os_error(step * STEP_UNIT + errno.raw_os_error());
            unshare(&maps).and_then(|()| syscalls::start_loopback()).map_err(at(NAMESPACES))?;
            mount_change(c"/", MountPropagationFlags::REC | MountPropagationFlags::DOWNSTREAM).map_err(at(MOUNTS))?;
            mount(c"tmpfs", &layers, c"tmpfs", MountFlags::empty(), None).map_err(at(MOUNTS))?;
            // An overlay may hide this folder and its parent from absolute paths.
            chdir(&layers)?;
            (FIRST_OVERLAY..).zip(&overlays).try_for_each(|(step, overlay)| overlay.mount().map_err(at(step)))?;
            overlays.iter().try_for_each(|overlay| mount_bind(&overlay.view, &overlay.target)).map_err(at(MOUNTS))?;
            mount_bind(c"..", &kept).map_err(at(MOUNTS))
        };
        // The shell only waits until its namespaces have been opened.
        let mut command = Command::new("/bin/sh");
        // SAFETY: see the top of the file.
        let spawned = unsafe { command.stdin(Stdio::piped()).pre_exec(prepare) }.spawn();
        let mut holder = spawned.map_err(|error| explain(error, folders))?;
        let opened = namespaces_of(holder.id());
        holder.wait()?;
        Ok(Self(Arc::new(opened?)))
    }

    /// Makes `command` run in the namespaces. Its working folder must have been set.
    ///
    /// # Errors
    /// If that folder is unknown.
    pub fn enter(&self, command: &mut Command) -> io::Result<()> {
        let folder = c_path(std::path::absolute(command.get_current_dir().unwrap_or(".".as_ref()))?)?;
        let namespaces = Arc::clone(&self.0);
        let prepare = move || {
            namespaces.iter().try_for_each(|namespace| move_into_link_name_space(namespace.as_fd(), None))?;
            Ok(chdir(&folder)?)
        };
        // SAFETY: see the top of the file.
        unsafe { command.pre_exec(prepare) };
        Ok(())
    }
}

/// The namespaces in which process `pid` differs from this one, in the order in which they can be entered.
fn namespaces_of(pid: u32) -> io::Result<Vec<File>> {
    let mut files = Vec::new();
    for name in ["ns/user", "ns/mnt", "ns/net"] {
        let file = File::open(procfs::path(pid, name))?;
        if file.metadata()?.ino() != fs::metadata(procfs::path(std::process::id(), name))?.ino() {
            files.push(file);
        }
    }
    Ok(files)
}

fn explain(error: io::Error, folders: &[PathBuf]) -> IsolationError {
    let Some(code) = error.raw_os_error().filter(|&code| code > STEP_UNIT) else { return error.into() };
    let cause = syscalls::describe(Errno::from_raw_os_error(code % STEP_UNIT));
    match usize::try_from(code / STEP_UNIT - FIRST_OVERLAY) {
        Ok(index) => IsolationError::Overlay(folders[index].clone(), cause),
        Err(_) => IsolationError::Forbidden(cause),
    }
}
