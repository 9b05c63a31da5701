//! The `xsave` image of a signal frame.
//!
//! Its components and their offsets are those of the recorded `cpuid`, so a replay builds the same bytes on another
//! processor. The translator has saved the vector registers in the layout of this one. It leaves the *resident* components,
//! PKRU and AMX, in the processor.

use crate::scheduler::direct;
use crate::state::checked_memory;
use crate::syscall_level::memory::Outcome;
use crate::syscall_level::{follows_kernel_rules, leaves};
use core::arch::asm;
use core::ops::Range;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_sys::abi::cpuid::{emulate_cpuid, enabled_state};
use relive_sys::linux::constants::neg_errno::EFAULT;

/// Offsets in an image.
const MXCSR: usize = 24;
const SOFTWARE: usize = 464;
const COMPONENTS: usize = SOFTWARE + 8;
const IN_USE: usize = 512;
const HEADER_END: usize = 576;
const AVX_END: usize = 832;
const AVX_512_END: usize = 2688;
const AMX_END: usize = 11_008;
/// The numbers of components, and sets of them.
const PKRU: usize = 9;
const TILE_CONFIGURATION: usize = 17;
const TILE_DATA: usize = 18;
const X87_AND_SSE: u32 = 3;
const AVX_512: u32 = 0xE0;
const VECTORS: u32 = 7 | AVX_512;
const AMX: u32 = 1 << TILE_CONFIGURATION | 1 << TILE_DATA;
const RESIDENT: u32 = 1 << PKRU | AMX;
/// The kernel marks the two ends of an image with these.
const MAGIC: [u32; 2] = [0x4650_5853, 0x4650_5845];
const INITIAL_X87: [u8; 5] = [0x7F, 3, 0, 0, 0];
const INITIAL_MXCSR: u32 = 0x1F80;
/// What Linux gives a new process and a handler: only key 0 may be accessed.
const INITIAL_PKRU: u32 = 0x5555_5554;

#[repr(C, align(64))]
pub(super) struct Image(pub(super) [u8; AMX_END + 4]);

impl Image {
    pub(super) const EMPTY: Self = Self([0; _]);
}

/// The components that the recording processor had.
fn known() -> u32 {
    enabled_state(leaves()) as u32 & if follows_kernel_rules() { VECTORS | RESIDENT } else { VECTORS }
}

/// The components that this processor has.
fn present() -> u32 {
    let low;
    // SAFETY: the translator needs `xsave`, so `xgetbv` is available.
    unsafe { asm!("xgetbv", in("ecx") 0, out("eax") low, out("edx") _, options(nomem, nostack, preserves_flags)) };
    low
}

/// Where a component lies, if `describe` gives the size and the offset from leaf 0xD of `cpuid`.
fn place(component: usize, describe: impl FnOnce() -> [u32; 2]) -> Range<usize> {
    match component {
        0 => 32..160,
        1 => 160..416,
        _ => {
            let [bytes, start] = describe().map(|word| word as usize);
            if start >= HEADER_END && start + bytes <= AMX_END { start..start + bytes } else { 0..0 }
        }
    }
}

fn recorded_place(component: usize) -> Range<usize> {
    place(component, || {
        let [bytes, start, ..] = emulate_cpuid(leaves(), 0xD, component as u32);
        [bytes, start]
    })
}

fn live_place(component: usize) -> Range<usize> {
    /// `cpuid` is slow in a virtual machine.
    static PLACES: [AtomicU64; TILE_DATA + 1] = [const { AtomicU64::new(0) }; _];
    place(component, || {
        if PLACES[component].load(Relaxed) == 0 {
            let answer = core::arch::x86_64::__cpuid_count(0xD, component as u32);
            PLACES[component].store(u64::from(answer.ebx) << 32 | u64::from(answer.eax), Relaxed);
        }
        let both = PLACES[component].load(Relaxed);
        [both as u32, (both >> 32) as u32]
    })
}

