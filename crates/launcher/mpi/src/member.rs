//! Whether this process is a rank of an MPI job, and which variables of its environment belong to the launcher.

use object::read::elf::{Dyn, ElfFile64, ElfSymbol64, FileHeader};
use object::{LittleEndian, Object, ObjectSymbol, ReadCache, elf};
use relive_processes::launch;
use relive_processes::procfs::{self, ancestors, variables_of, words_of};
use relive_sys::linux::syscall::{file_stat, write};
use rustix::fs::FileType;
use rustix::process::getppid;
use rustix::thread::sched_getaffinity;
use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

/// The variables for the rank and the number of ranks: those of Open MPI, of Hydra and PMI-2, and of `PMIx` under
/// Slurm.
const RANK_VARIABLES: [[&str; 2]; 3] =
    [["OMPI_COMM_WORLD_RANK", "OMPI_COMM_WORLD_SIZE"], ["PMI_RANK", "PMI_SIZE"], ["PMIX_RANK", "SLURM_NTASKS"]];

/// Prefixes of the variables through which a rank finds its launcher and its peers.
pub(super) const LAUNCHER_PREFIXES: [&str; 16] = [
    "OMPI_",
    "ORTE_",
    "PRTE_",
    "OPAL_",
    "PMIX_",
    "PMI_",
    "HYDRA_",
    "HYDI_",
    "MPI_LOCAL",
    "MPIR_CVAR_CH3_INTERFACE_HOSTNAME",
    "HWLOC_",
    "SLURM",
    "PALS_",
    "ALPS_",
    "FLUX_",
    "SLINGSHOT_",
];

/// This process as one rank of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its rank.
    pub rank: u32,
    /// The number of ranks.
    pub size: u32,
    /// The job's name, which is the same in all ranks of this run; empty if the launcher does not identify its jobs.
    pub job: String,
}

fn number(name: &str) -> Option<u32> {
    env::var(name).ok()?.parse().ok()
}

impl Member {
    /// The only rank of a program that was started without a launcher.
    pub fn singleton() -> Self {
        Self { rank: 0, size: 1, job: String::new() }
    }

    /// Reads this process's rank from the environment. Returns `None` if no MPI launcher started it.
    pub fn from_environment() -> Option<Self> {
        let read_rank = |[rank, size]: [&'static str; 2]| Some((rank, number(rank)?, number(size)?));
        // `prterun`, and Hydra with `-pmi-port`, tell the number of ranks only to the MPI library.
        let ask_launcher = |rank| Some((rank, number(rank)?, super::Launcher::of_ancestor()?.count()?));
        let found = RANK_VARIABLES.into_iter().find_map(read_rank);
        let found = found.or_else(|| ["PMI_ID", "PMIX_RANK"].into_iter().find_map(ask_launcher));
        let (name, rank, size) = found.filter(|(_, rank, size)| rank < size)?;
        let parent = getppid()?.as_raw_nonzero().get().cast_unsigned();
        // An interactive shell that a batch system has started is rank 0 of 1. The commands typed there are not.
        if size == 1 && variables_of(parent).iter().any(|(inherited, _)| inherited == name) {
            return None;
        }
        Some(Self { rank, size, job: job_name(parent).unwrap_or_default() })
    }

    /// Whether no rank on this host has a lower number, as far as the launcher says.
    pub fn is_first_on_host(&self) -> bool {
        let local = ["OMPI_COMM_WORLD_LOCAL_RANK", "MPI_LOCALRANKID", "SLURM_LOCALID"].into_iter().find_map(number);
        self.rank == 0 || local == Some(0)
    }

    /// Asks Hydra to end the job. Hydra does not do so when a rank exits before `MPI_Init`, and the other ranks would
    /// wait there forever.
    pub fn abort_job(code: u8) {
        /// The delay before the abort, because Hydra drops any output that it has not yet forwarded.
        const FORWARDING: Duration = Duration::from_millis(200);
        let is_socket = |&descriptor: &u32| {
            file_stat(descriptor).is_some_and(|stat| FileType::from_raw_mode(stat.mode).is_socket())
        };
        if let Some(connection) = number("PMI_FD").filter(is_socket) {
            std::thread::sleep(FORWARDING);
            // If Hydra has gone, the job is over anyway.
            write(connection, format!("cmd=abort exitcode={code}\n").as_bytes());
        }
    }

    /// A name for the [`super::Board`] of this run. Launchers reuse the names of their jobs, so the time at which the
    /// launcher started is part of it, if all ranks can see that.
    pub fn board_name(&self) -> String {
        let launcher = if self.is_job_local() { super::launcher::ancestor() } else { None };
        format!("{}-{}", self.job, launcher.and_then(|(pid, _)| procfs::start_time(pid)).unwrap_or_default())
    }

    /// Whether the launcher says that all ranks run on this host.
    pub fn is_job_local(&self) -> bool {
        local_ranks() == self.size
    }

    /// How many ranks on this host share one processor, rounded up.
    pub fn ranks_per_processor(&self) -> u32 {
        // The launcher may have bound this rank to one processor, so use the parent's affinity mask.
        local_ranks().min(self.size).div_ceil(sched_getaffinity(getppid()).map_or(1, |set| set.count()).max(1)).max(1)
    }
}

fn local_ranks() -> u32 {
    let of_slurm = || tasks_on_host(&env::var("SLURM_STEP_TASKS_PER_NODE").ok()?, number("SLURM_NODEID")?);
    ["OMPI_COMM_WORLD_LOCAL_SIZE", "MPI_LOCALNRANKS"].into_iter().find_map(number).or_else(of_slurm).unwrap_or(1)
}

/// The number for host `index` in a list of Slurm, in which `2(x3),1` stands for `2,2,2,1`.
fn tasks_on_host(list: &str, mut index: u32) -> Option<u32> {
    for item in list.split(',') {
        let (tasks, hosts) = item.trim_end_matches(')').split_once("(x").unwrap_or((item, "1"));
        match index.checked_sub(hosts.parse().ok()?) {
            Some(rest) => index = rest,
            None => return tasks.parse().ok(),
        }
    }
    None
}

fn job_name(parent: u32) -> Option<String> {
    let step = || Some(format!("{}.{}", env::var("SLURM_JOB_ID").ok()?, env::var("SLURM_STEP_ID").ok()?));
    // All of Hydra's proxies connect to the same port of `mpiexec`.
    let port = |pid| words_of(pid, "cmdline").into_iter().skip_while(|word| word != "--control-port").nth(1);
    let of_hydra = || ancestors(parent).find_map(port)?.into_string().ok();
    env::var("PMIX_NAMESPACE").ok().or_else(of_hydra).or_else(step)
}

pub(super) fn has_prefix(name: &OsStr, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| name.as_bytes().starts_with(prefix.as_bytes()))
}

