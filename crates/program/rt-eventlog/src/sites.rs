//! Numbers the call sites of a process, and logs a copy of the stack for each, which the launcher unwinds.
//!
//! The return address of an intercepted call often lies in a library or a wrapper, such as `std::lock_guard`, and only
//! a caller further out means something to the user. Unwinding at each event would be too slow. So a site is identified
//! by a hash of the code addresses near the top of the stack.

use super::thread_log::{RECENT_SITES, RecentSite};
use super::{LOG, append_note};
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicPtr, AtomicU64, AtomicUsize};
use relive_eventlog::{Op, Record};
use relive_rt::scheduler::is_in_last_runs;
use relive_rt::state::checked_memory;
use relive_rt::state::level::is_syscall_level;
use relive_rt::state::thread::Thread;
use relive_sys::abi::caller_frame::CallerRegisters;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::signal::{Context, is_own_code};
use relive_sys::linux::{maps, syscall};

/// The slots of the table of sites. Half of them may be used; after that, new sites are unknown.
const SLOTS: usize = 1 << 15;
/// The most code mappings that a process may have. Sites in further ones have no name.
const MODULES_MAX: usize = 1024;
/// How many words of the stack identify a site. A system call is reached through more and larger frames.
const CALL_WORDS: usize = u64::BITS as usize;
const SYSCALL_WORDS: usize = 256;
/// Without a runtime stack, the runtime's own frames lie on the program's stack and take up to this many words.
const OWN_WORDS: usize = 192;
/// How many words of the stack are logged for a new site.
const SAVED_WORDS: usize = 768;
/// A thread's last events are those that a deadlock report shows. Their sites are identified by this many words, and all
/// of those are logged, so that the stack reaches the user's code through the frames of a lock library.
const LAST_EVENTS: u64 = 16;
const DEEP_WORDS: usize = 2048;

/// rip, rsp, rbp, rbx and r12 to r15.
type Registers = [u64; 8];

/// The sites and code mappings of the process. It starts as zeros.
struct Table {
    hashes: [AtomicU64; SLOTS],
    sites: AtomicUsize,
    /// The start and end of each code mapping, and their number.
    modules: [[AtomicU64; 2]; MODULES_MAX],
    module_count: AtomicUsize,
    /// One bit for each remainder of a code page's number. It rejects most stack words with one load.
    code_pages: [AtomicU64; CODE_PAGE_BITS / 64],
}

const CODE_PAGE_BITS: usize = 1 << 18;

static TABLE: AtomicPtr<Table> = AtomicPtr::new(core::ptr::null_mut());

fn table() -> Option<&'static Table> {
    // SAFETY: the pointer is null or a mapping of the table's size, which is never removed.
    unsafe { TABLE.load(Acquire).as_ref() }
}