fn each(set: u32) -> impl Iterator<Item = usize> {
    (0..=TILE_DATA).filter(move |component| set >> component & 1 != 0)
}

/// The size of a frame's image with these components, without the mark at its end.
fn size_with(set: u32) -> usize {
    if follows_kernel_rules() {
        each(set).map(|component| recorded_place(component).end).fold(HEADER_END, usize::max)
    } else if set & AVX_512 == 0 {
        AVX_END
    } else {
        AVX_512_END
    }
}

/// Runs `work` on the image from which the translator restores the calling thread's vector registers.
fn with_saved<R>(work: impl FnOnce(&mut [u8]) -> R) -> R {
    // SAFETY: the image is larger than this, and nothing else uses it while the runtime runs.
    work(unsafe { core::slice::from_raw_parts_mut(direct::vectors_address() as *mut u8, AVX_512_END) })
}

fn word(image: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(core::array::from_fn(|index| image[at + index]))
}

fn put(image: &mut [u8], at: usize, words: &[u32]) {
    image[at..].as_chunks_mut().0.iter_mut().zip(words).for_each(|(place, word)| *place = word.to_le_bytes());
}

fn copy(from: &[u8], to: &mut [u8]) {
    let bytes = from.len().min(to.len());
    to[..bytes].copy_from_slice(&from[..bytes]);
}

/// Copies those of the components `set` that are in use from an image of this processor into a frame's.
fn export(set: u32, live: &[u8], frame: &mut [u8]) {
    for component in each(set & word(live, IN_USE)) {
        copy(&live[live_place(component)], &mut frame[recorded_place(component)]);
    }
}

/// The inverse of [`export`]. `live` must have none of the components in use.
fn import(set: u32, frame: &[u8], live: &mut [u8]) {
    for component in each(set & present()) {
        let saved = &frame[recorded_place(component)];
        copy(saved, &mut live[live_place(component)]);
        // Some processors run SSE code slowly while they take the upper halves to be in use.
        let is_initial = saved.iter().all(|&byte| byte == 0) && (component != 0 || frame[..5] == INITIAL_X87);
        let in_use = word(live, IN_USE) | u32::from(!is_initial) << component;
        put(live, IN_USE, &[in_use]);
    }
}

/// Stores the resident components in `frame`, and returns those that belong there.
fn save_resident(frame: &mut [u8]) -> u32 {
    let known = known() & RESIDENT;
    let mut live = Image::EMPTY;
    // SAFETY: the image is aligned, and has room for these components.
    unsafe { asm!("xsave64 [{}]", in(reg) &raw mut live, in("eax") known, in("edx") 0, options(nostack)) };
    export(known, &live.0, frame);
    if known & !present() & 1 << PKRU != 0 {
        copy(&INITIAL_PKRU.to_le_bytes(), &mut frame[recorded_place(PKRU)]);
    }
    // Tiles take 8 KB. They are all zero unless a palette is chosen, in the first byte of their configuration.
    let has_tiles = known & AMX == AMX && frame[recorded_place(TILE_CONFIGURATION)].first().is_some_and(|&it| it != 0);
    if has_tiles { known } else { known & !AMX }
}

/// Loads the resident components `set` from `frame`, and gives the others their initial state.
fn restore_resident(set: u32, frame: &[u8]) {
    let known = known() & RESIDENT & present();
    let mut live = Image::EMPTY;
    import(set & known, frame, &mut live.0);
    if known & !set & 1 << PKRU != 0 {
        copy(&INITIAL_PKRU.to_le_bytes(), &mut live.0[live_place(PKRU)]);
        let in_use = word(&live.0, IN_USE) | 1 << PKRU;
        put(&mut live.0, IN_USE, &[in_use]);
    }
    // SAFETY: the image is aligned, its header names only components of this processor, and the runtime uses none of them.
    unsafe { asm!("xrstor64 [{}]", in(reg) &raw const live, in("eax") known, in("edx") 0, options(nostack)) };
}

