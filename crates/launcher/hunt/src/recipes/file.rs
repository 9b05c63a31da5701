//! The recipe that `hunt --why` saves and `hunt --again` reads: where to hold up a thread so that a failure comes back.
//!
//! Users commit these files. So a recipe has no address, argument, input or source text, and each version stays readable.

use relive_debuginfo::frames;
use relive_debuginfo::names::{Frame, base_name};
use relive_timeline::printable;
use relive_trace::reader::checksum;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub(crate) const VERSION: u64 = 1;
const BYTES_MAX: u64 = 1 << 20;
pub(crate) const PLACES_MAX: usize = 20;
pub(crate) const HOLDS_MAX: usize = 4;
const CHANGES_MAX: usize = 32;
pub(crate) const TIMES_MAX: u32 = (CHANGES_MAX / HOLDS_MAX) as u32;
/// Twice the most that `--max-stall` allows.
const MILLISECONDS_MAX: u32 = 7_200_000;
const CLOCK_DIVISOR_MAX: u32 = 32;

/// Why a recipe cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecipeError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is not in the format.
    #[error("it is damaged or no recipe: {0}; `relive hunt --why` makes a new one")]
    Damaged(String),
    /// A later release has written it.
    #[error("it has version {0}, and this relive reads version {VERSION}; use a newer relive")]
    Version(u64),
}

/// How to bring about one failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recipe {
    #[serde(rename = "relive_recipe")]
    pub(crate) version: u64,
    /// The file name of the program that is held up.
    pub(crate) program: String,
    /// How the old build failed, such as `exited with 1`.
    pub failure: String,
    /// How often the recipe made it fail so.
    pub old_build: Rate,
    /// Only `--check` showed the failure.
    pub needs_check: bool,
    /// The hunt had `--spurious-wakeups`.
    pub spurious_wakeups: bool,
    /// The seed of the failed run, which chooses options such as poisoning.
    pub(crate) seed: u64,
    pub(crate) clock_divisor: Option<u32>,
    pub(crate) aim: Aim,
}

/// How many of some runs have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Rate {
    /// The failed runs.
    pub failed: u32,
    /// All runs.
    pub runs: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Aim {
    Holds(Holds),
    Stall(Stall),
}

/// Preemptions at lines of native code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_field_names, reason = "they are the keys of the file")]
pub(crate) struct Holds {
    pub(crate) places: Vec<Place>,
    /// The indices of the places that a hunt must reach. A correct program may never get to the others.
    pub(crate) required: Vec<usize>,
    /// The indices of the places in the outermost functions of the threads. Those must run, because another test may reach
    /// the same lines of a library.
    pub(crate) callers: Vec<usize>,
    /// The failure needs buffered stores. It has no holds then.
    pub(crate) delays_stores: bool,
    /// If the failure needs a stall, its length. Half of the holds that are drawn take that long.
    pub(crate) stall_ms: Option<u32>,
    /// The seed of the threads' priorities.
    pub(crate) order: u32,
    pub(crate) holds: Vec<Hold>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Hold {
    pub(crate) place: usize,
    /// The index among the calls and accesses of that line.
    pub(crate) instruction: usize,
    pub(crate) when: When,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct When {
    /// How many arrivals pass first, and how many are held then.
    pub(crate) passing: u32,
    pub(crate) times: u32,
    /// With 0 the hold lasts while another thread can run.
    pub(crate) milliseconds: u32,
}

/// A stall or a variation at a visit. `docs/internals/hunt.md` has the terms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Stall {
    pub(crate) at: NamedVisit,
    /// If that has no line: a visit nearby that has one. It shows that the same test runs.
    pub(crate) near: Option<NamedVisit>,
    pub(crate) effect: Effect,
    pub(crate) then: Vec<Further>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NamedVisit {
    /// `None` in a shell, in node and in Go's scheduler.
    pub(crate) place: Option<Place>,
    pub(crate) thread: String,
    /// What the thread does, such as `before write()`.
    pub(crate) activity: String,
    /// How often it has done that before.
    pub(crate) passing: u32,
    /// A hash of the native code and stack, which an edit of a script leaves the same.
    pub(crate) hint: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Effect {
    Milliseconds(u32),
    EndOfSecond,
    EndOfDay,
    ShortRead(u32),
    OrderOfEntries(u32),
}

/// A further stall of the same thread, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Further {
    AtWakeUp(u32),
    AtInteraction(u32),
}

/// A line of a function.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Place {
    #[serde(deserialize_with = "shortened")]
    pub(crate) function: String,
    /// The name of the source file, without its folder.
    pub(crate) file: Option<String>,
    pub(crate) line: Option<u32>,
    /// The distance from the function's first line, which tells equal lines apart.
    pub(crate) offset: u32,
    /// A hash of the line without its blanks.
    pub(crate) text: Option<u32>,
}

/// Recipes of older releases have the names of Rust's methods with their generic arguments.
fn shortened<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let function = String::deserialize(from)?;
    Ok(frames::rust_path(&function).unwrap_or(function))
}