/// Gives the process an empty table, and logs its code mappings.
pub(super) fn start_process(thread: &Thread) {
    let address = syscall::mmap(size_of::<Table>(), syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
    TABLE.store(usize::try_from(address).unwrap_or(0) as *mut Table, Release);
    if let Some(table) = table() {
        runtime_stack::with_room(|| table.log_new_modules(thread));
    }
}

/// The site of the intercepted call that returns to `pc`, or of the system call that the thread is making.
#[inline]
pub(super) fn of_call(thread: &Thread, pc: usize, op: Op) -> u64 {
    let words = match op {
        // These are not events, so a thread may make any number of them after its last one.
        Op::Syscall | Op::FutexWake => SYSCALL_WORDS,
        // The syscall level has hardly any events.
        _ if thread.replay.is_cut_off_within(LAST_EVENTS) && (!is_syscall_level() || is_in_last_runs(thread)) => {
            DEEP_WORDS
        }
        Op::FutexWait => SYSCALL_WORDS,
        _ => CALL_WORDS,
    };
    if thread.serial.is_on()
        && let Some(context) = relive_rt::state::level::program_registers()
    {
        return find(thread, if pc == 0 { context.ip } else { pc as u64 }, &unwind_registers(&context), words);
    }
    let Some(left) = runtime_stack::program_stack_pointer() else {
        return of_own_frame(thread, pc, words + OWN_WORDS);
    };
    // SAFETY: the thread has left the program's stack there, and has not returned.
    let saved = unsafe { CallerRegisters::at(left) };
    let [r15, r14, r13, r12, rbx] = saved.callee_saved;
    // The unwinder expects an address inside the current instruction, which is the call.
    let registers = [saved.return_address - 1, left + 16, saved.frame_pointer, rbx, r12, r13, r14, r15];
    find(thread, pc as u64, &registers.map(|word| word as u64), words)
}

/// Starts at the runtime's current frame, which the launcher unwinds like any other.
#[inline(never)]
fn of_own_frame(thread: &Thread, pc: usize, words: usize) -> u64 {
    let mut registers: Registers = [0; 8];
    // SAFETY: the instructions only store registers into the array.
    unsafe {
        core::arch::asm!(
            "lea rax, [rip]", "mov [rdi], rax", "mov [rdi + 8], rsp", "mov [rdi + 16], rbp", "mov [rdi + 24], rbx",
            "mov [rdi + 32], r12", "mov [rdi + 40], r13", "mov [rdi + 48], r14", "mov [rdi + 56], r15",
            in("rdi") registers.as_mut_ptr(), out("rax") _, options(nostack),
        );
    }
    // Prevents a tail call, which would overwrite the frame that the registers describe.
    core::hint::black_box(find(thread, pc as u64, &registers, words))
}

/// The site at which a signal has interrupted the thread.
pub(super) fn of_context(thread: &Thread, context: &Context) -> u64 {
    // The signal of `abort` arrives in the runtime, which has made the system call.
    if is_own_code(context.pc()) && runtime_stack::program_stack_pointer().is_some() {
        return of_call(thread, 0, Op::Syscall);
    }
    find(thread, context.pc() as u64, &context.unwind_registers(), CALL_WORDS)
}

/// The site of the instruction before which the translator has stopped the thread.
pub(super) fn of_instruction(thread: &Thread, context: &relive_dbi::Context) -> u64 {
    find(thread, context.ip, &unwind_registers(context), SYSCALL_WORDS)
}

fn unwind_registers(context: &relive_dbi::Context) -> Registers {
    let [_, _, _, rbx, rsp, rbp, .., r12, r13, r14, r15] = context.general;
    [context.ip, rsp, rbp, rbx, r12, r13, r14, r15]
}

const ODD: u64 = 0x9E37_79B9_7F4A_7C15;

#[inline(always)]
fn mix(hash: u64, word: u64) -> u64 {
    (hash.rotate_left(29) ^ word).wrapping_mul(ODD)
}

/// # Safety
/// The word must be readable. Other threads may write to it.
#[inline(always)]
unsafe fn stack_word(top: usize, index: usize) -> u64 {
    // SAFETY: guaranteed by the caller.
    unsafe { (top as *const u64).add(index).read_volatile() }
}

/// Most events repeat a recent site, and checking its few code addresses is cheaper than looking for them again.
#[inline]
fn find(thread: &Thread, pc: u64, registers: &Registers, words: usize) -> u64 {
    let top = registers[1] as usize & !7;
    let seed = mix(registers[0], pc);
    let position = (mix(seed, top as u64) >> 32) as usize % RECENT_SITES;
    let recent = LOG.of(thread).recent_sites[position].get();
    if recent.top == top && words == CALL_WORDS {
        let (mut hash, mut left) = (seed, recent.code_words);
        while left != 0 {
            // SAFETY: the word was on this stack when it last had the same top.
            hash = mix(hash, unsafe { stack_word(top, left.trailing_zeros() as usize) });
            left &= left - 1;
        }
        if hash == recent.hash {
            return recent.site;
        }
    }
    let Some(table) = table() else { return 0 };
    let (mut hash, mut code_words) = (seed, 0);
    for index in 0..readable_words(thread, top, words) {
        // SAFETY: the word is readable.
        let word = unsafe { stack_word(top, index) };
        if table.may_be_code(word) && !is_own_code(word as usize) {
            (hash, code_words) = (mix(hash, word), code_words | 1 << (index % CALL_WORDS));
        }
    }
    // A site with few words must not stand in for one with many.
    let key = if words < DEEP_WORDS { hash } else { mix(hash, 1) };
    let site = table.number(thread, key | 1, pc, registers, words.clamp(SAVED_WORDS, DEEP_WORDS));
    if words == CALL_WORDS {
        LOG.of(thread).recent_sites[position].set(RecentSite { site, top, code_words, hash });
    }
    site
}

/// How many of the `wanted` words at `top` certainly belong to the stack. The memory above a stack may be readable now,
/// and become another thread's guard page at any moment.
fn readable_words(thread: &Thread, top: usize, wanted: usize) -> usize {
    const STEP_BYTES_MAX: usize = 16 << 20;
    let (own, page) = (&mut LOG.of(thread).own_stack.borrow_mut(), top / PAGE * PAGE);
    let is_readable = |page| checked_memory::read(page, &mut [0]);
    // A guard page separates the stack of a coroutine or a signal handler from the thread's own.
    if page < own.start && own.start - page <= STEP_BYTES_MAX && (page..own.start).step_by(PAGE).all(is_readable) {
        own.start = page;
    }
    let end = if own.contains(&top) { own.end } else { page + PAGE };
    // A crash may have left any value in the stack pointer.
    if own.contains(&top) || is_readable(page) { wanted.min((end - top) / 8) } else { 0 }
}

/// Copies words from `top` on, up to the first page that cannot be read. Returns their number.
fn copy_stack(top: usize, into: &mut [u64]) -> usize {
    let mut copied = 0;
    while copied < into.len() {
        let address = top.wrapping_add(copied * 8);
        let count = ((PAGE - address % PAGE) / 8).min(into.len() - copied);
        // SAFETY: the bytes of `count` words of `into`, for which any value is valid.
        let bytes = unsafe { core::slice::from_raw_parts_mut(into[copied..].as_mut_ptr().cast(), count * 8) };
        if !checked_memory::read(address, bytes) {
            break;
        }
        copied += count;
    }
    copied
}

impl Table {
    #[inline(always)]
    fn may_be_code(&self, word: u64) -> bool {
        let bit = (word as usize / PAGE) % CODE_PAGE_BITS;
        self.code_pages[bit / 64].load(Relaxed) >> (bit % 64) & 1 != 0 && self.is_code(word)
    }

    fn is_code(&self, word: u64) -> bool {
        let modules = &self.modules[..self.module_count.load(Acquire).min(MODULES_MAX)];
        modules.iter().any(|[start, end]| (start.load(Relaxed)..end.load(Relaxed)).contains(&word))
    }

    /// The number of the site with this hash, which is not 0. Logs a new site with `words` of the stack.
    fn number(&self, thread: &Thread, hash: u64, pc: u64, registers: &Registers, words: usize) -> u64 {
        let mut slot = (hash >> 32) as usize % SLOTS;
        loop {
            match self.hashes[slot].load(Relaxed) {
                found if found == hash => return slot as u64 + 1,
                0 if self.sites.load(Relaxed) >= SLOTS / 2 => return 0,
                0 if self.hashes[slot].compare_exchange(0, hash, Relaxed, Relaxed).is_ok() => {
                    runtime_stack::with_room(|| self.log_site(thread, slot as u64 + 1, pc, registers, words));
                    return slot as u64 + 1;
                }
                0 => {}
                _ => slot = (slot + 1) % SLOTS,
            }
        }
    }

    #[cold]
    #[inline(never)]
    #[expect(clippy::large_stack_arrays, reason = "the caller provides a runtime stack")]
    fn log_site(&self, thread: &Thread, site: u64, pc: u64, registers: &Registers, words: usize) {
        // The program may have loaded a library. Its addresses can be anywhere on the stack, so look again now and then.
        if (self.sites.fetch_add(1, Relaxed) + 1).is_power_of_two() || pc != 0 && !self.is_code(pc) {
            self.log_new_modules(thread);
        }
        let mut saved = [0u64; size_of::<Registers>() / 8 + DEEP_WORDS];
        let (head, stack) = saved.split_at_mut(registers.len());
        head.copy_from_slice(registers);
        let words = copy_stack(registers[1] as usize & !7, &mut stack[..words]);
        // SAFETY: the bytes of initialised words.
        let payload = unsafe { core::slice::from_raw_parts(saved.as_ptr().cast(), (registers.len() + words) * 8) };
        append_note(thread, Record { site, object: pc, payload, ..Record::new(Op::Site) });
    }

    /// Two threads may both log a mapping, which does no harm.
    #[inline(never)]
    fn log_new_modules(&self, thread: &Thread) {
        maps::each_file_of_code(|range, offset, path| {
            let (start, end) = (range.start as u64, range.end as u64);
            if self.is_code(start) {
                return;
            }
            let Some(module) = self.modules.get(self.module_count.fetch_add(1, Release)) else { return };
            module[0].store(start, Relaxed);
            module[1].store(end, Relaxed);
            for bit in (range.start / PAGE..range.end / PAGE).map(|page| page % CODE_PAGE_BITS) {
                self.code_pages[bit / 64].fetch_or(1 << (bit % 64), Relaxed);
            }
            let payload = path.strip_suffix(&[0]).unwrap_or(path);
            append_note(
                thread,
                Record { object: start, key: end, detail: offset as u64, payload, ..Record::new(Op::Module) },
            );
        });
    }
}
