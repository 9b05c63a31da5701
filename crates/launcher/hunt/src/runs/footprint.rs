//! Says whether two runs use a common port, path or server, so that they could disturb each other.

use relive_trace::footprint::Use;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// These have no state, or each process has its own.
const HARMLESS: &str = "/proc /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/ptmx /dev/pts /dev/fd /dev/stdout /dev/stderr";

/// The names that a run has used.
#[derive(Clone, Debug, Default)]
pub(crate) struct Footprint {
    names: BTreeSet<(Use, PathBuf)>,
    /// The runtime has logged all of them.
    pub(crate) is_complete: bool,
}

/// What two runs have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shared {
    /// A phrase such as `port 8080`.
    pub name: String,
    /// With `--isolate`, each job would have its own.
    pub can_be_isolated: bool,
}

fn is_isolated_with(folders: &[PathBuf], name: &Path) -> bool {
    let is_address =
        ["port ", "the socket @"].iter().any(|start| name.as_os_str().as_bytes().starts_with(start.as_bytes()));
    is_address || folders.iter().any(|folder| name.starts_with(folder))
}

impl Footprint {
    /// Reads the text of a [log](relive_trace::footprint::FootprintLog). `private` are the folders of an isolated run.
    pub(super) fn parse(text: &[u8], is_complete: bool, private: Option<&[PathBuf]>) -> Self {
        let entry = |bytes: &[u8]| {
            let (&how, name) = bytes.split_first()?;
            Some((Use::of(how)?, Path::new(OsStr::from_bytes(name)).components().collect::<PathBuf>()))
        };
        let mut names: BTreeSet<(Use, PathBuf)> = text.split(|&byte| byte == 0).filter_map(entry).collect();
        let is_own = |name: &PathBuf| [Use::Changes, Use::Gets].iter().any(|&how| names.contains(&(how, name.clone())));
        let own_servers: Vec<_> = names.iter().filter(|it| it.0 == Use::Reaches && is_own(&it.1)).cloned().collect();
        names.retain(|entry @ (how, name)| {
            let is_private = *how != Use::Reaches && private.is_some_and(|folders| is_isolated_with(folders, name));
            !own_servers.contains(entry) && !is_private && !HARMLESS.split(' ').any(|it| name.starts_with(it))
        });
        Self { names, is_complete }
    }

    /// The first name by which this run can affect `other`.
    fn affecting(&self, other: &Self) -> Option<(Use, PathBuf)> {
        let has = |how, name: &Path| other.names.contains(&(how, name.to_owned()));
        self.names.iter().find_map(|(how, name)| match how {
            Use::Changes if has(Use::Changes, name) || has(Use::Tries, name) => Some((*how, name.clone())),
            Use::Changes => name.parent().filter(|folder| has(Use::Lists, folder)).map(|it| (Use::Lists, it.into())),
            Use::Gets if has(Use::Tries, name) => Some((*how, name.clone())),
            Use::Reaches if has(Use::Reaches, name) => Some((*how, name.clone())),
            _ => None,
        })
    }

    pub(crate) fn shared_with(&self, other: &Self) -> Option<Shared> {
        let (how, name) = self.affecting(other).or_else(|| other.affecting(self))?;
        let can_be_isolated = how != Use::Reaches && is_isolated_with(&private_folders(), &name);
        let name = match how {
            Use::Reaches => format!("the server at {}", name.display()),
            Use::Lists => format!("the entries of {}", name.display()),
            _ => name.display().to_string(),
        };
        Some(Shared { name: relive_timeline::printable(name), can_be_isolated })
    }
}

/// The folders of which an isolated job has its own view.
pub(super) fn private_folders() -> Vec<PathBuf> {
    let all = ["/tmp".into(), std::env::temp_dir(), ".".into()].into_iter();
    let mut all: Vec<PathBuf> = all.filter_map(|folder: PathBuf| folder.canonicalize().ok()).collect();
    all.sort();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::{Footprint, Path};

    #[test]
    fn runs_meet_where_one_can_notice_what_the_other_does() {
        for (one, other, shared) in [
            ("c/w/out", "c/w/./out", Some("/w/out")),
            ("c/tmp/a1,c/dev/null", "c/tmp/b2,c/dev/null", None),
            ("c/w/cache", "t/w/cache", Some("/w/cache")),
            ("t/w/cache", "t/w/cache", None),
            ("c/w/a1,l/w/", "c/w/b2,l/w/", Some("/w")),
            ("c/tmp/a/x,l/tmp/a/", "c/tmp/b/x,l/tmp/b/", None),
            ("cport 80,gport 80,rport 80", "tport 80", Some("port 80")),
            ("gport 40001,rport 40001", "gport 40001,rport 40001", None),
            ("gport 40001", "tport 40001", Some("port 40001")),
            ("rport 5432", "rport 5432", Some("port 5432")),
        ] {
            let [one, other] = [one, other].map(|it| Footprint::parse(it.replace(',', "\0").as_bytes(), true, None));
            assert_eq!(one.affecting(&other).map(|(_, name)| name).as_deref(), shared.map(Path::new), "{one:?}");
        }
    }

    #[test]
    fn isolated_runs_share_only_what_is_outside_their_folders() {
        let footprint = Footprint::parse(b"c/w/out\0cport 80\0c/x/log\0\0\0?", true, Some(&["/w".into()]));
        assert_eq!(footprint.names.iter().map(|(_, name)| name).collect::<Vec<_>>(), ["/x/log"]);
    }
}
