//! Decides what the programs of a replay from inputs may reach, and has the kernel enforce that.
//!
//! They write only to the scratch files of this one replay. Those of a packed trace also read only that trace and the
//! runtime. A run for real cannot be confined.

use super::{ReplayError, Replayer};
use relive_confinement::requests::Server;
use relive_confinement::{Confinement, Right, Rules};
use relive_control_block::control_block::ControlBlock;
use relive_processes::launch::{Runtime, confined};
use relive_processes::{private_folder, procfs};
use relive_trace::races::queries::SOCKET;
use rustix::fs::{Mode, OFlags};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::{fs, io};
use tempfile::TempDir;

/// What a tool such as `jhsdb` needs of the machine to start.
const SYSTEM: [&str; 6] = ["/usr", "/lib", "/lib64", "/etc/ld.so.cache", "/etc/localtime", "/sys/devices/system/cpu"];

/// The confinement of one start of a replay, and what the replay must be told about it.
#[derive(Debug)]
pub struct Confined {
    pub(super) confinement: Option<Confinement>,
    /// The path by which the program opens the control block.
    pub(super) control: PathBuf,
    pub(super) runtime: Runtime,
}

/// The runtime's files where they are memfds of the launcher, whose descriptors a confined process cannot open.
#[derive(Debug)]
pub(super) struct InheritedRuntime {
    /// Links to `files` by their numbers, under the names that the originals have.
    runtime: Runtime,
    /// They are not closed on `execve`, because gdb must pass them on before the starter runs.
    files: [OwnedFd; 2],
    _folder: TempDir,
}

impl InheritedRuntime {
    pub(super) fn of(runtime: &Runtime) -> io::Result<Option<Self>> {
        if !fs::read_link(&runtime.starter).is_ok_and(|target| target.starts_with("/proc")) {
            return Ok(None);
        }
        let folder = private_folder::temporary_in(runtime.cache(), "")?;
        let inherit = |path: &Path| -> io::Result<_> {
            let file = rustix::fs::open(path, OFlags::PATH, Mode::empty())?;
            let link = folder.path().join(path.file_name().unwrap_or_default());
            symlink(procfs::inherited_path(&file), &link)?;
            Ok((link, file))
        };
        let ((library, first), (starter, second)) = (inherit(&runtime.library)?, inherit(&runtime.starter)?);
        Ok(Some(Self { runtime: Runtime { library, starter }, files: [first, second], _folder: folder }))
    }
}

impl Replayer {
    /// Whether the kernel confines the programs of this replay.
    pub fn is_confined(&self) -> bool {
        self.recording.manifest.environment_recorded && relive_confinement::support().is_ok()
    }

    /// Refuses a packed trace that would replay without confinement, unless the user has allowed that.
    pub(super) fn check_confinement(&self) -> Result<(), ReplayError> {
        match relive_confinement::support() {
            Err(cause) if self.packed.is_some() && !self.allow.unconfined => {
                Err(ReplayError::Unconfined { folder: self.folder.clone(), cause })
            }
            _ => Ok(()),
        }
    }

    /// Prepares the confinement of the replay on `shared`. Every start of a program from its inputs passes here. Drop the
    /// result once the program has been started.
    ///
    /// # Errors
    /// [`ReplayError::Session`] if the launcher lacks a resource for it.
    pub fn confine(&self, shared: &ControlBlock) -> Result<Confined, ReplayError> {
        if !self.is_confined() {
            return Ok(Confined { confinement: None, control: shared.path(), runtime: self.runtime.clone() });
        }
        let mut rules = self.rules_for_reading()?;
        for file in [&self.runtime.starter, &self.runtime.library] {
            rules.allow(Right::Execute, file)?;
        }
        for file in self.inherited_runtime.iter().flat_map(|it| &it.files) {
            rules.share(Right::Execute, file.as_fd())?;
        }
        let scratch = [shared.scratch(), self.instrument.races.as_deref(), self.instrument.event_log.as_deref()];
        let call_log = self.instrument.call_log.as_ref().map(|(path, _)| path.as_path());
        for path in scratch.into_iter().flatten().chain(call_log) {
            rules.allow(Right::Write, path)?;
        }
        for file in shared.descriptors().into_iter().chain(self.spool.iter().flat_map(|spool| spool.descriptors())) {
            rules.share(Right::Write, file)?;
        }
        if let Some(spool) = relive_trace::spool::spool() {
            rules.share(Right::Read, spool.as_fd())?;
        }
        let (members, queries) = (shared.members(), self.instrument.races.clone().map(|folder| (folder, SOCKET)));
        let server = Server { is_member: move |pid| members.contain(pid), queries };
        shared.set_requests(rules.hand_over(server.start()?))?;
        let runtime = self.inherited_runtime.as_ref().map_or(&self.runtime, |it| &it.runtime).clone();
        Ok(Confined { confinement: Some(rules.finish()?), control: shared.inherited_path(), runtime })
    }

    /// Starts a `tool` that the trace may have chosen, as confined as the trace's programs. It is installed in `home`, and
    /// may write to `scratch`.
    ///
    /// # Errors
    /// If it cannot be confined or started.
    pub fn start_tool(&self, tool: &mut Command, home: &Path, scratch: &Path) -> io::Result<Child> {
        if !self.is_confined() {
            return tool.spawn();
        }
        let mut rules = self.rules_for_reading()?;
        for path in SYSTEM.map(Path::new).into_iter().chain([home, &self.runtime.library]) {
            rules.allow(Right::Execute, path)?;
        }
        rules.allow(Right::Write, scratch)?;
        let confinement = rules.finish()?;
        if self.packed.is_some() {
            // The user's variables may hold secrets.
            tool.env_clear();
        }
        confined::enter_before_exec(tool, confinement.description());
        tool.spawn()
    }

    fn rules_for_reading(&self) -> io::Result<Rules> {
        let mut rules = Rules::new()?;
        // The user's own trace runs the machine's programs and libraries where those are unchanged.
        match self.packed {
            Some(_) => rules.allow(Right::Read, &self.folder)?,
            None => rules.allow(Right::Execute, Path::new("/"))?,
        }
        Ok(rules)
    }
}
