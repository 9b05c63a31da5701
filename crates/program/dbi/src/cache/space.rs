//! How the cache's executable memory is divided.
//!
//! ```text
//! shared stubs | blocks →        ← exit stubs | literals →
//! ```
//!
//! An exit stub runs about once, and a literal is data. Between the blocks they would fill half of each line of the
//! processor's instruction cache.

use crate::assembler::Assembler;
use crate::error::Error;
use crate::stubs::EXIT_STUB_BYTES;
use crate::translate::{BLOCK_BYTES, EXITS_MAX};
use core::ops::Range;
use core::ptr::NonNull;

/// The literals get the size of the memory divided by this.
const LITERAL_SHARE: usize = 8;
/// The most that the literals of one block take: its own address, and a return address.
const BLOCK_LITERAL_BYTES: usize = 16;

#[derive(Debug)]
pub(super) struct Space {
    memory: NonNull<u8>,
    capacity: usize,
    /// Offset of the first block, after the shared stubs and the tool's routines.
    blocks_start: usize,
    /// Offset of the end of the last block.
    pub(super) blocks_end: usize,
    /// Offset of the first literal. The stub of exit 0 ends here.
    literals_start: usize,
    pub(super) literals_end: usize,
}

/// The free memory for one block.
pub(crate) struct Room<'a> {
    pub(crate) code: Assembler<'a>,
    pub(crate) literals: Assembler<'a>,
    /// The address of the stub of the block's first exit. Those of the others lie below it.
    pub(crate) first_stub: u64,
}

impl Space {
    /// # Safety
    /// `capacity` bytes at `memory` are writable, and used for nothing else.
    pub(super) unsafe fn new(memory: NonNull<u8>, capacity: usize) -> Self {
        let literals_start = (capacity - capacity / LITERAL_SHARE) & !63;
        Self { memory, capacity, blocks_start: 0, blocks_end: 0, literals_start, literals_end: literals_start }
    }

    pub(super) fn address(&self) -> u64 {
        self.memory.as_ptr().addr() as u64
    }

    /// Makes the blocks start at the address `start`.
    pub(super) fn start_blocks_at(&mut self, start: u64) {
        self.blocks_start = (start - self.address()) as usize;
        self.clear();
    }

    /// Frees all but the shared stubs.
    pub(super) fn clear(&mut self) {
        self.blocks_end = self.blocks_start;
        self.literals_end = self.literals_start;
    }

    /// Bytes in use, if there are this many exits.
    pub(super) fn used(&self, exits: usize) -> usize {
        self.blocks_end + exits * EXIT_STUB_BYTES + self.literals_end - self.literals_start
    }

    /// The addresses of the blocks, and those of the exit stubs and literals, for these ends and this number of exits. Returns
    /// `None` if they do not fit.
    pub(super) fn parts(&self, blocks_end: usize, exits: usize, literals_end: usize) -> Option<[Range<usize>; 2]> {
        let stubs_start = self.literals_start.checked_sub(exits.checked_mul(EXIT_STUB_BYTES)?)?;
        let at = |offset: usize| self.memory.as_ptr().expose_provenance() + offset;
        [self.blocks_start, blocks_end, stubs_start, self.literals_start, literals_end, self.capacity]
            .is_sorted()
            .then(|| [at(self.blocks_start)..at(blocks_end), at(stubs_start)..at(literals_end)])
    }

    /// The offset of the stub of an exit.
    pub(super) fn stub_of(&self, exit: u32) -> u32 {
        (self.literals_start - (exit as usize + 1) * EXIT_STUB_BYTES) as u32
    }

    /// The number of the exit whose stub would contain the offset `at`.
    pub(super) fn exit_at(&self, at: u32) -> Option<usize> {
        Some(self.literals_start.checked_sub(at as usize + 1)? / EXIT_STUB_BYTES)
    }

    /// The offset of the next block.
    pub(super) fn next_block(&self) -> usize {
        self.blocks_end.next_multiple_of(16)
    }

    /// The number of bytes that the next block may take, if there are `exits` exits so far.
    pub(super) fn left(&self, exits: usize) -> usize {
        let reserved = (exits + EXITS_MAX) * EXIT_STUB_BYTES;
        self.literals_start.saturating_sub(reserved + self.next_block())
    }

    /// Returns the memory for the next block, if there are `exits` exits so far.
    ///
    /// # Safety
    /// The result of the previous call is no longer in use.
    pub(super) unsafe fn room<'a>(&self, exits: usize) -> Result<Room<'a>, Error> {
        let left = self.left(exits).min(BLOCK_BYTES);
        if left == 0 || self.literals_end + BLOCK_LITERAL_BYTES > self.capacity {
            return Err(Error::CodeFull);
        }
        // SAFETY: no address in these two ranges has been given to a thread since the cache was last empty.
        let (code, literals) =
            unsafe { (self.writable(self.next_block(), left), self.writable(self.literals_end, BLOCK_LITERAL_BYTES)) };
        Ok(Room { code, literals, first_stub: self.address() + u64::from(self.stub_of(exits as u32)) })
    }

    /// Keeps what has been written to the last [`Room`].
    pub(super) fn commit(&mut self, code_bytes: usize, literal_bytes: usize) {
        self.blocks_end = self.next_block() + code_bytes;
        self.literals_end += literal_bytes;
    }

    /// Returns an assembler for the stub of an exit.
    ///
    /// # Safety
    /// The exit belongs to the block of the last [`Room`], which no thread has entered.
    pub(super) unsafe fn stub<'a>(&self, exit: u32) -> Assembler<'a> {
        // SAFETY: `room` has left this space free.
        unsafe { self.writable(self.stub_of(exit) as usize, EXIT_STUB_BYTES) }
    }

    /// # Safety
    /// The range lies in the memory, and no thread executes or writes it while the assembler exists.
    unsafe fn writable<'a>(&self, from: usize, bytes: usize) -> Assembler<'a> {
        // SAFETY: guaranteed by the caller.
        let bytes = unsafe { NonNull::slice_from_raw_parts(self.memory.add(from), bytes).as_mut() };
        Assembler::new(bytes, self.address() + from as u64)
    }
}
