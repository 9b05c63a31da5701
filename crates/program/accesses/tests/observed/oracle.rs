//! The test oracle: finds the accesses of code by single-stepping it natively.
//!
//! The trap flag makes the processor raise `SIGTRAP` after each instruction, and the handler saves the registers. The
//! oracle decodes each instruction and computes its addresses from those registers, without blocks, checks or shadow
//! memory. Most masked instructions, and all gathers and scatters, have their own tests instead.

use crate::observe::Bytes;
use iced_x86::{Decoder, DecoderOptions, Instruction, InstructionInfoFactory, Mnemonic, OpAccess, OpKind, Register};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Registers and instruction pointer between two instructions.
#[derive(Clone, Copy)]
struct Stop {
    general: [u64; 16],
    ip: u64,
    fs: u64,
    masks: [u64; 8],
}

thread_local! {
    static STOPS: Cell<*mut Vec<Stop>> = const { Cell::new(std::ptr::null_mut()) };
}

extern "C" fn on_trap(_signal: i32, _info: *mut libc::siginfo_t, context: *mut libc::ucontext_t) {
    // SAFETY: the kernel passes a valid context, and the list belongs to this thread.
    let (registers, stops) = unsafe { (&(*context).uc_mcontext.gregs, &mut *STOPS.get()) };
    let fs: u64;
    // SAFETY: libc stores the fs base at `fs:[0]`.
    unsafe { std::arch::asm!("mov {}, fs:[0]", out(reg) fs, options(nostack, readonly)) };
    if stops.len() < stops.capacity() {
        stops.push(Stop {
            general: crate::process::INDEX.map(|index| registers[index as usize] as u64),
            ip: registers[libc::REG_RIP as usize] as u64,
            fs,
            // SAFETY: `fpregs` points to the complete `xsave` image in the signal frame.
            masks: unsafe { masks((*context).uc_mcontext.fpregs.cast()) },
        });
    }
}

static MASKS: AtomicUsize = AtomicUsize::new(0);

/// Reads the mask registers from the `xsave` image at `state`.
unsafe fn masks(state: *const u8) -> [u64; 8] {
    const IN_USE: usize = 512;
    const MASKS_IN_USE: u64 = 1 << 5;
    let offset = MASKS.load(Ordering::Relaxed);
    // SAFETY: the caller passes a valid image. The offset comes from `cpuid`, and is zero if there are no mask
    // registers.
    unsafe {
        let in_use = state.add(IN_USE).cast::<u64>().read_unaligned() & MASKS_IN_USE != 0;
        if in_use && offset != 0 { state.add(offset).cast::<[u64; 8]>().read_unaligned() } else { [0; 8] }
    }
}

static TRAPS: Mutex<()> = Mutex::new(());

/// Installs `handler` for `SIGTRAP`, on an alternate stack. The returned guard keeps other tests from replacing it.
pub(crate) fn handle(
    handler: extern "C" fn(i32, *mut libc::siginfo_t, *mut libc::ucontext_t),
) -> MutexGuard<'static, ()> {
    let guard = TRAPS.lock().unwrap_or_else(PoisonError::into_inner);
    let stack = Box::leak(vec![0u8; 1 << 16].into_boxed_slice());
    // SAFETY: the stack is never freed, and the handler has the signature that `SA_SIGINFO` requires.
    unsafe {
        let stack = libc::stack_t { ss_sp: stack.as_mut_ptr().cast(), ss_flags: 0, ss_size: stack.len() };
        assert_eq!(libc::sigaltstack(&raw const stack, std::ptr::null_mut()), 0);
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handler as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        assert_eq!(libc::sigaction(libc::SIGTRAP, &raw const action, std::ptr::null_mut()), 0);
    }
    guard
}