/// Fills an empty image with the calling thread's state, and returns its size.
pub(super) fn save(Image(frame): &mut Image) -> usize {
    let set = known() & VECTORS | save_resident(frame);
    with_saved(|live| finish(set, live, frame))
}

/// Like [`save`], for a snapshot of the thread whose image the translator has saved at `address`. The resident components of
/// another thread are out of reach, so the caller gives its PKRU.
///
/// # Safety
/// That thread must be between two runs.
pub(in crate::syscall_level) unsafe fn of_thread(address: u64, key_rights: Option<u32>) -> alloc::vec::Vec<u8> {
    let mut frame = alloc::vec![0; size_of::<Image>()];
    // SAFETY: guaranteed by the caller.
    let live = unsafe { core::slice::from_raw_parts(address as *const u8, AVX_512_END) };
    let mut set = known() & VECTORS;
    if let Some(rights) = key_rights {
        copy(&rights.to_le_bytes(), &mut frame[recorded_place(PKRU)]);
        set |= known() & 1 << PKRU;
    }
    let bytes = finish(set, live, &mut frame);
    // `xsavec` shows the program whether a component that is all zero counts as in use.
    put(&mut frame, IN_USE, &[set & (word(live, IN_USE) | RESIDENT)]);
    frame.truncate(bytes);
    frame
}

/// Gives the calling thread the result of [`of_thread`].
pub(in crate::syscall_level) fn restore_from(saved: &[u8]) -> Outcome<()> {
    let mut frame = saved.to_vec();
    frame.resize(size_of::<Image>(), 0);
    restore(frame.as_ptr().expose_provenance())?;
    with_saved(|live| live[IN_USE] |= frame[IN_USE] & (known() & present() & VECTORS) as u8);
    Ok(())
}

/// Completes a `frame` with the components `set`, and returns its size.
fn finish(set: u32, live: &[u8], frame: &mut [u8]) -> usize {
    export(set & VECTORS, live, frame);
    // The address of the last x87 instruction lies in the code cache, and is left out.
    frame[..5].copy_from_slice(if live[IN_USE] & 1 == 0 { &INITIAL_X87 } else { &live[..5] });
    put(frame, MXCSR, &[word(live, MXCSR) & 0xFFFF, 0xFFFF]);
    let bytes = size_with(set);
    put(frame, SOFTWARE, &[MAGIC[0], bytes as u32 + 4, set, 0, bytes as u32]);
    put(frame, IN_USE, &[set]);
    put(frame, bytes, &[MAGIC[1]]);
    bytes + 4
}

fn reset_saved(live: &mut [u8]) {
    live[IN_USE] = 0;
    put(live, MXCSR, &[INITIAL_MXCSR]);
}

/// Gives the calling thread the state with which a handler starts.
pub(super) fn reset() {
    with_saved(reset_saved);
    restore_resident(0, &[]);
}

/// Gives the calling thread the state of the program's image at `address`, which may be 0.
pub(super) fn restore(address: usize) -> Outcome<()> {
    with_saved(reset_saved);
    if address == 0 {
        restore_resident(0, &[]);
        return Ok(());
    }
    let mut image = Image::EMPTY;
    let (frame, known) = (&mut image.0, known());
    let read = |into: &mut [u8]| checked_memory::read(address, into).then_some(()).ok_or(EFAULT);
    read(&mut frame[..size_with(known & !AMX)])?;
    let is_extended = word(frame, SOFTWARE) == MAGIC[0];
    let set = if is_extended { known & word(frame, IN_USE) & (word(frame, COMPONENTS) | !AMX) } else { X87_AND_SSE };
    if set & AMX != 0 {
        read(&mut frame[..size_with(set)])?;
    }
    with_saved(|live| {
        live[..MXCSR + 2].copy_from_slice(&frame[..MXCSR + 2]);
        import(set & VECTORS, frame, live);
    });
    restore_resident(set, frame);
    Ok(())
}
