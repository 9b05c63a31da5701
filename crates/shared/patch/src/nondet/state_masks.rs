//! Keeps the dynamic linker from saving registers that the recording processor did not have.
//!
//! Around a lazy binding it saves the vector registers on the stack. It sizes the area by `cpuid`, which a replay answers
//! from the recording, but it names the state components by a constant:
//!
//! ```text
//! b8 ee 00 00 00  mov eax, 0xee
//! 31 d2           xor edx, edx
//! …
//! 0f c7 64 24 40  xsavec [rsp+64]
//! ```
//!
//! A processor with more of these components would write past the area, so they are taken out of the constant.

use super::patched_sites::{ALL, READ_EXEC, protect};
use core::ops::Range;

/// `mov eax, imm32`
const LOAD_EAX: u8 = 0xB8;
/// The first byte of glibc's constants, without and with the x87 state.
const LOW_BYTES: [u8; 2] = [0xEE, 0xEF];
/// `xor edx, edx`
const CLEAR_EDX: [u8; 2] = [0x31, 0xD2];
/// The code in between clears the header of the area.
const MAX_DISTANCE_BYTES: usize = 96;
/// More constants than any dynamic linker has.
const MAX_MASKS: usize = 16;

/// Takes the state components `extra` out of the masks in the dynamic linker's code at `range`.
///
/// # Safety
/// The range must be a private, executable mapping that no thread is running.
pub unsafe fn remove(range: &Range<usize>, extra: u32) {
    let (mut offsets, mut count) = ([0; MAX_MASKS], 0);
    // SAFETY: the caller guarantees mapped code, which is only changed after this statement.
    each_mask(unsafe { core::slice::from_raw_parts(range.start as *const u8, range.len()) }, |at, mask| {
        if mask & extra != 0 && count < MAX_MASKS {
            offsets[count] = at;
            count += 1;
        }
    });
    // SAFETY: guaranteed by the caller; the code is writable while it is patched.
    unsafe {
        if count > 0 && protect(range, ALL) {
            for at in &offsets[..count] {
                let mask = (range.start + at) as *mut u32;
                mask.write_unaligned(mask.read_unaligned() & !extra);
            }
            protect(range, READ_EXEC);
        }
    }
}

/// Calls `visit` with the offset and the value of each constant for an `xsave`, `xsavec` or `xrstor` on the stack.
fn each_mask(code: &[u8], mut visit: impl FnMut(usize, u32)) {
    crate::analysis::byte_scan::each_pair(code, LOAD_EAX, LOW_BYTES, |at| {
        if let Some((mask, rest)) = code[at + 1..].split_first_chunk()
            && rest.starts_with(&CLEAR_EDX)
            && rest.windows(4).take(MAX_DISTANCE_BYTES).any(moves_state)
        {
            visit(at + 1, u32::from_le_bytes(*mask));
        }
    });
}

fn moves_state(code: &[u8]) -> bool {
    // The ModRM byte has the operation, and with the next byte an address from rsp.
    matches!(code, [0x0F, 0xAE | 0xC7, 0x24 | 0x2C | 0x64 | 0x6C | 0xA4 | 0xAC, 0x24])
}

#[cfg(test)]
mod tests {
    use super::each_mask;
    use iced_x86::{Decoder, DecoderOptions, Mnemonic};
    use object::{Object as _, ObjectSection as _};

    #[test]
    fn each_save_and_restore_of_the_loader_has_its_mask() {
        let file = std::fs::read("/lib64/ld-linux-x86-64.so.2").unwrap();
        let code = object::File::parse(&*file).unwrap().section_by_name(".text").unwrap().data().unwrap();
        let moves = Decoder::new(64, code, DecoderOptions::NONE)
            .into_iter()
            .filter(|found| matches!(found.mnemonic(), Mnemonic::Xsave | Mnemonic::Xsavec | Mnemonic::Xrstor));
        let mut masks = Vec::new();
        each_mask(code, |_, mask| masks.push(mask & 0xEE));
        assert!(masks.len() >= 4, "{masks:x?}");
        assert_eq!(masks, vec![0xEE; moves.count()]);
        each_mask(&[0xB8, 0xEE, 0, 0, 0, 0x31, 0xD2, 0xC3], |_, _| panic!("no xsave follows"));
    }
}