impl Place {
    pub(crate) fn of(frame: &Frame) -> Option<Self> {
        let text = frames::source_line(frame).map(|line| line.replace(' ', ""));
        Some(Self {
            function: frames::short(frame.function.as_deref()?),
            file: frame.file.as_deref().map(|path| base_name(path).to_owned()),
            line: frame.line,
            offset: frame.line.unwrap_or(0).saturating_sub(frame.declared.unwrap_or(0)),
            text: text.and_then(|text| checksum(text.as_bytes()).ok()).map(|sum| sum as u32),
        })
    }

    /// How many lines `other` is away in the same build; the greatest number for another function.
    pub(crate) fn distance(&self, other: &Self) -> u32 {
        if self.function == other.function {
            self.line.unwrap_or(0).abs_diff(other.line.unwrap_or(0))
        } else {
            u32::MAX
        }
    }

    /// Whether `other` is this line, wherever it stands now.
    pub(crate) fn is_same_line(&self, other: &Self) -> bool {
        self.function == other.function
            && self.text == other.text
            && (self.text.is_some() || self.offset == other.offset)
    }

    pub(crate) fn is_same_function(&self, other: &Self) -> bool {
        self.function == other.function && self.file == other.file
    }
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&printable(match (&self.file, self.line) {
            (Some(file), Some(line)) => format!("{} {file}:{line}", self.function),
            _ => self.function.clone(),
        }))
    }
}

fn require(holds: bool, problem: &str) -> Result<(), RecipeError> {
    if holds { Ok(()) } else { Err(RecipeError::Damaged(problem.to_owned())) }
}

impl Holds {
    fn check(&self) -> Result<(), RecipeError> {
        require(self.places.len() <= PLACES_MAX && self.holds.len() <= HOLDS_MAX, "it has too many places or holds")?;
        require(self.stall_ms <= Some(MILLISECONDS_MAX), "its stall takes over two hours")?;
        require(!self.required.is_empty(), "it requires no place")?;
        let mut indices = self.required.iter().chain(&self.callers).chain(self.holds.iter().map(|hold| &hold.place));
        require(indices.all(|&index| index < self.places.len()), "it refers to a place that it lacks")?;
        let is_valid = |when: When| (1..=TIMES_MAX).contains(&when.times) && when.milliseconds <= MILLISECONDS_MAX;
        require(self.holds.iter().all(|hold| is_valid(hold.when)), "the count or the length of a hold is out of range")
    }
}

impl Stall {
    fn check(&self) -> Result<(), RecipeError> {
        require(self.then.len() < CHANGES_MAX, "it has too many stalls")?;
        require(self.effect != Effect::ShortRead(0), "a short read has no bytes")?;
        let first = if let Effect::Milliseconds(length) = self.effect { length } else { 0 };
        let further = self.then.iter().map(|&(Further::AtWakeUp(length) | Further::AtInteraction(length))| length);
        require(further.fold(first, u32::saturating_add) <= MILLISECONDS_MAX, "its stalls take over two hours")
    }
}

