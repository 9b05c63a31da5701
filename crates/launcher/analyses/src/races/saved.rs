//! Saves the races of the last analysis in the trace's folder: their numbers, their instructions and the bytes to
//! watch.
//!
//! A later command that stops gdb at a race looks it up here by its printed number or its fingerprint.

use super::fidelity::Fidelity;
use super::{RaceAnalysis, WatchedLines};
use iced_x86::{Decoder, DecoderOptions};
use relive_debuginfo::code::{CodeFile, INSTRUCTION_BYTES_MAX};
use relive_debuginfo::stacks::RawModule;
use relive_race_reports::Report;
use relive_race_reports::raw::{RawAccess, RawReport};
use relive_race_reports::report::{Access, Race};
use relive_store::removal::replace_own_json;
use relive_timeline::source::Mark;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::Path;

/// The name of the file in the trace's folder.
const FILE: &str = "races.json";
/// The version of the file's format. A file of another version is ignored.
const VERSION: u32 = 1;

/// The saved races of one analysis.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedRaces {
    version: u32,
    pub(crate) lines: WatchedLines,
    races: Vec<SavedRace>,
    /// The verdict of the last analysis that covered all processes, and took nothing on trust.
    #[serde(default)]
    pub fidelity: Option<Fidelity>,
}

/// One saved race.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedRace {
    /// The number under which the race was printed.
    pub number: usize,
    /// An identifier that stays the same in another analysis.
    pub fingerprint: String,
    #[serde(rename = "places")]
    pub(crate) sites: [AccessSite; 2],
    /// The race in one line, and the thread and its event count at each access.
    pub(crate) headline: String,
    pub(crate) positions: Vec<(u32, u64)>,
}

/// The code location of one racing access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccessSite {
    /// The innermost address of the access's stack.
    #[serde(rename = "counter")]
    pub(crate) pc: u64,
    /// The accessing instruction: the one at `pc`, or the call that returns to `pc`.
    pub(crate) instruction: u64,
    /// The instruction whose hits are counted. This is `instruction`, or the next one for a `rep` string instruction,
    /// on which gdb would stop once per iteration.
    pub(crate) counted: u64,
}

impl SavedRaces {
    /// Collects the races of an analysis under their numbers in `report`.
    pub fn new(analysis: &RaceAnalysis, report: &Report) -> Self {
        let races = report.races.iter().filter_map(|race| {
            let places = sites_of(race, &analysis.found)?;
            let (fingerprint, headline) = (race.fingerprint.clone(), relive_race_reports::text::headline(race));
            let positions = race.accesses.iter().map(|access| (access.thread, access.event)).collect();
            Some(SavedRace { number: race.number, fingerprint, sites: places, headline, positions })
        });
        Self { version: VERSION, lines: analysis.watched.clone(), races: races.collect(), fidelity: None }
    }

    /// Saves the races in the trace `folder`, replacing earlier ones atomically.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn save(&self, folder: &Path) -> io::Result<()> {
        replace_own_json(folder, FILE, &serde_json::to_vec(self)?)
    }

    /// Reads the races of the last analysis from the trace `folder`, if they were saved.
    pub fn read(folder: &Path) -> Option<Self> {
        let known: Self = serde_json::from_str(&fs::read_to_string(folder.join(FILE)).ok()?).ok()?;
        (known.version == VERSION).then_some(known)
    }

    /// The race with this number or fingerprint.
    pub fn find(&self, name: &str) -> Option<&SavedRace> {
        self.races.iter().find(|race| race.fingerprint == name || race.number.to_string() == name)
    }

    /// The accesses of all races, for the timeline.
    pub(crate) fn accesses(&self) -> Vec<Mark> {
        let of_race = |race: &SavedRace| {
            let text = format!("has an access of race {} just before here; {}", race.number, race.headline);
            race.positions.clone().into_iter().map(move |(thread, events)| Mark {
                is_switch: false,
                thread,
                events,
                text: text.clone(),
            })
        };
        self.races.iter().flat_map(of_race).collect()
    }

    /// Returns the number of races.
    pub fn count(&self) -> usize {
        self.races.len()
    }
}

/// Returns the code locations of the first of the raw races that the report merges into `race`.
fn sites_of(race: &Race, found: &RawReport) -> Option<[AccessSite; 2]> {
    let same = |raw: &RawAccess, reported: &Access| {
        (raw.thread, raw.event, pc_of(raw)) == (reported.thread, reported.event, Some(reported.pc))
    };
    let pairs = |raw: &[RawAccess; 2]| raw.iter().zip(&race.accesses).all(|(raw, reported)| same(raw, reported));
    let in_image =
        |image: &'_ RawReport| image.races.iter().position(|raw| raw.address == race.address && pairs(&raw.accesses));
    let (image, raw) = found.all_images().find_map(|image| Some((image, &image.races[in_image(image)?])))?;
    let place = |access: &RawAccess| {
        let counter = pc_of(access)?;
        let code = Code::around(counter, &image.modules);
        if access.stack.exact.contains(&0) {
            let counted = code.and_then(|code| code.after_rep_string()).unwrap_or(counter);
            return Some(AccessSite { pc: counter, instruction: counter, counted });
        }
        let instruction = code.and_then(|code| code.call_before()).unwrap_or(counter);
        Some(AccessSite { pc: counter, instruction, counted: instruction })
    };
    let [first, second] = &raw.accesses;
    Some([place(first)?, place(second)?])
}

