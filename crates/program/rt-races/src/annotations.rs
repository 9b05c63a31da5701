//! The annotations with which a program declares happens-before edges to race detectors.
//!
//! They are calls of functions that do nothing without such a tool, or Valgrind's client requests.

use super::hooks::{Call, word_at};

/// The prefixes of all names that [`Annotation::named`] knows.
pub(super) const PREFIXES: &[&[u8]] = &[b"Annotate", b"WTFAnnotate", b"__tsan_acquire", b"__tsan_release"];

/// The instructions that make up a client request: four rotations of rdi, and `xchg rbx, rbx`.
const CLIENT_REQUEST: [u8; 19] =
    [0x48, 0xC1, 0xC7, 3, 0x48, 0xC1, 0xC7, 13, 0x48, 0xC1, 0xC7, 61, 0x48, 0xC1, 0xC7, 51, 0x48, 0x87, 0xDB];
const ROTATIONS_BYTES: u64 = 16;
/// The request codes of `ANNOTATE_HAPPENS_BEFORE` and `ANNOTATE_HAPPENS_AFTER` in `helgrind.h` and `drd.h`.
const HAPPENS_BEFORE: u64 = 0x4847_0121;
const HAPPENS_AFTER: u64 = 0x4847_0122;

/// An annotation function: the indices of the arguments that name the objects that it acquires and releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Annotation {
    acquires: Option<usize>,
    releases: Option<usize>,
}

/// The objects that an annotation acquires and releases.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Edges {
    pub(super) acquires: Option<u64>,
    pub(super) releases: Option<u64>,
}

impl Annotation {
    pub(super) fn named(name: &str) -> Option<Self> {
        // The `Annotate` functions take a file and a line first. Early versions of the macros call the `CondVar` ones.
        let (acquires, releases) = match name.strip_prefix("WTF").unwrap_or(name) {
            "AnnotateHappensBefore" | "AnnotateCondVarSignal" | "AnnotateCondVarSignalAll" => (None, Some(2)),
            "AnnotateHappensAfter" | "AnnotateCondVarWait" => (Some(2), None),
            "__tsan_release" => (None, Some(0)),
            "__tsan_acquire" => (Some(0), None),
            _ => return None,
        };
        Some(Self { acquires, releases })
    }

    /// The meaning of a function that has both names, because a linker has merged the empty functions.
    pub(super) fn and(self, other: Self) -> Self {
        Self { acquires: self.acquires.max(other.acquires), releases: self.releases.max(other.releases) }
    }

    pub(super) fn edges(self, call: &Call) -> Edges {
        let [acquires, releases] = [self.acquires, self.releases].map(|index| index.map(|index| call.arguments[index]));
        Edges { acquires, releases }
    }
}

/// The edges of the client request at the thread's instruction, if there is one. rax points to its code and arguments.
pub(super) fn of_client_request(call: &Call) -> Option<Edges> {
    // SAFETY: the thread is about to execute this instruction, and the second byte is read only after a prefix.
    let byte = |offset: usize| unsafe { (call.ip as *const u8).add(offset).read() };
    // Most hooks are return addresses, and the read below is a system call.
    if (0..2).any(|offset| byte(offset) != CLIENT_REQUEST[ROTATIONS_BYTES as usize + offset]) {
        return None;
    }
    let mut code = [0; CLIENT_REQUEST.len()];
    relive_dbi::read_own_memory(call.ip.wrapping_sub(ROTATIONS_BYTES), &mut code);
    let object = || Some(word_at(call.result.wrapping_add(8)));
    match (code == CLIENT_REQUEST).then(|| word_at(call.result))? {
        HAPPENS_BEFORE => Some(Edges { acquires: None, releases: object() }),
        HAPPENS_AFTER => Some(Edges { acquires: object(), releases: None }),
        _ => None,
    }
}
