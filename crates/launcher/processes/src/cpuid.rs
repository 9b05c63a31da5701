//! Reads the `cpuid` leaves of this CPU and converts them to and from their form in the manifest.
//!
//! People read the manifest too, so each leaf is one line of hexadecimal words.

use crate::cpu_features;
use relive_sys::abi::cpuid::{self, Leaf};

/// Returns the leaves that a program gets when it is recorded on this CPU.
pub fn read_leaves() -> Vec<Leaf> {
    let mut leaves = live_leaves();
    cpu_features::hide_untranslatable(&mut leaves);
    leaves
}

/// Returns all `cpuid` leaves of the current CPU.
pub(crate) fn live_leaves() -> Vec<Leaf> {
    let mut leaves = Vec::new();
    cpuid::each_leaf(|leaf| leaves.push(leaf));
    leaves
}

/// Formats each leaf as one line.
pub fn to_text(leaves: &[Leaf]) -> Vec<String> {
    let line = |leaf: &Leaf| leaf.map(|word| format!("{word:x}")).join(" ");
    leaves.iter().map(line).collect()
}

/// Parses the leaves of a manifest. Malformed lines are skipped.
pub fn from_text(lines: &[String]) -> Vec<Leaf> {
    let leaf = |line: &String| {
        let words: Option<Vec<u32>> = line.split(' ').map(|word| u32::from_str_radix(word, 16).ok()).collect();
        Leaf::try_from(words?).ok()
    };
    lines.iter().filter_map(leaf).collect()
}

#[cfg(test)]
mod tests {
    use super::{from_text, read_leaves, to_text};

    #[test]
    fn what_is_written_is_read_again() {
        let leaves = read_leaves();
        assert!(!leaves.is_empty());
        assert_eq!(from_text(&to_text(&leaves)), leaves);
        assert!(from_text(&["1 2 3".to_owned(), "x 1 2 3 4 5".to_owned()]).is_empty());
    }
}