impl Recipe {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// [`RecipeError`] unless it holds a valid recipe.
    pub fn read(path: &Path) -> Result<Self, RecipeError> {
        let mut bytes = Vec::new();
        File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
        require(bytes.len() as u64 <= BYTES_MAX, "it has more than 1 MiB")?;
        Self::parse(&bytes)
    }

    fn parse(bytes: &[u8]) -> Result<Self, RecipeError> {
        #[derive(Deserialize)]
        struct Head {
            relive_recipe: u64,
        }
        // Some editors add a byte order mark.
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        let damaged = |error: serde_json::Error| RecipeError::Damaged(printable(error.to_string()));
        let version = serde_json::from_slice::<Head>(bytes).map_err(damaged)?.relive_recipe;
        if version != VERSION {
            return Err(RecipeError::Version(version));
        }
        let recipe: Self = serde_json::from_slice(bytes).map_err(damaged)?;
        let Rate { failed, runs } = recipe.old_build;
        require((1..=runs).contains(&failed), "it has never made a build fail")?;
        require((1..=CLOCK_DIVISOR_MAX).contains(&recipe.clock_divisor.unwrap_or(1)), "clock_divisor is out of range")?;
        match &recipe.aim {
            Aim::Holds(holds) => holds.check()?,
            Aim::Stall(stall) => stall.check()?,
        }
        Ok(recipe)
    }

    /// Writes the recipe to `path`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        std::fs::write(path, serde_json::to_string_pretty(self)? + "\n")
    }

    /// The runs of a hunt without `--runs`. A stall takes long, and has few neighbours to try.
    pub fn usual_runs(&self) -> u64 {
        /// With a recipe that seldom works, the old build would have failed this often in such a hunt.
        const FAILURES: u64 = 16;
        /// A recipe that relive has written needs fewer, but the file may have been edited.
        const MOST: u64 = 10_000;
        let least = if matches!(self.aim, Aim::Holds(Holds { stall_ms: None, .. })) { 200 } else { 40 };
        (FAILURES * u64::from(self.old_build.runs / self.old_build.failed)).clamp(least, MOST)
    }
}

#[cfg(test)]
mod tests {
    use super::Recipe;

    const STORED: [&str; 2] = [include_str!("../../golden/holds-1.json"), include_str!("../../golden/stall-1.json")];

    #[test]
    fn stored_recipes_are_read_however_an_editor_has_saved_them() {
        for text in STORED {
            let edited = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            let recipe = Recipe::parse(edited.as_bytes()).unwrap();
            assert_eq!(serde_json::to_string_pretty(&recipe).unwrap(), text.trim_end());
        }
    }

    #[test]
    fn a_stored_method_of_rust_gets_the_name_that_a_place_has_now() {
        let stored = r#"{"function": "<a::B<T> as c::D>::e()", "file": null, "line": null, "offset": 0, "text": null}"#;
        let function = serde_json::from_str::<super::Place>(stored).unwrap().function;
        assert_eq!(function, super::frames::short("<a::B<u8> as c::D>::e::<u16>"));
    }

    #[test]
    fn an_edited_rate_asks_for_a_bounded_number_of_runs() {
        let mut recipe = Recipe::parse(STORED[0].as_bytes()).unwrap();
        recipe.old_build = super::Rate { failed: 1, runs: u32::MAX };
        assert_eq!(recipe.usual_runs(), 10_000);
    }

    #[test]
    fn damage_is_named() {
        for (from, to, problem) in [
            (r#""relive_recipe": 1"#, r#""relive_recipe": 2, "new": 0"#, "has version 2"),
            (r#""place": "#, r#""place": 9"#, "a place that it lacks"),
            (r#""times": "#, r#""times": 9"#, "out of range"),
            (r#""clock_divisor": null"#, r#""clock_divisor": 0"#, "clock_divisor is out of range"),
            (r#""seed""#, r#""sed""#, "unknown field `sed`"),
        ] {
            let error = Recipe::parse(STORED[0].replace(from, to).as_bytes()).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
        for text in STORED.map(str::trim_end) {
            assert!((0..text.len()).all(|length| Recipe::parse(&text.as_bytes()[..length]).is_err()));
        }
    }
}
