//! The inline check of exact mode, which only has to notice accesses to watched lines.
//!
//! Each thread has a *filter* with a byte for every line, modulo [`FILTER_LINES`]. An access passes if its byte is zero,
//! and is not logged:
//!
//! ```text
//! lea a, [rdi + 8]
//! shr a, 6
//! and a, FILTER_LINES - 1
//! test byte [filter + a], -1
//! jne cold_path
//! ```
//!
//! The cold path then looks at the instruction's *site slot*, which holds the one address at which the sink has had
//! enough of this instruction ([`Later`]). The address is stored plus a salt, so changing the salt empties all slots.
//! Other accesses go to the shared routines.

use crate::check::{self, CheckedBytes};
use crate::classify::MemoryOperand;
use crate::descriptor::Kind;
use crate::layout::{FILTER, FILTER_LINES, LINE_BITS, SITE_COUNT, SITES, tool, word};
use crate::tables::{HASH_MULTIPLIER, Watched};
use crate::{Later, Segment, Sink};
use core::sync::atomic::{AtomicU64, Ordering};
use relive_dbi::{Condition, EffectiveAddress, Inserter, Operand, RemoteToolMemory, ToolMemory};

/// Counts the lasting salts of all threads.
static SALTS: AtomicU64 = AtomicU64::new(1);

/// What distinguishes the accesses of one instruction from those of others.
struct Site {
    /// The offset of the slot.
    slot: isize,
    /// Added to the address, because several instructions share a slot.
    tag: i32,
}

impl Site {
    fn of(ip: u64, kind: Kind) -> Self {
        let hash = (4 * ip + kind as u64).wrapping_mul(HASH_MULTIPLIER);
        Self { slot: SITES + 8 * ((hash >> 48) as usize % SITE_COUNT) as isize, tag: (hash >> 16) as i32 }
    }
}

/// Emits a check of `wanted` before the access `operand` of the instruction at `ip`.
pub(crate) fn insert(insert: &mut Inserter<'_, '_>, ip: u64, operand: &MemoryOperand<'_>, wanted: CheckedBytes) {
    let place = EffectiveAddress::of(&operand.access, wanted.offset).expect("the address has no vector index");
    let [address, key] = if place.is_fs_relative() {
        [(); 2].map(|()| insert.scratch().expect("a scratch register is free"))
    } else {
        [insert.scratch().expect("a scratch register is free"); 2]
    };
    assert!(insert.write_address(&place, address), "a scratch register is free");
    // With only one register, the cold path computes the address again.
    let restore = |code: &mut relive_dbi::Assembler<'_>| {
        if address == key { place.write_offset(code, key) } else { code.copy(key, address) }
    };
    insert.clobber_flags();
    let code = insert.code();
    if address != key {
        code.copy(key, address);
    }
    code.shift_right(key, LINE_BITS as u8);
    code.and_short(key, FILTER_LINES as u32 - 1);
    code.test(Operand::area_indexed(key, 1, FILTER as i32), u8::MAX);
    let site = Site::of(ip, wanted.kind);
    insert.cold_path(Condition::NotEqual, |path| {
        let unknown = path.write(|code| {
            restore(code);
            code.lea(key, Operand::at(key, site.tag));
            let slot = Operand::area(site.slot as usize);
            code.add_from(key, tool(word::LASTING_SALT));
            code.compare(key, slot);
            let ignored = code.jump_if(Condition::Equal);
            code.add_from(key, tool(word::SEGMENT_SALT));
            code.compare(key, slot);
            let unknown = code.jump_if(Condition::NotEqual);
            code.bind(ignored);
            unknown
        });
        path.resume();
        path.write(|code| {
            code.bind(unknown);
            restore(code);
        });
        check::call_routine(path, key, key, &wanted);
    });
    insert.give_back(key);
    if address != key {
        insert.give_back(address);
    }
}

/// Enters the watched lines into the thread's filter, and empties its site slots.
#[cold]
pub(crate) fn refresh(memory: &mut ToolMemory<'_>, watched: &Watched<'_>) {
    watched.lines().for_each(|line| enter(memory, line, true));
    empty_sites(memory);
}

fn enter(memory: &mut ToolMemory<'_>, watched_line: u64, is_wanted: bool) {
    // An access that starts in the line before may reach into a watched one.
    for line in [watched_line - 1, watched_line] {
        let byte = line as usize % FILTER_LINES;
        let offset = FILTER + (byte & !7) as isize;
        let bit = 1 << (8 * (byte % 8));
        memory.store(offset, if is_wanted { memory.load(offset) | bit } else { memory.load(offset) & !bit });
    }
}

#[cold]
pub(crate) fn empty_sites(memory: &mut ToolMemory<'_>) {
    // The slots may be those of a former thread, so no salt is ever used twice.
    let number = SALTS.fetch_add(1, Ordering::Relaxed);
    memory.set_word(word::LASTING_SALT, number.wrapping_mul(HASH_MULTIPLIER.swap_bytes() | 1));
    memory.set_word(word::SEGMENT_SALT, HASH_MULTIPLIER);
}

/// Makes a thread log all its accesses from now on, as it does outside exact mode.
pub fn open(memory: &RemoteToolMemory) {
    (FILTER..FILTER + FILTER_LINES as isize).step_by(8).for_each(|offset| memory.fill(offset));
}

impl<S: Sink> Segment<'_, '_, '_, S> {
    /// Lets this thread's inline checks pass the watched lines that are not `wanted`, until the next call. Some accesses to
    /// those are still reported. All lines must have been watched before the first call.
    pub fn watch_only(&mut self, wanted: impl Fn(u64) -> bool) {
        self.accesses.sink_sets_filters.store(self.accesses.exact, Ordering::Relaxed);
        // Lines share bytes of the filter, so the wanted ones come last.
        let watched = &self.accesses.watched;
        watched.lines().for_each(|line| enter(self.memory, line, false));
        watched.lines().filter(|&line| wanted(line)).for_each(|line| enter(self.memory, line, true));
    }

    /// Reports accesses again that the sink has answered with [`Later::Skip`].
    #[inline]
    pub fn end_skipping(&mut self) {
        self.memory.set_word(word::SEGMENT_SALT, self.memory.word(word::SEGMENT_SALT).wrapping_add(HASH_MULTIPLIER));
    }

    /// Applies the sink's answer for an access to the site slot of its instruction.
    pub(crate) fn answer_site(&mut self, ip: u64, address: u64, kind: Kind, later: Later) {
        let salt = match later {
            // The access may have ended a segment in the sink.
            Later::Report => return self.end_skipping(),
            _ if kind == Kind::Locked => return,
            Later::Skip | Later::Pass => self.memory.word(word::SEGMENT_SALT),
            Later::Ignore => 0,
        };
        let site = Site::of(ip, kind);
        let key = address.wrapping_add_signed(site.tag.into()).wrapping_add(self.memory.word(word::LASTING_SALT));
        self.memory.store(site.slot, key.wrapping_add(salt));
    }
}
