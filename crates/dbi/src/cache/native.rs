//! Stubs that lead from the lookup table to code that runs natively.

use super::{Cache, Fragment, NONE, Role, writable};
use crate::error::Error;
use crate::register::GprSet;

impl Cache {
    /// Emits a stub through which indirect branches reach the native code at `address` with all of the program's
    /// registers. Returns the stub's address.
    pub(crate) fn native_stub(&mut self, address: u64) -> Result<u64, Error> {
        let code = self.next_code_offset()?;
        // SAFETY: as in `Cache::block`.
        let assembler = unsafe { writable(self.code, code, self.capacity) };
        let mut w = crate::writer::Writer::new(assembler, &mut self.marks);
        crate::stubs::entry(&mut w);
        // jmp [rip + 0]
        w.code.bytes(&[0xFF, 0x25, 0, 0, 0, 0]);
        w.code.bytes(&address.to_le_bytes());
        if w.code.is_full() {
            return Err(Error::CodeFull);
        }
        let (length, mark_count) = (w.code.offset() as u32, w.mark_count() as u32);
        let first_mark = self.marks.len() as u32 - mark_count;
        let new = Fragment {
            start: address,
            end: address,
            code: code as u32,
            length,
            tick: length,
            body: length,
            spilled: GprSet::NONE,
            spilled_entry: length,
            first_exit: 0,
            exit_count: 0,
            first_mark,
            mark_count,
            first_linked: NONE,
            source: NONE,
            older: NONE,
            flushed: true,
            checked: false,
            role: Role::Uncounted,
            view: self.view,
            suspended: false,
        };
        self.fragments.push(new).map_err(|_| Error::DataFull)?;
        self.used = code + length as usize;
        Ok(self.address() + code as u64)
    }
}
