//! Reads and validates the table of expected races, `guests/races/expected.toml`, and resolves its tags to source
//! lines.

use relive_testing::harness::build::Program;
use relive_testing::harness::registry::{self, Guest};
use relive_testing::needs;
use serde::Deserialize;
use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::path::PathBuf;
use std::sync::OnceLock;

/// The comment that tags a source line whose access races.
const MARK: &str = "// race ";
/// Sources that belong to other tests.
const ELSEWHERE: &[&str] = &["random.c"];

/// The whole table.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Table {
    #[serde(rename = "case")]
    pub(crate) cases: Vec<Case>,
}

/// A program, with argument lines that all have the same races.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "they are the keys of the table")]
pub(crate) struct Case {
    /// The source file, relative to `guests/races`.
    pub(crate) guest: String,
    /// Sources of shared libraries that are built next to the program.
    #[serde(default)]
    plugins: Vec<String>,
    /// Sources of other programs that are built next to the program.
    #[serde(default)]
    programs: Vec<String>,
    /// Compiler and linker flags, which follow the default ones.
    #[serde(default)]
    flags: Vec<String>,
    /// The compiler of C sources, if it is not gcc.
    #[serde(default)]
    compiler: Option<String>,
    /// Argument lines.
    pub(crate) runs: Vec<String>,
    /// True if the runs are not variants of one another, so that a sample of them is not enough.
    #[serde(default)]
    pub(crate) every_run: bool,
    /// The exit status of the recorded run, 128+S for signal S.
    #[serde(default)]
    pub(crate) status: i32,
    /// Whether the race itself may make the replay diverge.
    #[serde(default)]
    pub(crate) may_diverge: bool,
    /// Whether the report must say that it is not complete.
    #[serde(default)]
    pub(crate) partial: bool,
    /// Whether it is complete all the same at the syscall level.
    #[serde(default)]
    pub(crate) whole_at_syscall_level: bool,
    /// Text that the report must list as unobserved.
    #[serde(default)]
    pub(crate) unobserved: Option<String>,
    /// The expected races.
    pub(crate) pairs: Vec<Pair>,
    /// The class of the pairs that do not specify their own.
    #[serde(default)]
    certainty: Class,
    /// Pairs that may be reported, but not as certain.
    #[serde(default)]
    pub(crate) possible: Vec<Pair>,
    /// The processor features that the program needs.
    #[serde(default)]
    needs: Vec<Feature>,
}

/// Two racing accesses, optionally with their own class.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum Pair {
    WithCaseClass(Access, Access),
    WithOwnClass(Access, Access, Class),
}

/// The certainty that the report may give a race.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Class {
    #[default]
    Certain,
    /// After the first race.
    After,
    /// Either certain or after the first race.
    Real,
    /// Any certainty.
    Unsure,
}

/// An expected access, written `KIND TAG` in the table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Access {
    pub(crate) kind: Kind,
    pub(crate) tag: String,
}

/// The kind of an expected access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
    Free,
    Use,
    Lock,
    Unlock,
    Destroy,
    Any,
}

/// A line in a test program's source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SourceLine {
    /// The source file, relative to `guests/races`.
    pub(crate) file: String,
    pub(crate) line: u32,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Feature {
    Avx,
    Avx2,
    Avx512f,
    Avx512bw,
}

impl TryFrom<String> for Access {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let (kind, tag) = text.split_once(' ').ok_or_else(|| format!("{text:?} is not of the form KIND TAG"))?;
        let kind = match kind {
            "read" => Kind::Read,
            "write" => Kind::Write,
            "free" => Kind::Free,
            "use" => Kind::Use,
            "lock" => Kind::Lock,
            "unlock" => Kind::Unlock,
            "destroy" => Kind::Destroy,
            "any" => Kind::Any,
            _ => return Err(format!("{kind:?} is not a kind of access")),
        };
        Ok(Access { kind, tag: tag.to_owned() })
    }
}

impl Pair {
    /// The two accesses.
    pub(crate) const fn sides(&self) -> [&Access; 2] {
        let (Pair::WithCaseClass(one, other) | Pair::WithOwnClass(one, other, _)) = self;
        [one, other]
    }
}

impl fmt::Display for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [one, other] = self.sides();
        write!(f, "{:?} {} with {:?} {}", one.kind, one.tag, other.kind, other.tag)
    }
}

impl Table {
    /// The table in `guests/races/expected.toml`.
    pub(crate) fn of_guests() -> &'static Table {
        static TABLE: OnceLock<Table> = OnceLock::new();
        TABLE.get_or_init(|| {
            let path = folder().join("expected.toml");
            let text = std::fs::read_to_string(&path).expect("the table of races");
            toml::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        })
    }

    /// The errors in the table, one line each.
    pub(crate) fn complaints(&self) -> Vec<String> {
        let mut found = Vec::new();
        let mut names = BTreeSet::new();
        let mut tags: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for case in &self.cases {
            found.extend(case.runs.iter().map(|run| case.name(run)).filter(|name| !names.insert(name.clone())));
            let known = case.tagged_lines();
            for side in case.pairs.iter().chain(&case.possible).flat_map(Pair::sides) {
                if !known.contains_key(&side.tag) {
                    found.push(format!("{}: no line has the tag {}", case.guest, side.tag));
                }
                tags.entry(&case.guest).or_default().insert(&side.tag);
            }
        }
        for case in &self.cases {
            let used = tags.get(case.guest.as_str());
            let unused =
                case.tagged_lines().into_keys().filter(|tag| !used.is_some_and(|used| used.contains(tag.as_str())));
            found.extend(unused.map(|tag| format!("{}: no pair has {tag}", case.guest)));
        }
        let owned: BTreeSet<&str> =
            self.cases.iter().flat_map(Case::sources).chain(ELSEWHERE.iter().copied()).collect();
        let orphans = sources_on_disk().into_iter().filter(|source| !owned.contains(source.as_str()));
        found.extend(orphans.map(|source| format!("{source} belongs to no case")));
        found
    }
}

