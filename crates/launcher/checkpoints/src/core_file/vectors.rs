//! A thread's x87, SSE, AVX and AVX-512 registers, as the `xsave` image of a core file.
//!
//! The image always has Intel's offsets, because many debuggers know no others.

use crate::memory::Memory;
use iced_x86::Register;
use std::arch::x86_64::__cpuid_count;
use std::ops::Range;

/// An image begins with the layout of `fxsave`.
pub(super) const LEGACY_BYTES: usize = 512;
const MXCSR: Range<usize> = 24..32;
/// Where Linux says which components an image has room for.
const ENABLED: usize = 464;
/// Where the processor says which components are not in their initial state. It need not write the others.
const IN_USE: usize = 512;
const HEADER_END: usize = 576;
const INITIAL_X87_CONTROL: [u8; 2] = [0x7F, 3];
/// The number and the place of each component.
const COMPONENTS: [(u32, Range<usize>); 6] =
    [(0, 0..160), (1, 160..416), (2, 576..832), (5, 1088..1152), (6, 1152..1664), (7, 1664..2688)];

/// The components that this machine has.
fn components() -> &'static [(u32, Range<usize>)] {
    if is_x86_feature_detected!("avx512f") {
        &COMPONENTS
    } else if is_x86_feature_detected!("avx") {
        &COMPONENTS[..3]
    } else {
        &COMPONENTS[..2]
    }
}

/// Converts the image that this processor has saved at `address`, if there is one.
pub(super) fn image(memory: &Memory, address: u64) -> Option<Vec<u8>> {
    if address == 0 {
        return None;
    }
    let [in_use] = memory.words(address + IN_USE as u64)?;
    let mut image = vec![0; HEADER_END];
    image[..2].copy_from_slice(&INITIAL_X87_CONTROL);
    memory.read(address + MXCSR.start as u64, &mut image[MXCSR]);
    for (number, place) in components() {
        image.resize(image.len().max(place.end), 0);
        image[ENABLED] |= 1 << number;
        image[IN_USE] |= 1 << number;
        if in_use >> number & 1 != 0 {
            let offset = if place.end <= LEGACY_BYTES { place.start as u32 } else { __cpuid_count(0xD, *number).ebx };
            memory.read(address + u64::from(offset), &mut image[place.clone()]);
        }
    }
    Some(image)
}

/// The bytes of a whole vector or mask register in the image at `address`, as far as this machine has them.
pub(crate) fn register(memory: &Memory, address: u64, register: Register) -> Option<Vec<u8>> {
    let image = image(memory, address)?;
    let number = register.number();
    let part = |component: usize, index: usize, bytes: usize| {
        let start = COMPONENTS[component].1.start + index * bytes;
        image.get(start..start + bytes).unwrap_or_default()
    };
    match number {
        _ if register.is_k() => Some(part(3, number, 8).to_vec()),
        _ if !register.is_zmm() => None,
        ..16 => Some([part(1, number, 16), part(2, number, 16), part(4, number, 32)].concat()),
        _ => Some(part(5, number - 16, 64).to_vec()),
    }
}

/// `mxcsr` in the image at `address`.
pub(crate) fn mxcsr(memory: &Memory, address: u64) -> Option<u32> {
    memory.words(address.checked_add(MXCSR.start as u64).filter(|_| address != 0)?).map(|[word]| word as u32)
}
