//! Pads that lead from a lookup table to code that runs natively.

use super::{Cache, Fragment, Room};
use crate::error::Error;
use crate::register::GprSet;
use crate::stubs;
use crate::translate::Prologue;
use crate::writer::Writer;

impl Cache {
    /// Adds a pad through which indirect branches reach the native code at `address` with all of the program's
    /// registers. `prologue` chooses the table.
    pub(crate) fn add_native_pad(&mut self, address: u64, prologue: Prologue) -> Result<(), Error> {
        // SAFETY: no other room is in use, since the caller holds the cache lock.
        let Room { code, mut literals, .. } = unsafe { self.space.room(self.exits.len()) }?;
        let first_mark = self.marks.len();
        let mut w = Writer::new(code, &mut self.marks);
        stubs::pad(&mut w, &mut literals, address);
        w.move_flags_from_rax(true);
        w.unspill(GprSet::ALL, true);
        w.code.jump_far(address);
        let is_whole = !w.code.is_full() && !w.is_data_full();
        let new = Fragment {
            prologue,
            length: w.code.offset() as u16,
            first_mark: first_mark as u32,
            mark_count: w.mark_count() as u16,
            flushed: true,
            ..Fragment::new(address..address, self.space.next_block())
        };
        let number = if is_whole { self.fragments.push(new).ok() } else { None };
        let Some(number) = number else {
            self.marks.truncate(first_mark);
            return Err(Error::CodeFull);
        };
        self.space.commit(new.length.into(), literals.offset());
        self.add_pad(number);
        Ok(())
    }
}
