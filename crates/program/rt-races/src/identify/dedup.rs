//! Deduplicates accesses that a thread repeats within one segment from several alternating instructions.
//!
//! Among a segment's accesses to the same bytes, the last one represents the others in later races. Each instruction is
//! compared with earlier accesses only once, as long as no other thread touches those bytes. A typical case is an
//! interpreter that tests one flag at the end of each of its dozens of opcodes.

use crate::Access;
use relive_happens_before::{Epoch, Table, Touch};

/// When the table reaches this size, it is cleared.
const KNOWN_MAX: usize = 1 << 12;

/// One thread's recent accesses. Maps instruction, start, end and kind to the segment and the conflict counter at that
/// time.
#[derive(Default)]
pub(super) struct RecentAccesses(Table<(Epoch, u64), (u64, u64, u64, Touch)>);

impl RecentAccesses {
    /// Remembers an access. Returns true if the same access occurred before in this segment and the conflict counter
    /// `others` has not changed since.
    pub(super) fn is_repeat(&mut self, access: &Access, segment: Epoch, others: u64) -> bool {
        if self.0.len() >= KNOWN_MAX {
            self.0.clear();
        }
        let key = (access.ip, access.range.start, access.range.end, access.touch);
        self.0.insert(key, (segment, others)) == Some((segment, others))
    }
}

#[cfg(test)]
mod tests {
    use super::{KNOWN_MAX, RecentAccesses};
    use crate::{Access, Content};
    use relive_happens_before::{Epoch, Touch};

    #[test]
    fn only_an_identical_access_is_a_repeat() {
        let mut recent = RecentAccesses::default();
        let access = |ip, start, touch| Access {
            touch,
            range: start..start + 4,
            general: [0; 16],
            ip,
            content: Content::Unknown,
        };
        let (first, second) = (Epoch::new(1, 1), Epoch::new(1, 2));
        let read = access(7, 64, Touch::Read);
        assert!(!recent.is_repeat(&read, first, 0) && recent.is_repeat(&read, first, 0));
        assert!(!recent.is_repeat(&read, first, 1) && recent.is_repeat(&read, first, 1), "others did something");
        assert!(!recent.is_repeat(&read, second, 1) && recent.is_repeat(&read, second, 1), "another segment");
        for other in [access(8, 64, Touch::Read), access(7, 68, Touch::Read), access(7, 64, Touch::Write)] {
            assert!(!recent.is_repeat(&other, second, 1));
        }
        assert!(recent.is_repeat(&read, second, 1), "in between there were others");
        for ip in 0..KNOWN_MAX as u64 {
            recent.is_repeat(&access(100 + ip, 64, Touch::Read), second, 1);
        }
        assert!(recent.0.len() <= KNOWN_MAX);
    }
}
