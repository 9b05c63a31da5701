//! Records the processors of a rank, and makes the replay of an order trace show them to the program.

use relive_trace::control::rank;
use relive_trace::manifest::{Manifest, Processors};
use rustix::thread::{CpuSet, sched_getaffinity};
use std::ffi::OsString;
use std::sync::atomic::Ordering::Relaxed;

/// The number of processors in one of the kernel's lists, such as `0-3,8`.
fn count(list: &str) -> Option<u32> {
    let text = std::fs::read_to_string(format!("/sys/devices/system/cpu/{list}")).ok()?;
    let length = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)? + 1)
    };
    text.trim().split(',').map(length).sum()
}

/// The processors of this process.
pub fn present() -> Option<Processors> {
    let mask = sched_getaffinity(None).ok()?;
    let allowed = (0..CpuSet::MAX_CPU).filter(|&number| mask.is_set(number)).map(|number| number as u32).collect();
    let online = count("online").unwrap_or(mask.count());
    Some(Processors { allowed, online, configured: count("possible").unwrap_or(online) })
}

/// The recorded processors and the present ones, if they differ.
fn changed(manifest: &Manifest) -> Option<(&Processors, Processors)> {
    manifest.mpi.as_ref()?.processors.as_ref().zip(present()).filter(|(recorded, present)| *recorded != present)
}

/// Makes the runtime show the recorded processors to the rank, if this host has others.
pub fn install(manifest: &Manifest, shown: &rank::Processors) {
    let Some((recorded, present)) = changed(manifest) else { return };
    shown.online.store(recorded.online, Relaxed);
    shown.configured.store(recorded.configured, Relaxed);
    for (mask, allowed) in [(&shown.recorded_mask, &recorded.allowed), (&shown.real_mask, &present.allowed)] {
        for &number in allowed {
            if let Some(byte) = mask.get(number as usize / 8) {
                byte.fetch_or(1 << (number % 8), Relaxed);
            }
        }
    }
}

/// LLVM's OpenMP runtime asks the kernel itself, so it has to be told its number of threads.
pub fn add_thread_count(manifest: &Manifest, environment: &mut Vec<(OsString, OsString)>) {
    const NAME: &str = "OMP_NUM_THREADS";
    let mut names = manifest.libraries.iter().filter_map(|library| library.path.as_path().file_name()?.to_str());
    if let Some((recorded, _)) = changed(manifest)
        && names.any(|name| name.starts_with("libomp.") || name.starts_with("libiomp"))
        && !environment.iter().any(|(name, _)| name == NAME)
    {
        environment.push((NAME.into(), recorded.allowed.len().to_string().into()));
    }
}
