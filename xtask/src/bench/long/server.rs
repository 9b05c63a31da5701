//! Records a server of `guests/long` under load until it crashes, and watches its memory and disk meanwhile.

use crate::bench::Paths;
use crate::bench::measure::{children_seconds, run};
use std::error::Error;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// A server, and the requests that it gets in a second.
#[derive(Clone, Copy)]
pub(super) struct Server {
    pub(super) name: &'static str,
    pub(super) rate: u32,
}

pub(super) const C: Server = Server { name: "C", rate: 8000 };
pub(super) const GO: Server = Server { name: "Go", rate: 2000 };

/// What a recording has used. Memory and disk are the peaks, in bytes.
pub(super) struct Usage {
    pub(super) cpu: f64,
    pub(super) recorder: u64,
    pub(super) program: u64,
    pub(super) disk: u64,
}

pub(super) fn build(paths: &Paths) -> Result<(), Box<dyn Error>> {
    let root = crate::run::root();
    for (name, source) in
        [(C.name, "guests/long/server.c"), ("load", "guests/long/load.c"), ("pause", "workloads/pause.c")]
    {
        run(Command::new("cc")
            .args(["-O2", "-g", "-pthread", "-o"])
            .arg(paths.scratch.join(name))
            .arg(root.join(source)))?;
    }
    run(Command::new("go")
        .args(["build", "-o"])
        .arg(paths.scratch.join(GO.name))
        .arg(root.join("guests/long/server.go")))?;
    Ok(())
}

/// The disk space of the files of the processes in `folder`. The copies of binaries do not count.
pub(super) fn disk_bytes(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    let own = files.filter(|file| file.file_name().to_string_lossy().starts_with("p0"));
    own.filter_map(|file| file.metadata().ok()).map(|file| file.blocks() * 512).sum()
}

fn peak_bytes(pid: &str) -> Result<u64, Box<dyn Error>> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    Ok(kib.ok_or("the process has ended")?.parse::<u64>()? << 10)
}

/// Records `server` with `flag` for `seconds`.
pub(super) fn record(paths: &Paths, server: Server, flag: &str, seconds: u32) -> Result<Usage, Box<dyn Error>> {
    paths.remove_trace();
    let _ = fs::remove_file(paths.scratch.join("port"));
    let mut command = paths.relive(&["record", flag, "-o"]);
    command.arg(paths.trace()).arg(paths.scratch.join(server.name)).current_dir(&paths.scratch);
    let mut recorder = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let load = |path: &str, requests: u32| {
        let arguments = [path, &requests.to_string(), &server.rate.to_string()];
        Command::new(paths.scratch.join("load")).args(arguments).current_dir(&paths.scratch).spawn()
    };
    let mut client = load("/", seconds * server.rate)?;
    let mut disk = 0;
    while client.try_wait()?.is_none() {
        disk = disk.max(disk_bytes(&paths.trace()) + disk_bytes(&paths.trace().join("ring")));
        std::thread::sleep(Duration::from_millis(20));
    }
    let pid = recorder.id().to_string();
    let child = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
    let peaks = [peak_bytes(&pid)?, peak_bytes(child.trim())?];
    load("/retire", 1)?.wait()?;
    load("/crash", 1)?.wait()?;
    let before = children_seconds();
    let status = recorder.wait()?;
    if !client.wait()?.success() || !matches!(status.code(), Some(2 | 139)) {
        return Err(format!("the {} server did not answer each request and then crash: {status}", server.name).into());
    }
    Ok(Usage { cpu: children_seconds() - before, recorder: peaks[0], program: peaks[1], disk })
}
