//! Finds thread-local variables for gdb's `qGetTLSAddr` packet, which the `gdbstub` crate does not know.

use relive_checkpoints::memory::Memory;
use relive_checkpoints::thread_local::{block, module_number};

/// The arguments of the packet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Query {
    /// gdb's id of the thread.
    pub(super) tid: u32,
    offset: u64,
    link_map: u64,
}

impl Query {
    /// Parses a packet's body. Returns `None` for any other kind.
    pub(super) fn parse(body: &str) -> Option<Self> {
        let arguments = body.strip_prefix("qGetTLSAddr:")?;
        let mut numbers = arguments.split(',').map(|text| u64::from_str_radix(text.rsplit('.').next()?, 16).ok());
        Some(Self { tid: numbers.next()??.try_into().ok()?, offset: numbers.next()??, link_map: numbers.next()?? })
    }

    /// The variable's address in the thread with the thread pointer `fs_base`.
    pub(super) fn address(&self, memory: &Memory, fs_base: u64) -> Option<u64> {
        block(memory, fs_base, module_number(memory, self.link_map)?)?.checked_add(self.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::Query;

    #[test]
    fn a_query_has_three_numbers_and_may_name_the_process() {
        let expected = Some(Query { tid: 0x1A, offset: 0x10, link_map: 0x7F00 });
        assert_eq!(Query::parse("qGetTLSAddr:p1.1a,10,7f00"), expected);
        assert_eq!(Query::parse("qGetTLSAddr:1a,10,7f00"), expected);
        for other in ["g", "qGetTLSAddr:1,2", "qGetTLSAddr:1,2,x", "qGetTLSAddr:100000000,2,3"] {
            assert_eq!(Query::parse(other), None, "{other}");
        }
    }
}
