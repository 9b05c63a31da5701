//! Builds signal frames, and returns from them.
//!
//! A frame has the kernel's layout, but its bytes depend only on the program's registers. The kernel's also show which
//! registers the processor happens to know to be zero, and their size depends on the machine.

use super::actions::{self, AlternateStack};
use super::memory::{Outcome, Plain, load, store};
use super::task::Task;
use super::{RAX, RDI, RDX, RSI, RSP, from_ucontext, leaves};
use crate::gate::schedule::direct;
use crate::state::checked_memory;
use core::ops::Range;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_dbi::{Context, Fault};
use relive_sys::abi::cpuid::emulate_xgetbv;
use relive_sys::linux::action::Action;
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::constants::{SA_ONSTACK, SA_RESTORER};
use relive_sys::linux::signal::{self, Info};

/// Offsets in an `xsave` image.
const MXCSR: usize = 24;
const SOFTWARE: usize = 464;
const IN_USE: usize = 512;
const AVX_END: usize = 832;
const AVX_512_END: usize = 2688;
const AVX_512: u64 = 0xE0;
/// The kernel marks the two ends of an image with these.
const MAGIC: [u32; 2] = [0x4650_5853, 0x4650_5845];
const INITIAL_X87: [u8; 5] = [0x7F, 3, 0, 0, 0];
const INITIAL_MXCSR: u32 = 0x1F80;
const RED_ZONE: u64 = 128;
const DIRECTION_FLAG: u64 = 1 << 10;

type Vectors = [u8; AVX_512_END + 4];

#[derive(Clone, Copy)]
#[repr(C)]
struct Frame {
    restorer: usize,
    saved: signal::Context,
    info: Info,
}

// SAFETY: the three fields consist of integers, and their sizes are multiples of eight.
unsafe impl Plain for Frame {}

/// The components of the vector state that the program knows about, and the size of their image.
fn known_components() -> (u64, usize) {
    let known = emulate_xgetbv(leaves()) & (7 | AVX_512);
    (known, if known & AVX_512 == 0 { AVX_END } else { AVX_512_END })
}

fn place_of(component: usize) -> Range<usize> {
    /// `cpuid` is slow in a virtual machine.
    static PLACES: [AtomicU64; 8] = [const { AtomicU64::new(0) }; 8];
    if component < 2 {
        return if component == 0 { 32..160 } else { 160..416 };
    }
    if PLACES[component].load(Relaxed) == 0 {
        let answer = core::arch::x86_64::__cpuid_count(0xD, component as u32);
        PLACES[component].store(u64::from(answer.ebx) << 32 | u64::from(answer.ebx + answer.eax), Relaxed);
    }
    let place = PLACES[component].load(Relaxed);
    (place >> 32) as usize..place as u32 as usize
}

fn components(set: u64) -> impl Iterator<Item = usize> {
    (0..8).filter(move |component| set >> component & 1 != 0)
}

/// Runs `work` on the image from which the translator restores the calling thread's vector registers.
fn with_vectors<R>(work: impl FnOnce(&mut Vectors) -> R) -> R {
    // SAFETY: the image is larger than this, and nothing else uses it while the runtime runs.
    work(unsafe { &mut *(direct::vectors_address() as *mut Vectors) })
}

fn put(image: &mut Vectors, at: usize, words: &[u32]) {
    image[at..].as_chunks_mut().0.iter_mut().zip(words).for_each(|(place, word)| *place = word.to_le_bytes());
}

fn save_vectors(live: &Vectors) -> Vectors {
    let (known, bytes) = known_components();
    let mut image = [0; _];
    for place in components(known & u64::from(live[IN_USE])).map(place_of) {
        image[place.clone()].copy_from_slice(&live[place]);
    }
    // The address of the last x87 instruction lies in the code cache, and is left out.
    image[..5].copy_from_slice(if live[IN_USE] & 1 == 0 { &INITIAL_X87 } else { &live[..5] });
    put(&mut image, MXCSR, &[u32::from_le_bytes([live[MXCSR], live[MXCSR + 1], 0, 0]), 0xFFFF]);
    put(&mut image, SOFTWARE, &[MAGIC[0], bytes as u32 + 4, known as u32, 0, bytes as u32]);
    put(&mut image, IN_USE, &[known as u32]);
    put(&mut image, bytes, &[MAGIC[1]]);
    image
}

