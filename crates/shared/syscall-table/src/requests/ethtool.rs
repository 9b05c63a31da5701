//! `SIOCETHTOOL`: the `ifreq` points to a structure whose first word is the command.
//!
//! The command decides how much of that structure the kernel writes. The sizes are those of `<linux/ethtool.h>`.

use crate::table::out;
use crate::{Bytes, Memory, Resolved};

pub(crate) const SIOCETHTOOL: u32 = 0x8946;
/// The offset of `ifr_data` in an `ifreq`.
pub(crate) const DATA: usize = 16;

/// What follows the fixed part of an answer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Tail {
    None,
    /// The 32 bits at offset `at` hold the number of elements after the call.
    Counted {
        at: usize,
        each: usize,
    },
    /// Four bytes for each bit of `sset_mask`.
    SetSizes,
    /// Blocks of 16 bytes: as many as the kernel has, or as the program had room for.
    Features,
    /// Three bitmaps of `link_mode_masks_nwords` words. A negative number only tells the program how many it needs.
    LinkModes,
}

/// The bytes of the fixed part that a command writes, and what follows them; `None` for an unknown command.
pub(crate) const fn answer(command: u32) -> Option<(usize, Tail)> {
    Some(match command {
        // GSET, GET_TS_INFO, GMODULEINFO
        0x01 | 0x41 | 0x42 => (44, Tail::None),
        // GDRVINFO
        0x03 => (196, Tail::None),
        // GWOL
        0x05 => (20, Tail::None),
        // GMSGLVL, GLINK, GRXCSUM, GTXCSUM, GSG, GTSO, GUFO, GGSO, GFLAGS, GPFLAGS, GGRO
        0x07 | 0x0a | 0x14 | 0x16 | 0x18 | 0x1e | 0x21 | 0x23 | 0x25 | 0x27 | 0x2b => (8, Tail::None),
        // GCOALESCE
        0x0e => (92, Tail::None),
        // GRINGPARAM, GCHANNELS
        0x10 | 0x3c => (36, Tail::None),
        // GPAUSEPARAM, GFECPARAM
        0x12 | 0x50 => (16, Tail::None),
        // GEEE
        0x44 => (40, Tail::None),
        // GSTRINGS
        0x1b => (12, Tail::Counted { at: 8, each: 32 }),
        // GSTATS, GPHYSTATS
        0x1d | 0x4a => (8, Tail::Counted { at: 4, each: 8 }),
        // GPERMADDR
        0x20 => (8, Tail::Counted { at: 4, each: 1 }),
        // GSSET_INFO
        0x37 => (16, Tail::SetSizes),
        // GFEATURES
        0x3a => (8, Tail::Features),
        // GLINKSETTINGS
        0x4c => (48, Tail::LinkModes),
        // The commands that set these values, NWAY_RST and PHYS_ID.
        0x02 | 0x06 | 0x08 | 0x09 | 0x0f | 0x11 | 0x13 | 0x15 | 0x17 | 0x19 | 0x1c | 0x1f | 0x22 | 0x24 | 0x26
        | 0x28 | 0x2c | 0x3b | 0x3d | 0x45 | 0x4d | 0x51 => (0, Tail::None),
        _ => return None,
    })
}

/// The command of the `ifreq` at `request` in the low half, and the word after the command in the high half.
pub(crate) fn head(request: usize, memory: &impl Memory) -> Option<u64> {
    let data = memory.try_u64(request.wrapping_add(DATA)).filter(|&data| data != 0)? as usize;
    let second = memory.try_u32(data.wrapping_add(4)).unwrap_or(0);
    Some(u64::from(memory.try_u32(data)?) | u64::from(second) << 32)
}

/// The treatment of the `ifreq` at `request`; `None` if its command is unknown or unreadable.
pub(super) fn resolve(request: usize, memory: &impl Memory) -> Option<Resolved> {
    let command = head(request, memory)? as u32;
    answer(command).map(|_| Resolved::Emulate(const { &[out(2, Bytes::Ethtool)] }))
}
