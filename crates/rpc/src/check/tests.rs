//! Property tests of the checksums, with prost as the oracle for which messages are equal.

use super::digest::Digest;
use super::messages::Messages;
use proptest::collection::{hash_map, vec};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message;
use std::collections::{HashMap, HashSet};

#[derive(Clone, PartialEq, Message)]
struct Tree {
    #[prost(map = "string, sint64", tag = "1")]
    counts: HashMap<String, i64>,
    #[prost(map = "fixed32, message", tag = "2")]
    children: HashMap<u32, Tree>,
    #[prost(string, repeated, tag = "3")]
    words: Vec<String>,
}

fn tree() -> impl Strategy<Value = Tree> {
    Just(Tree::default()).prop_recursive(3, 30, 4, |child| {
        (hash_map("[a-c]{0,2}", -2..3i64, 0..5), hash_map(0..9u32, child, 0..4), vec("[a-z]{0,3}", 0..3))
            .prop_map(|(counts, children, words)| Tree { counts, children, words })
    })
}

fn content(tree: &Tree) -> u64 {
    Digest::of_message(&tree.encode_to_vec()).content
}

/// Bytes that often parse as a message.
fn bytes() -> impl Strategy<Value = Vec<u8>> {
    vec(prop_oneof![0..4u8, 8..19u8, Just(0x80), any::<u8>()], 0..12)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn only_equal_messages_have_one_checksum(one in tree(), other in tree()) {
        // Decoding gives each map a new hasher, and so a new order.
        prop_assert_eq!(content(&one), content(&Tree::decode(&one.encode_to_vec()[..]).unwrap()));
        prop_assert_eq!(content(&one) == content(&other), one == other);
        let reversed = Tree { words: one.words.iter().rev().cloned().collect(), ..one.clone() };
        prop_assert_eq!(content(&one) == content(&reversed), one == reversed);
    }

    #[test]
    fn every_bit_counts(bytes in bytes()) {
        for bit in 0..8 * bytes.len() {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            prop_assert_ne!(Digest::of_message(&bytes).content, Digest::of_message(&changed).content);
        }
    }

    #[test]
    fn frames_may_end_anywhere(bodies in vec(bytes(), 0..6), frame_bytes in 1..40usize) {
        let stream: Vec<u8> = bodies.iter().flat_map(|body| [&[0, 0, 0, 0, body.len() as u8], &body[..]].concat()).collect();
        let mut messages = Messages::default();
        for mut frame in stream.chunks(frame_bytes) {
            while messages.take(&mut frame) {}
        }
        let expected = bodies.iter().map(|body| Digest::of_message(body)).fold(Digest::default(), Digest::then);
        prop_assert_eq!((messages.count, messages.digest), (bodies.len() as u64, expected));
    }
}

#[test]
fn entries_may_swap_their_places_but_not_their_values() {
    let map = |pairs: [(u8, u8); 2]| Digest::of_message(&pairs.map(|(key, value)| [10, 4, 8, key, 16, value]).concat());
    let digest = map([(1, 5), (2, 6)]);
    assert_eq!(digest.content, map([(2, 6), (1, 5)]).content);
    assert_ne!(digest.order, map([(2, 6), (1, 5)]).order);
    assert_ne!(digest.content, map([(1, 6), (2, 5)]).content);
}

#[test]
fn all_messages_of_two_bytes_differ() {
    let checksums: HashSet<u64> =
        (0..=u16::MAX).map(|bytes| Digest::of_message(&bytes.to_le_bytes()).content).collect();
    assert_eq!(checksums.len(), 1 << 16);
}

#[test]
fn the_checksums_are_those_that_traces_hold() {
    assert_eq!(
        Digest::of_message(b"\x0a\x07\x0a\x03key\x10\x05\x18\x01"),
        Digest { content: 5_183_526_416_450_605_173, order: 18_228_930_704_870_818_232 }
    );
}

#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    let nested = |leaf| Digest::of_message(&(0..20_000).fold(vec![leaf], |inner: Vec<u8>, _| inner.encode_to_vec()));
    assert_ne!(nested(1).content, nested(2).content);
}