fn reset_vectors(live: &mut Vectors) {
    live[IN_USE] = 0;
    put(live, MXCSR, &[INITIAL_MXCSR]);
}

fn restore_vectors(live: &mut Vectors, address: usize) -> Outcome<()> {
    let (known, bytes) = known_components();
    let mut image: Vectors = [0; _];
    reset_vectors(live);
    if address == 0 {
        return Ok(());
    }
    checked_memory::read(address, &mut image[..bytes]).then_some(()).ok_or(EFAULT)?;
    let is_extended = image[SOFTWARE..].starts_with(&MAGIC[0].to_le_bytes());
    live[..MXCSR + 2].copy_from_slice(&image[..MXCSR + 2]);
    for component in components(if is_extended { known & u64::from(image[IN_USE]) } else { 3 }) {
        let saved = &image[place_of(component)];
        live[place_of(component)].copy_from_slice(saved);
        // Some processors run SSE code slowly while they take the upper halves to be in use.
        let is_initial = saved.iter().all(|&byte| byte == 0) && (component != 0 || image[..5] == INITIAL_X87);
        live[IN_USE] |= u8::from(!is_initial) << component;
    }
    Ok(())
}

/// Builds the frame for a signal, and takes the thread to the handler.
pub(super) fn enter(
    task: &Task,
    context: &mut Context,
    signal: &Fault,
    [handler, flags, restorer, _]: Action,
) -> Outcome<()> {
    let stack = task.state.stack.get();
    let pointer = context.general[RSP];
    let switches = flags & SA_ONSTACK != 0 && stack.bytes != 0 && !stack.is_in_use(pointer.wrapping_sub(RED_ZONE));
    let top = if switches { stack.base.wrapping_add(stack.bytes) } else { pointer.wrapping_sub(RED_ZONE) };
    let bytes = known_components().1 + 4;
    let vectors = top.wrapping_sub(bytes as u64) & !63;
    let start = (vectors.wrapping_sub(size_of::<Frame>() as u64) & !15).wrapping_sub(8);
    let overflows = (switches || stack.is_in_use(pointer)) && start <= stack.base;
    let image = with_vectors(|live| save_vectors(live));
    if overflows || flags & SA_RESTORER == 0 || !checked_memory::write(vectors as usize, &image[..bytes]) {
        return Err(EFAULT);
    }
    let mut saved = signal::Context::new(&context.general, context.flags, context.ip, vectors);
    saved.mask = task.state.mask.get();
    saved.set_altstack(stack.describe(0));
    let [error, trap, _, address] = signal.details;
    for (index, word) in (Fault::FIRST_DETAIL..).zip([error, trap, saved.mask, address]) {
        saved.set_register(index, word);
    }
    store(start as usize, &Frame { restorer, saved, info: signal.info })?;
    if stack.disarms {
        task.state.stack.take();
    }
    with_vectors(reset_vectors);
    context.general[RAX] = 0;
    context.general[RSP] = start;
    context.general[RDI] = signal.info.number as u64;
    context.general[RSI] = start + core::mem::offset_of!(Frame, info) as u64;
    context.general[RDX] = start + core::mem::offset_of!(Frame, saved) as u64;
    context.flags &= !DIRECTION_FLAG;
    context.ip = handler as u64;
    Ok(())
}

/// Emulates `rt_sigreturn`.
pub(super) fn leave(task: &Task, context: &mut Context) -> Outcome<()> {
    let saved: signal::Context = load(context.general[RSP] as usize)?;
    with_vectors(|live| restore_vectors(live, saved.vectors_address() as usize))?;
    *context = from_ucontext(saved);
    // The kernel ignores this error too.
    let _ = AlternateStack::change(task, saved.altstack(), context.general[RSP]);
    actions::set_mask(task, saved.mask);
    Ok(())
}
