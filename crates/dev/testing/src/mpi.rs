//! Sites in which MPI programs are built, recorded and replayed.
//!
//! Launchers listen on all interfaces, so every command runs in a network namespace of its own with loopback only.
//!
//! Never assert on Open MPI's own error text: a rank forwards it to a daemon, and Open MPI 4.1 sometimes loses it on
//! the way. Exit statuses and relive's lines are reliable.

use crate::site::Site;
use crate::timed::Ended;
use crate::{REPOSITORY, long, needs};

/// An MPI implementation. The last three come from `PyPI`, and are installed only for `RELIVE_LONG=1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mpi {
    /// Debian's Open MPI.
    Open,
    /// Debian's MPICH.
    Mpich,
    /// Open MPI 5.
    Open5,
    /// MPICH 5.
    Mpich5,
    /// MPICH 5 with the ABI of the MPI standard.
    StandardAbi,
}

fn repository(path: &str) -> String {
    format!("{REPOSITORY}/{path}")
}

impl Mpi {
    /// This implementation, plus its newer versions under `RELIVE_LONG=1`.
    pub fn with_newer(self) -> Vec<Self> {
        match self {
            Self::Open if long() => vec![self, Self::Open5],
            Self::Mpich if long() => vec![self, Self::Mpich5, Self::StandardAbi],
            _ => vec![self],
        }
    }

    /// A site whose commands can use `$MPIRUN` and `$MPICC`. Its ranks leave out every payload that they can.
    pub fn site(self) -> Site {
        match self {
            Self::Open => needs::OPEN_MPI.require(),
            Self::Mpich => needs::MPICH.require(),
            Self::Open5 | Self::Mpich5 | Self::StandardAbi => needs::NEWER_MPI.require(),
        }
        Site::new()
            .isolated()
            .with_variable("RELIVE_MPI_BUDGET", "0")
            .with_variable("MPIRUN", &self.launcher())
            .with_variable("MPICC", &self.compiler())
    }

    /// A site in which `./guest` is built from `sources`, which is relative to `guests/` and may be a pattern.
    pub fn site_with(self, sources: &str) -> Site {
        let site = self.site();
        site.run(&format!("$MPICC -O1 -g -pthread -o guest \"$GUESTS\"/{sources}")).expect_code(0);
        site
    }

    fn compiler(self) -> String {
        match self {
            Self::Open => "mpicc.openmpi".to_owned(),
            Self::Mpich => "mpicc.mpich".to_owned(),
            Self::Open5 => repository("target/mpi/openmpi/bin/mpicc"),
            Self::Mpich5 => repository("target/mpi/mpich/bin/mpicc"),
            Self::StandardAbi => repository("target/mpi/mpich/bin/mpicc_abi"),
        }
    }

    fn launcher(self) -> String {
        const OPTIONS: &str = "--allow-run-as-root --oversubscribe";
        match self {
            Self::Open => format!("mpirun.openmpi {OPTIONS}"),
            Self::Mpich => "mpiexec.mpich".to_owned(),
            Self::Open5 => format!("{} {OPTIONS}", repository("target/mpi/openmpi/bin/mpirun")),
            Self::Mpich5 | Self::StandardAbi => repository("target/mpi/mpich/bin/mpiexec"),
        }
    }
}

/// What the job has printed, without the notice that Hydra adds to standard output when a rank is killed.
pub fn printed(ended: &Ended) -> String {
    let text = ended.text();
    text.split("\n=====").next().unwrap_or_default().trim_end().to_owned()
}

/// Defines, for each function, one test for each of Debian's MPI implementations. The functions take an [`Mpi`].
///
/// Open MPI takes longer to start, so its test is one tier above that of MPICH, which stands in brackets.
#[macro_export]
macro_rules! for_both {
    (@tiers $name:ident) => { $crate::for_both!(@tests $name, full,); };
    (@tiers $name:ident $tier:ident) => { $crate::for_both!(@tests $name, long, $tier); };
    (@tests $name:ident, $open:ident, $($tier:ident)?) => {
        mod $name {
            #[test($open)]
            fn open_mpi() {
                $crate::mpi::Mpi::Open.with_newer().into_iter().for_each(super::$name);
            }

            #[test($($tier)?)]
            fn mpich() {
                $crate::mpi::Mpi::Mpich.with_newer().into_iter().for_each(super::$name);
            }
        }
    };
    ($($name:ident $(($tier:ident))?),* $(,)?) => { $($crate::for_both!(@tiers $name $($tier)?);)* };
}
