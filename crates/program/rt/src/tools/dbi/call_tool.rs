//! The tool of a process at the syscall level whose calls are observed, and that needs no other.

use crate::upcalls::functions;
use core::ops::Range;
use relive_dbi::{CleanCall, Inserter, Site, Tool};

pub(super) struct CallTool;

impl Tool for CallTool {
    fn skips(&self, block: &Range<u64>) -> bool {
        !functions::has_hooks(block)
    }

    fn precede(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        if functions::is_hooked(site.ip()) {
            insert.clean_call();
        }
    }

    fn clean_call(&self, call: &mut CleanCall<'_>) {
        functions::hook(call.context());
    }
}