impl Case {
    /// The case that has the test called `name`.
    pub(crate) fn find(name: &str) -> &'static Case {
        let is_it = |case: &&Case| case.runs.iter().any(|run| case.name(run) == name);
        Table::of_guests().cases.iter().find(is_it).unwrap_or_else(|| panic!("no test is called {name}"))
    }

    /// The name of the test for the argument line `run`.
    pub(crate) fn name(&self, run: &str) -> String {
        let stem = self.guest.split('.').next().unwrap_or_default();
        let compiler = self.compiler.as_ref().map_or_default(|compiler| format!("{compiler}::"));
        format!("{stem}::{compiler}{}", run.replace(' ', "_"))
    }

    /// A feature that the case needs and this processor lacks.
    pub(crate) fn lacking_feature(&self) -> Option<&'static str> {
        self.needs.iter().find_map(|feature| {
            let (name, is_there) = match feature {
                Feature::Avx => ("avx", std::arch::is_x86_feature_detected!("avx")),
                Feature::Avx2 => ("avx2", std::arch::is_x86_feature_detected!("avx2")),
                Feature::Avx512f => ("avx512f", std::arch::is_x86_feature_detected!("avx512f")),
                Feature::Avx512bw => ("avx512bw", std::arch::is_x86_feature_detected!("avx512bw")),
            };
            (!is_there).then_some(name)
        })
    }

    /// The class that applies to `pair` in this case.
    pub(crate) const fn class(&self, pair: &Pair) -> Class {
        match pair {
            Pair::WithCaseClass(..) => self.certainty,
            Pair::WithOwnClass(.., class) => *class,
        }
    }

    /// The source line of each tag in the case's sources.
    pub(crate) fn tagged_lines(&self) -> BTreeMap<String, SourceLine> {
        let mut places = BTreeMap::new();
        for source in self.sources() {
            for (index, text) in read(source).lines().enumerate() {
                let Some((_, tag)) = text.split_once(MARK) else { continue };
                let place = SourceLine { file: source.to_owned(), line: index as u32 + 1 };
                let twice = places.insert(tag.trim().to_owned(), place);
                assert!(twice.is_none(), "{source}: two lines have the tag {tag}");
            }
        }
        places
    }

    /// Builds the program, unless it is already built.
    pub(crate) fn program(&self) -> Result<Program, String> {
        self.program_with(self.compiler.as_deref(), &[])
    }

    /// The same with another C compiler, and more flags.
    pub(crate) fn program_with(&self, compiler: Option<&str>, more: &[&str]) -> Result<Program, String> {
        if read(&self.guest).contains("<valgrind/helgrind.h>") {
            needs::HELGRIND_HEADER.require();
        }
        let stem = self.guest.replace('.', "_");
        let in_folder = |sources: &[String]| sources.iter().map(|it| format!("races/{it}")).collect::<Vec<_>>();
        let (plugins, programs) = (in_folder(&self.plugins), in_folder(&self.programs));
        // Put a hash of the header into the flags, since the build cache would not notice a change to it otherwise.
        let mut header = DefaultHasher::new();
        read("twins.h").hash(&mut header);
        let flags = [format!("-DTWINS={}", header.finish()), "-lm".to_owned()];
        let flags: Vec<&str> =
            flags.iter().chain(&self.flags).map(String::as_str).chain(more.iter().copied()).collect();
        let entry = format!(
            "name = \"races_{stem}\"\nsource = \"races/{}\"\nplugins = {plugins:?}\nprograms = {programs:?}\nflags = {flags:?}\nargs = []",
            self.guest,
        );
        let guest: Guest = toml::from_str(&entry).map_err(|error| error.to_string())?;
        Guest { compiler: compiler.map(str::to_owned), ..guest }.program()
    }

    fn sources(&self) -> impl Iterator<Item = &str> {
        let others = self.plugins.iter().chain(&self.programs);
        std::iter::once(self.guest.as_str()).chain(others.map(String::as_str))
    }
}

/// The directory of the racing programs, `guests/races`.
pub(crate) fn folder() -> PathBuf {
    registry::folder().join("races")
}

fn read(source: &str) -> String {
    let path = folder().join(source);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn sources_on_disk() -> Vec<String> {
    let entries = std::fs::read_dir(folder()).expect("the folder of the programs that race");
    let names = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
    names.filter(|name| [".c", ".cpp"].iter().any(|kind| name.ends_with(kind))).collect()
}
