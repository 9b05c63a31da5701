//! The memory of the random programs. Its addresses are fixed, because the programs compute with them.
//!
//! There are three banks, each with code, a stack and data. A program also has some thread-local storage.

use std::cell::{Cell, UnsafeCell};
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};

/// A bank has this many slots of code. Equal offsets in two slots share the low 16 bits of their addresses.
pub(crate) const SLOTS: u64 = 16;
const SLOT_BYTES: u64 = 1 << 16;
const PAGE: u64 = 4096;
pub(crate) const DATA_BYTES: u64 = 2 * PAGE;

/// The start of a bank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bank(pub(crate) u64);

impl Bank {
    /// Below 2 GiB.
    pub(crate) const LOW: Self = Self(0x1000_0000);
    /// Its addresses fit in 32 bits only without sign extension.
    pub(crate) const MIDDLE: Self = Self(0xA000_0000);
    /// Its addresses have the same low 32 bits as those of [`Self::LOW`].
    pub(crate) const HIGH: Self = Self(0x2000_1000_0000);
    pub(crate) const ALL: [Self; 3] = [Self::LOW, Self::MIDDLE, Self::HIGH];

    pub(crate) fn slot(self, number: u64) -> Range<u64> {
        self.0 + number * SLOT_BYTES..self.0 + (number + 1) * SLOT_BYTES
    }

    pub(crate) fn code(self) -> Range<u64> {
        self.0..self.0 + SLOTS * SLOT_BYTES
    }

    /// A page of variables, such as loop counters, that no random instruction touches.
    pub(crate) fn variables(self) -> Range<u64> {
        self.code().end..self.code().end + PAGE
    }

    /// The top of a page for return addresses.
    pub(crate) fn stack(self) -> u64 {
        self.variables().end + PAGE
    }

    /// The start of the memory for random instructions.
    pub(crate) fn data(self) -> u64 {
        self.stack()
    }

    /// The start of as much inaccessible memory.
    pub(crate) fn guard(self) -> u64 {
        self.data() + DATA_BYTES
    }
}

pub(crate) fn slot_number(address: u64) -> u64 {
    address / SLOT_BYTES % SLOTS
}

/// Whether the scheduler counts the code at `address`. It leaves out every fourth slot.
pub(crate) fn is_counted(address: u64) -> bool {
    slot_number(address) % 4 != 3
}

#[repr(align(64))]
struct LocalData(UnsafeCell<[u8; DATA_BYTES as usize]>);

thread_local! {
    static LOCAL_DATA: LocalData = const { LocalData(UnsafeCell::new([0; DATA_BYTES as usize])) };
    pub(crate) static SUSPEND_WORD: Cell<u64> = const { Cell::new(0) };
}

pub(crate) fn thread_pointer() -> u64 {
    let base;
    // SAFETY: libc stores the fs base at `fs:[0]`.
    unsafe { std::arch::asm!("mov {}, fs:[0]", out(reg) base) };
    base
}

/// The start of the memory for random instructions with an fs prefix.
pub(crate) fn local_data() -> u64 {
    LOCAL_DATA.with(|data| data.0.get().expose_provenance() as u64)
}

/// The offset of the scheduler's suspend word from the thread pointer.
pub(crate) fn suspend_offset() -> i32 {
    SUSPEND_WORD.with(|word| word.as_ptr().expose_provenance() as u64).wrapping_sub(thread_pointer()) as i32
}

/// Maps zeroed memory for good, at `address` unless that is 0.
pub(crate) fn map(address: u64, bytes: usize, protection: i32) -> NonNull<u8> {
    let fixed = if address == 0 { 0 } else { libc::MAP_FIXED_NOREPLACE };
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | fixed;
    // SAFETY: the call replaces no mapping.
    let found = unsafe { libc::mmap(address as *mut _, bytes, protection, flags, -1, 0) };
    assert_ne!(found, libc::MAP_FAILED, "memory at {address:#x}");
    NonNull::new(found.cast()).unwrap()
}

pub(crate) const WRITABLE: i32 = libc::PROT_READ | libc::PROT_WRITE;
pub(crate) const EXECUTABLE: i32 = WRITABLE | libc::PROT_EXEC;

/// The right to use the banks, which the tests take in turn.
pub(crate) struct Sandbox {
    _turn: MutexGuard<'static, ()>,
}

impl Sandbox {
    pub(crate) fn take() -> Self {
        static MAPPED: Once = Once::new();
        static TURN: Mutex<()> = Mutex::new(());
        MAPPED.call_once(|| {
            for bank in Bank::ALL {
                map(bank.0, (bank.code().end - bank.0) as usize, EXECUTABLE);
                map(bank.code().end, (bank.guard() - bank.code().end) as usize, WRITABLE);
                map(bank.guard(), DATA_BYTES as usize, libc::PROT_NONE);
            }
        });
        Self { _turn: TURN.lock().unwrap_or_else(PoisonError::into_inner) }
    }

    /// All memory that a program may write.
    pub(crate) fn writable() -> [Range<u64>; 4] {
        let [low, middle, high] = Bank::ALL.map(|bank| bank.code().end..bank.guard());
        [low, middle, high, local_data()..local_data() + DATA_BYTES]
    }

    fn start_of(range: &Range<u64>) -> *mut u8 {
        let is_within = |outer: Range<u64>| outer.start <= range.start && range.end <= outer.end;
        let is_in_bank = Bank::ALL.into_iter().any(|bank| is_within(bank.0..bank.guard()));
        assert!(is_in_bank || is_within(local_data()..local_data() + DATA_BYTES), "{range:x?} is not in the sandbox");
        range.start as *mut u8
    }

    #[expect(clippy::unused_self, reason = "it proves that the caller has the turn")]
    pub(crate) fn read(&self, range: &Range<u64>) -> Vec<u8> {
        // SAFETY: the range is mapped, and no other thread has the turn.
        unsafe { std::slice::from_raw_parts(Self::start_of(range), (range.end - range.start) as usize) }.to_vec()
    }

    #[expect(clippy::unused_self, reason = "it proves that the caller has the turn")]
    pub(crate) fn write(&self, address: u64, bytes: &[u8]) {
        let start = Self::start_of(&(address..address + bytes.len() as u64));
        // SAFETY: as in `read`, and there are no references into the sandbox.
        unsafe { start.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
    }
}