/// Returns the bytes that `run` accesses while it has the trap flag set, and the number of instructions stepped.
pub(crate) fn watch(run: impl FnOnce()) -> (Bytes, usize) {
    MASKS.store(std::arch::x86_64::__cpuid_count(0xD, 5).ebx as usize, Ordering::Relaxed);
    let traps = handle(on_trap);
    let mut stops = Vec::with_capacity(2_000_000);
    STOPS.set(&raw mut stops);
    run();
    STOPS.set(std::ptr::null_mut());
    drop(traps);
    assert!(stops.len() < stops.capacity(), "the code is too long for this");
    let (mut bytes, mut factory) = (Bytes::default(), InstructionInfoFactory::new());
    for stop in &stops {
        access(stop, &mut bytes, &mut factory);
    }
    (bytes.settled(), stops.len())
}

fn access(stop: &Stop, bytes: &mut Bytes, factory: &mut InstructionInfoFactory) {
    // SAFETY: the processor executed this address, and the code is followed by more code or by the rest of its page.
    let code = unsafe { std::slice::from_raw_parts(stop.ip as *const u8, 15) };
    let instruction = Decoder::with_ip(64, code, stop.ip, DecoderOptions::NONE).decode();
    assert!(!instruction.is_invalid(), "{code:x?}");
    let repeated =
        instruction.is_string_instruction() && (instruction.has_rep_prefix() || instruction.has_repne_prefix());
    // The processor traps after each iteration of a `rep` instruction.
    if repeated && stop.general[1] == 0 {
        return;
    }
    let locked = instruction.has_lock_prefix()
        || instruction.mnemonic() == Mnemonic::Xchg && instruction.op0_kind() == OpKind::Memory
        || instruction.mnemonic() == Mnemonic::Xchg && instruction.op1_kind() == OpKind::Memory;
    for memory in factory.info(&instruction).used_memory() {
        let writes = match memory.access() {
            OpAccess::None | OpAccess::NoMemAccess => continue,
            OpAccess::Read | OpAccess::CondRead => false,
            _ => true,
        };
        if implicit(&instruction, writes) || memory.segment() == Register::FS && memory.displacement() == 0x28 {
            continue;
        }
        let size = if repeated { instruction.memory_size() } else { memory.memory_size() };
        let at = memory
            .virtual_address(0, |register, _, _| {
                Some(match register {
                    Register::FS => stop.fs,
                    segment if segment.is_segment_register() => 0,
                    register => {
                        let value = stop.general[register.full_register().number()];
                        let bits = register.size() * 8;
                        if bits == 64 { value } else { value & ((1 << bits) - 1) }
                    }
                })
            })
            .expect("no vector of indices");
        if locked {
            bytes.read.extend(at..at + size.size() as u64);
        }
        let set = match (locked, writes) {
            (true, _) => &mut bytes.locked,
            (_, true) => &mut bytes.written,
            _ => &mut bytes.read,
        };
        assert_ne!(size.size(), 0, "{instruction:?} has a test of its own");
        if instruction.op_mask() == Register::None {
            set.extend(at..at + size.size() as u64);
            continue;
        }
        assert!(is_by_element(&instruction), "{instruction:?} has a test of its own");
        let (mask, element) = (stop.masks[instruction.op_mask().number()], size.element_size() as u64);
        for lane in (0..size.size() as u64 / element).filter(|lane| mask >> lane & 1 != 0) {
            set.extend(at + lane * element..at + (lane + 1) * element);
        }
    }
}

/// Whether each mask bit selects one element in memory. Covers only the instructions that libc uses.
fn is_by_element(instruction: &Instruction) -> bool {
    use Mnemonic as M;
    matches!(instruction.mnemonic(), M::Vmovdqu8 | M::Vmovdqu16 | M::Vpcmpub | M::Vpcmpeqb | M::Vpcmpb | M::Vpsubb)
}

/// Whether the access is an implicit stack access or a prefetch.
fn implicit(instruction: &Instruction, writes: bool) -> bool {
    use Mnemonic as M;
    match instruction.mnemonic() {
        M::Push | M::Pushfq | M::Call => writes,
        M::Pop | M::Popfq | M::Ret => !writes,
        M::Leave | M::Enter | M::Prefetchw | M::Prefetcht0 | M::Prefetcht1 | M::Prefetcht2 | M::Prefetchnta => true,
        _ => false,
    }
}
