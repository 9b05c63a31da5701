//! The part of the debugger's watch tool that finds the calls of `malloc` and `free` which concern one address.
//!
//! A stop at each of these calls would make a program that allocates much ten times slower. So code before `free`
//! compares the address with the block's bounds. Code before `malloc` saves the size, and code before each return from
//! the file that implements `malloc` compares the address with the result.

mod musl;

use crate::state::{control, level};
use crate::upcalls::functions;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_dbi::{CleanCall, Condition, Flow, Gpr, Inserter, Operand, Progress, Site, read_own_memory, tool_word};
use relive_sys::abi::tls;
use relive_sys::linux::signal::is_own_code;

/// The word that says why a clean call is made. It is 0 for the calls of this module.
pub(super) const SHAPE: usize = 1;
/// The argument and the return address of the thread's last `malloc`.
const SIZE: usize = 2;
const CALLER: usize = 3;

/// The addresses that the code cache has: the watched one or 0, and those of the two functions.
static ADDRESS: AtomicU64 = AtomicU64::new(0);
static FREE: AtomicU64 = AtomicU64::new(0);
static MALLOC: AtomicU64 = AtomicU64::new(0);
/// The address and size of the watched block, if `malloc` has just returned it.
static ALLOCATED: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Takes over the server's request. Returns whether the code cache is out of date.
pub(super) fn update() -> bool {
    let heap = &control::control_block().gdb.heap;
    let [free, malloc, ..] = &heap.functions;
    let mut has_changed = false;
    for (known, wanted) in [(&ADDRESS, &heap.address), (&FREE, free), (&MALLOC, malloc)] {
        has_changed |= known.swap(wanted.load(Relaxed), Relaxed) != wanted.load(Relaxed);
    }
    has_changed
}

/// Whether a stop at `ip` counts as a breakpoint, because it may be this module's.
pub(crate) fn stops_at(ip: u64) -> bool {
    ADDRESS.load(Relaxed) != 0 && ip == FREE.load(Relaxed)
}

/// Returns the address and size of the watched block, if `malloc` has returned it since the last call.
pub(crate) fn take_allocation() -> Option<[u64; 2]> {
    Some(ALLOCATED.each_ref().map(|word| word.swap(0, Relaxed))).filter(|&[block, _]| block != 0)
}

/// Whether [`instrument`] has nothing for this block.
pub(super) fn skips(block: &core::ops::Range<u64>) -> bool {
    ADDRESS.load(Relaxed) == 0 && !block.contains(&MALLOC.load(Relaxed))
}

/// Whether `malloc` may return from the code at `ip`. Below the syscall level the runtime implements it.
fn is_of_malloc(ip: u64) -> bool {
    if level::is_syscall_level() {
        functions::are_in_one_file(ip, MALLOC.load(Relaxed))
    } else {
        is_own_code(ip as usize)
    }
}

pub(super) fn instrument(site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
    // This is needed even without an address, because a scan may start while a thread waits inside `malloc`.
    if site.ip() == MALLOC.load(Relaxed) {
        insert.read(Gpr::RDI);
        let Some(work) = insert.scratch() else { return };
        insert.code().store(tool_word(SIZE), Gpr::RDI);
        insert.code().load(work, Operand::at(Gpr::RSP, 0));
        insert.code().store(tool_word(CALLER), work);
        insert.give_back(work);
    } else if stops_at(site.ip()) {
        // glibc has the size of a block just before it. For musl and relive's own heap the clean call looks it up.
        let is_other = relive_heap::owns(ADDRESS.load(Relaxed) as *const u8) || functions::has_musl();
        check(insert, Gpr::RDI, (!is_other).then_some(Operand::at(Gpr::RDI, -8)));
    } else if ADDRESS.load(Relaxed) != 0 && matches!(site.flow(), Flow::Return(_)) && is_of_malloc(site.ip()) {
        check(insert, Gpr::RAX, Some(tool_word(SIZE)));
    }
}

/// Emits a clean call for the case that the watched address lies in the `size` bytes at `block`, which may be null.
/// Without a size, every block gets the call.
fn check(insert: &mut Inserter<'_, '_>, block: Gpr, size: Option<Operand>) {
    insert.read(block);
    let Some(work) = insert.scratch() else { return };
    insert.clobber_flags();
    // Saving the flags may have spilled it.
    insert.read(block);
    let code = insert.code();
    // This also clears the carry flag.
    code.test_with(block, block);
    if let Some(size) = size {
        let is_null = code.jump_if(Condition::Equal);
        code.constant(work, ADDRESS.load(Relaxed).wrapping_neg());
        code.lea(work, Operand::indexed(Some(block), work, 1, 0));
        code.negate(work);
        code.compare(work, size);
        code.bind(is_null);
    }
    insert.cold_path(if size.is_some() { Condition::Below } else { Condition::NotEqual }, |path| {
        path.write(|code| code.store_immediate(tool_word(SHAPE), 0));
        path.routine(0, work);
    });
    insert.give_back(work);
}

/// Whether `address` lies in `block`, which the program is about to free. That may be any pointer.
pub(crate) fn contains(block: u64, address: u64) -> bool {
    const HEADER_BYTES: u64 = 8;
    const FLAG_BITS: u64 = 7;
    let (pointer, mut word) = (block as *mut u8, [0; 8]);
    if block == 0 || block > address {
        return false;
    }
    if relive_heap::owns(pointer) {
        // SAFETY: the pointer is into the heap's mapped memory, and `usable` rejects one that is no block.
        return read_own_memory(block, &mut word) > 0
            && unsafe { relive_heap::usable(pointer) }.is_ok_and(|bytes| address - block < bytes as u64);
    }
    if functions::has_musl() {
        return musl::end_of_slot(block).is_some_and(|end| address < end);
    }
    read_own_memory(block.wrapping_sub(HEADER_BYTES), &mut word);
    address - block < (u64::from_le_bytes(word) & !FLAG_BITS).saturating_sub(HEADER_BYTES)
}

/// Returns whether the thread has been stopped, and must go on with a single step.
pub(super) fn clean_call(call: &mut CleanCall<'_>) -> bool {
    if stops_at(call.context().ip) {
        let block = call.context().general[usize::from(Gpr::RDI.number())];
        return contains(block, ADDRESS.load(Relaxed)) && call.stop_before_instruction();
    }
    let [result, stack] = [Gpr::RAX, Gpr::RSP].map(|it| call.context().general[usize::from(it.number())]);
    // SAFETY: the thread is at a return, so its stack has a return address.
    let caller = unsafe { (stack as *const u64).read() };
    // The calls that the runtime makes on its own stack have no moment.
    if caller == call.memory().word(CALLER) && tls::get::<{ tls::OUTER }>() == 0 {
        ALLOCATED[0].store(result, Relaxed);
        ALLOCATED[1].store(call.memory().word(SIZE), Relaxed);
        // SAFETY: a clean call runs natively in a translated thread.
        unsafe { Progress::current() }.stop_by(0);
    }
    false
}
