//! The fingerprint of a race: an identifier that is stable across recordings, machines and unrelated source changes.
//!
//! It is the 64-bit FNV-1a hash of a text. The text starts with the kind of race. Then come both accesses in
//! alphabetical order, each as its innermost two frames outside system libraries. A frame is the module's file name,
//! the function, and a position:
//!
//! - the line relative to the function's declaration, if both are known. This survives moving the function within its
//!   file, but not adding lines between its declaration and the access;
//! - otherwise the offset from the function's symbol, or else the offset in the module. These change with every build.
//!
//! The text ends with the name of the whole variable, if there is one.
//!
//! It excludes addresses, threads, counts, values, folders, the certainty, and which access came first. The text's
//! format is frozen: a change would invalidate every stored fingerprint.

use crate::raw::RaceKind;
use crate::report::Race;
use relive_debuginfo::frames::identifying_frames;
use relive_debuginfo::names::{Frame, base_name};
use relive_trace::fnv::hash;

/// The fingerprint as 16 hexadecimal digits.
pub fn of(race: &Race) -> String {
    let mut sides = race.stacks().map(side);
    sides.sort();
    let kind = match race.kind {
        RaceKind::Data => "data",
        RaceKind::Free => "free",
        RaceKind::UseAfterFree => "use after free",
        RaceKind::ForeignUnlock => "foreign unlock",
        RaceKind::DestroyedLocked => "destroyed locked",
        RaceKind::PendingBuffer => "pending buffer",
    };
    let variable = race.object.variable().map_or_default(|name| format!("\n{name}"));
    format!("{:016x}", hash(format!("{kind}\n{}\n{}{variable}", sides[0], sides[1]).as_bytes()))
}

fn side(stack: &[Frame]) -> String {
    let frames: Vec<String> = identifying_frames(stack).map(frame).collect();
    frames.join("\n")
}

fn frame(frame: &Frame) -> String {
    let module = frame.module.as_deref().map_or_default(base_name);
    let function = frame.function.as_deref().unwrap_or_default();
    let place = match (frame.line, frame.declared, frame.function_offset) {
        (Some(line), Some(declared), _) => format!("line {}", i64::from(line) - i64::from(declared)),
        (_, _, Some(into)) => format!("into {into}"),
        _ => format!("offset {}", frame.offset),
    };
    format!("{module}\t{function}\t{place}")
}

#[cfg(test)]
mod tests {
    use super::{hash, of};
    use crate::fixture;
    use crate::raw::Certainty;

    #[test]
    fn the_hash_is_the_published_one() {
        assert_eq!(
            [hash(b""), hash(b"a"), hash(b"foobar")],
            [0xcbf2_9ce4_8422_2325, 0xaf63_dc4c_8601_ec8c, 0x8594_4171_f739_67e8]
        );
    }

    #[test]
    fn unrelated_changes_keep_the_fingerprint() {
        let race = fixture::race();
        let fingerprint = of(&race);
        let mut moved = race.clone();
        moved.accesses.reverse();
        moved.certainty = Certainty::AfterFirst;
        moved.address += 0x1000;
        moved.count = 7;
        for access in &mut moved.accesses {
            access.thread += 1;
            for frame in &mut access.stack {
                frame.line = frame.line.map(|line| line + 100);
                frame.declared = frame.declared.map(|line| line + 100);
                frame.offset += 64;
                frame.module = frame.module.as_ref().map(|module| format!("/elsewhere{module}"));
                frame.file = frame.file.as_ref().map(|file| format!("/elsewhere{file}"));
            }
        }
        assert_eq!(of(&moved), fingerprint);
    }

    #[test]
    fn a_different_race_has_a_different_fingerprint() {
        let race = fixture::race();
        let fingerprint = of(&race);
        let mut other = race.clone();
        other.accesses[0].stack[0].line = Some(99);
        assert_ne!(of(&other), fingerprint);
        let mut other = race.clone();
        other.accesses[1].stack[0].function = Some("other".to_owned());
        assert_ne!(of(&other), fingerprint);
        let mut other = race.clone();
        other.object = crate::report::Object::Unknown;
        assert_ne!(of(&other), fingerprint);
        let mut other = race;
        other.kind = crate::raw::RaceKind::Free;
        assert_ne!(of(&other), fingerprint);
    }
}
