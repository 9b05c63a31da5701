//! Generates pseudo-random text as input for real programs.
//!
//! The bytes are the same on every machine and must not change by accident. The text compresses about as well as
//! English, so compressors have real work to do.

use crate::rng::Rng;

/// The number of distinct words.
const WORDS: usize = 4096;

/// At least `bytes` of text in lines.
pub fn text(bytes: usize, seed: u64) -> Vec<u8> {
    let mut rng = Rng::new(seed);
    let words: Vec<Vec<u8>> = (0..WORDS).map(|_| word(&mut rng)).collect();
    let mut text = Vec::with_capacity(bytes + 128);
    while text.len() < bytes {
        for _ in 0..2 + rng.below(4) {
            // The minimum of two draws makes some words frequent and others rare.
            let chosen = rng.below(WORDS).min(rng.below(WORDS));
            text.extend_from_slice(&words[chosen]);
            text.push(b' ');
        }
        text.push(b'\n');
    }
    text
}

fn word(rng: &mut Rng) -> Vec<u8> {
    (0..2 + rng.below(9)).map(|_| b'a' + rng.below(26) as u8).collect()
}
