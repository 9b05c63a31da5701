//! Tool views. A tool may instrument the same code differently in different modes, called views. Blocks of an inactive
//! view are suspended until that view is active again.
//!
//! A tool may switch views as often as the program creates and joins threads, so flushing would retranslate the program
//! each time. Resuming a suspended block costs only a reinsertion into the index and relinking on the next use.

use super::Cache;

impl Cache {
    /// Switches to `view`. Suspends the blocks of other views whose start address satisfies `varies`, and resumes the
    /// blocks of `view`. Returns the number of newly suspended blocks.
    pub(crate) fn set_view(&mut self, view: u8, mut varies: impl FnMut(u64) -> bool) -> usize {
        let mut count = 0;
        self.view = view;
        for number in 0..self.fragments.len() as u32 {
            let fragment = self.fragments[number as usize];
            if fragment.flushed || fragment.view == view {
                continue;
            }
            if varies(fragment.start) {
                self.make_unreachable(number);
                self.fragments[number as usize].is_of_other_view = true;
                count += 1;
            } else {
                // The block is the same in every view.
                self.fragments[number as usize].view = view;
            }
        }
        // Resume only after suspending, because the index finds only one of two blocks with the same start address.
        for number in 0..self.fragments.len() as u32 {
            let fragment = &mut self.fragments[number as usize];
            if fragment.is_of_other_view && fragment.view == view {
                fragment.is_of_other_view = false;
                self.make_reachable(number);
            }
        }
        count
    }
}
