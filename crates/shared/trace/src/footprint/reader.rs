//! A copy of a [log](super::FootprintLog), by which a hunt tells whether one run may have noticed another.

use super::{USE_BITS, Use};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// A run that does the first to a key can affect one that does the second.
const CONFLICTS: [(Use, Use); 5] = [
    (Use::Makes, Use::Makes),
    (Use::Makes, Use::Tries),
    (Use::Gets, Use::Tries),
    (Use::Fills, Use::Lists),
    (Use::Owns, Use::Sees),
];

/// What a run has used so far.
#[derive(Clone, Debug, Default)]
pub struct Footprint {
    /// The name of each entry, by its first word.
    entries: BTreeMap<u64, u64>,
    text: Vec<u8>,
    needs: u64,
}

impl Footprint {
    /// Takes those fields of a log. It may be damaged, because the program can write to it.
    pub fn new(entries: &[[u64; 2]], text: Vec<u8>, needs: u64) -> Self {
        Self { entries: entries.iter().map(|&[word, name]| (word, name)).collect(), text, needs }
    }

    fn name(&self, name: u64) -> Option<&Path> {
        let rest = self.text.get(name.checked_sub(1)? as usize..)?;
        Some(Path::new(OsStr::from_bytes(rest.split(|&byte| byte == 0).next()?)))
    }

    fn each(&self, how: Use) -> impl Iterator<Item = (u64, u64)> {
        self.entries.iter().map(|(&word, &name)| (word, name)).filter(move |(word, _)| word & USE_BITS == how as u64)
    }

    /// The thing for which the run needs to be alone, if it does.
    pub fn needs(&self) -> Option<PathBuf> {
        (self.needs != 0).then(|| self.name(self.needs).map_or_default(Path::to_owned))
    }

    /// Whether the run has created the file with this [key](super::file_key).
    pub fn owns(&self, key: u64) -> bool {
        self.entries.contains_key(&Use::Owns.of(key))
    }

    /// The paths that it has created in folders that it does not own.
    pub fn made(&self) -> impl Iterator<Item = &Path> {
        self.each(Use::Makes).filter_map(|(_, name)| self.name(name)).filter(|name| name.is_absolute())
    }

    fn affecting<'a>(&'a self, other: &'a Self) -> Option<(Use, &'a Path)> {
        CONFLICTS.into_iter().find_map(|(own, theirs)| {
            // One thread may see a file before another has logged it, and a clock tick may give two files one key.
            self.each(own).filter(|&(key, _)| theirs != Use::Sees || !other.owns(key)).find_map(|(key, name)| {
                let other_name = *other.entries.get(&theirs.of(key))?;
                Some((theirs, self.name(name).or(other.name(other_name)).unwrap_or(Path::new(""))))
            })
        })
    }

    /// Something by which either run can affect the other, and what the affected one has done with it.
    pub fn shared_with<'a>(&'a self, other: &'a Self) -> Option<(Use, &'a Path)> {
        self.affecting(other).or_else(|| other.affecting(self))
    }
}

#[cfg(test)]
mod tests {
    use super::Footprint;
    use super::Use::{self, Fills, Gets, Lists, Makes, Owns, Sees, Tries};

    fn footprint(key: u64, uses: &[Use]) -> Footprint {
        Footprint::new(&uses.iter().map(|how| [how.of(key), 1]).collect::<Vec<_>>(), b"/a\0".into(), 0)
    }

    #[test]
    fn runs_meet_where_one_can_notice_what_the_other_does() {
        let cases: [(&[Use], &[Use], bool); 9] = [
            (&[Makes], &[Makes], true),
            (&[Tries], &[Makes], true),
            (&[Tries], &[Tries], false),
            (&[Gets], &[Gets], false),
            (&[Gets], &[Tries], true),
            (&[Fills], &[Fills], false),
            (&[Lists], &[Fills], true),
            (&[Owns], &[Sees], true),
            (&[Owns], &[Owns, Sees], false),
        ];
        for (one, other, meet) in cases {
            assert_eq!(footprint(8, one).shared_with(&footprint(8, other)).is_some(), meet, "{one:?} {other:?}");
            assert_eq!(footprint(8, one).shared_with(&footprint(16, other)), None);
        }
    }
}