/// The `recorded` environment of a rank, with the variables of the present launcher in place of the recorded one's.
pub fn environment_for_replay(recorded: Vec<(OsString, OsString)>) -> Vec<(OsString, OsString)> {
    let present = launch::own_environment().into_iter().filter(|(name, _)| has_prefix(name, &LAUNCHER_PREFIXES));
    recorded.into_iter().filter(|(name, _)| !has_prefix(name, &LAUNCHER_PREFIXES)).chain(present).collect()
}

/// Adjusts `environment` for recording a rank's self-contained trace. The MPI libraries must not hook `munmap` to cache
/// registered memory, because the system calls of the runtime's heap bypass these hooks.
pub fn without_memory_hooks(mut environment: Vec<(OsString, OsString)>) -> Vec<(OsString, OsString)> {
    const SETTINGS: [(&str, &str); 3] =
        [("UCX_MEM_EVENTS", "no"), ("OMPI_MCA_memory", "^patcher"), ("FI_MR_CACHE_MONITOR", "disabled")];
    environment.retain(|(name, _)| !SETTINGS.iter().any(|(set, _)| name == set));
    environment.extend(SETTINGS.map(|(name, value)| (name.into(), value.into())));
    environment
}

/// How an executable is linked with MPI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Linked {
    /// Not directly. It may still load MPI, as Python does.
    No,
    /// With a shared library.
    Shared,
    /// It contains the library, whose calls cannot be intercepted.
    Static,
}

/// How the ELF file at `path` is linked with MPI. Only a rank is searched for a static library, because that reads all
/// symbols.
pub fn linked(path: &Path, is_rank: bool) -> Linked {
    let inspect = || {
        let cache = ReadCache::new(File::open(path).ok()?);
        let defines_mpi = || {
            let is_init =
                |symbol: ElfSymbol64<'_, '_, _, _>| symbol.is_definition() && symbol.name() == Ok("PMPI_Init");
            ElfFile64::<LittleEndian, _>::parse(&cache).is_ok_and(|file| file.symbols().any(is_init))
        };
        let sections = elf::FileHeader64::parse(&cache).ok()?.sections(LittleEndian, &cache).ok()?;
        let is_shared = || {
            let (entries, link) = sections.dynamic(LittleEndian, &cache).ok()??;
            let strings = sections.strings(LittleEndian, &cache, link).ok()?;
            let needed = entries.iter().filter(|entry| entry.tag(LittleEndian) == elf::DT_NEEDED);
            let mut names = needed.filter_map(|entry| strings.get(entry.val32(LittleEndian)?).ok());
            Some(names.any(|name| {
                [&b"libmpi."[..], b"libmpi_", b"libmpich", b"libmpifort"].iter().any(|it| name.starts_with(it))
            }))
        };
        (is_shared() == Some(true))
            .then_some(Linked::Shared)
            .or_else(|| (is_rank && defines_mpi()).then_some(Linked::Static))
    };
    inspect().unwrap_or(Linked::No)
}

#[cfg(test)]
mod tests {
    use super::tasks_on_host;

    #[test]
    fn the_list_of_slurm_repeats_counts() {
        let counts = [0, 2, 3, 4, 5].map(|host| tasks_on_host("2(x3),1,16", host));
        assert_eq!(counts, [Some(2), Some(2), Some(1), Some(16), None]);
    }
}