/// Returns the innermost address of the access's stack.
pub(crate) fn pc_of(access: &RawAccess) -> Option<u64> {
    access.stack.addresses.first().copied()
}

/// The code bytes before and after an address, read from the module's file.
struct Code {
    address: u64,
    before: [u8; Code::BEFORE],
    after: Vec<u8>,
}

impl Code {
    const BEFORE: usize = 6;

    fn around(address: u64, modules: &[RawModule]) -> Option<Self> {
        let module = modules.iter().find(|module| (module.start..module.end).contains(&address))?;
        let file = CodeFile::open(Path::new(&module.file))?;
        let own = address.wrapping_sub(module.bias);
        let before = file.bytes(own.checked_sub(Self::BEFORE as u64)?, Self::BEFORE)?;
        let after = file.bytes(own, INSTRUCTION_BYTES_MAX)?;
        Some(Self { address, before: *before.last_chunk()?, after })
    }

    /// Returns the address of the call that returns to this address, if it has one of the forms that compilers use to
    /// call a named function.
    fn call_before(&self) -> Option<u64> {
        match self.before {
            // call [rip + x]
            [0xFF, 0x15, ..] => Some(self.address - 6),
            [_, 0xE8, ..] => Some(self.address - 5),
            _ => None,
        }
    }

    /// Returns the address of the next instruction if the one at this address is a `rep` string instruction.
    fn after_rep_string(&self) -> Option<u64> {
        let instruction = Decoder::with_ip(64, &self.after, self.address, DecoderOptions::NONE).decode();
        let repeats = instruction.has_rep_prefix() || instruction.has_repne_prefix();
        (repeats && instruction.is_string_instruction()).then(|| instruction.next_ip())
    }
}

#[cfg(test)]
mod tests {
    use super::{AccessSite, Code, SavedRace, SavedRaces, VERSION};
    use crate::races::WatchedLines;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn saved_races_are_private_and_found_by_number_and_fingerprint() {
        let folder = tempfile::tempdir().unwrap();
        let place = |counter| AccessSite { pc: counter, instruction: counter - 5, counted: counter - 5 };
        let race = |number, fingerprint: &str| SavedRace {
            number,
            fingerprint: fingerprint.to_owned(),
            sites: [place(0x1000), place(0x2000)],
            headline: String::new(),
            positions: Vec::new(),
        };
        let races = vec![race(1, "00000000000000aa"), race(2, "00000000000000bb")];
        let mut known = SavedRaces { version: VERSION, lines: WatchedLines::default(), races, fidelity: None };
        known.lines.racing.insert(5, 3);
        known.save(folder.path()).unwrap();
        let files: Vec<_> = fs::read_dir(folder.path()).unwrap().map(Result::unwrap).collect();
        assert_eq!(files.len(), 1);
        assert_eq!(files[0].metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let read = SavedRaces::read(folder.path()).unwrap();
        assert_eq!((read.find("2"), read.count()), (Some(&known.races[1]), 2));
        assert_eq!(read.find("00000000000000aa"), Some(&known.races[0]));
        assert_eq!((read.find("3"), &read.lines.racing), (None, &known.lines.racing));
        fs::write(folder.path().join("races.json"), "{}").unwrap();
        assert!(SavedRaces::read(folder.path()).is_none());
    }

    #[test]
    fn calls_and_rep_instructions_are_recognised_by_their_bytes() {
        let code = |before, after: &[u8]| Code { address: 0x100, before, after: after.to_vec() };
        let calls = |before| code(before, &[]).call_before();
        assert_eq!(calls([0, 0xE8, 1, 2, 3, 4]), Some(0xFB));
        assert_eq!(calls([0xFF, 0x15, 1, 2, 3, 4]), Some(0xFA));
        assert_eq!(calls([0, 0, 0, 0, 0xFF, 0xD0]), None);
        let repeated = |after: &[u8]| code([0; 6], after).after_rep_string();
        assert_eq!(repeated(&[0xF3, 0xA4, 0x90]), Some(0x102));
        assert_eq!(repeated(&[0xF3, 0x48, 0xAB]), Some(0x103));
        // Plain `movsb`, and `pause`, whose encoding has the `rep` prefix.
        assert_eq!((repeated(&[0xA4]), repeated(&[0xF3, 0x90]), repeated(&[])), (None, None, None));
    }
}
