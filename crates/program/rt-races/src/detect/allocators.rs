//! Turns the hooked calls of another allocator into allocations and frees.

use super::Detector;
use crate::allocators::{Function, OpenCall};
use crate::hooks::{self, Call, Requests};

impl Detector {
    /// Handles the entry of an allocator's function.
    pub(super) fn enter_allocator(&self, me: u32, function: Function, call: &Call, requests: &mut Requests) {
        if self.openmp.is_in_allocator(me) || !hooks::may_be_hooked(call.return_address()) {
            return;
        }
        self.flush(me);
        let start = call.arguments[0];
        let frees = matches!(function, Function::Free | Function::Reallocate);
        let freed = frees.then(|| self.allocators.lock().blocks.remove(&start)).flatten().map(|end| start..end);
        if let Some(block) = &freed {
            self.free(me, block);
        }
        requests.add(call.return_address());
        self.allocators.lock().open.insert(me, OpenCall { function, call: *call, freed });
        self.openmp.set_in_allocator(me, true);
    }

    /// Ends the thread's call of an allocator if the hook `here` lies outside it.
    pub(super) fn leave_allocator(&self, me: u32, here: &Call) {
        let mut allocators = self.allocators.lock();
        let Some(open) = allocators.open.get(&me).filter(|open| here.stack > open.call.stack).cloned() else { return };
        allocators.open.remove(&me);
        // An exception has no result, and a `realloc` that fails keeps its block.
        let returned =
            open.function.block(&open.call.arguments, here.result).filter(|_| here.stack == open.call.stack + 8);
        let block = returned.or(open.freed.filter(|_| open.function == Function::Reallocate));
        let old_end = block.as_ref().and_then(|block| allocators.blocks.insert(block.start, block.end));
        drop(allocators);
        self.submit(me);
        self.openmp.set_in_allocator(me, false);
        match (block, old_end) {
            (Some(block), Some(end)) if open.function == Function::Measure => {
                self.forget_history(me, &(end.min(block.end)..block.end));
            }
            (Some(block), _) => self.allocated(me, &block, block.end - block.start),
            (None, _) => {}
        }
    }
}
