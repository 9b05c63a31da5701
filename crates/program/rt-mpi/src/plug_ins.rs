//! Hides the MPI library's modules from the program, because the replay of a self-contained trace has others.
//!
//! That replay lacks the *plug-ins*: all that the library has loaded itself. One of them may be a library that the
//! program opens later, such as libffi. The program then gets a copy of its own, as it will in the replay. The modules
//! with which the library is linked exist in the replay, but their data differs, and a garbage collector would scan it.

use crate::{interpose, role};
use alloc::vec::Vec;
use core::ffi::{CStr, c_char};
use core::ops::Range;
use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::Relaxed;
use relive_rt::state::{control, opaque};
use relive_sys::image::loaded::{Module, Segment};
use relive_sys::linux::constants::PT_LOAD;
use relive_sys::linux::syscall;
use relive_sys::sync::lock::Lock;

/// Indices of words in glibc's `struct link_map`. They have not changed since glibc 2.4.
mod word {
    pub(super) const PATH: usize = 1;
    pub(super) const NEXT: usize = 3;
    pub(super) const ITSELF: usize = 5;
    pub(super) const NAMES: usize = 7;
    /// `l_info[DT_SONAME]`
    pub(super) const SONAME: usize = 8 + 14;
    /// The file's device and inode lie somewhere before this word, and the structure is longer.
    pub(super) const SEARCHED: usize = 140;
}

const HIDDEN_PATH: &CStr = c"a plug-in of the MPI library";

/// The drivers of accelerators, of which a process can have only one copy.
const DRIVERS: [&[u8]; 6] = [b"libcuda.", b"libnvidia-", b"libamdhip", b"libhsa-", b"libze_", b"libomp"];

/// What is changed at present.
struct Hidden {
    /// The addresses of words in link maps, and their real values.
    words: Vec<(usize, usize)>,
    /// A second copy of libstdc++ must not share the unique symbols of the first.
    standard_library: Option<Module>,
}

// SAFETY: a module only describes memory that all threads share.
unsafe impl Send for Hidden {}

/// How many calls of the dynamic linker the library is in.
static LIBRARY_LOADS: AtomicU32 = AtomicU32::new(0);
static HIDDEN: Lock<Hidden> = Lock::new(Hidden { words: Vec::new(), standard_library: None });

/// Whether the trace that is written or replayed hides those modules.
pub(super) fn are_hidden() -> bool {
    role().is_contained() && !control::quirks().shows_mpi_modules
}

/// Called when a thread enters `dlopen` or `dlclose`. Unless it is the library's, the dynamic linker then recognises no
/// plug-in by its name or its file.
pub(super) fn loading_begins() {
    show();
    if !role().stores() || !are_hidden() {
        return;
    }
    if opaque::is_on() {
        if LIBRARY_LOADS.fetch_add(1, Relaxed) == 0 {
            interpose::note_modules_before_plug_ins();
        }
        return;
    }
    let mut plug_ins = interpose::loaded_modules();
    plug_ins.retain(|it| interpose::is_plug_in(it) && !DRIVERS.iter().any(|name| it.name().starts_with(name)));
    let mut hidden = HIDDEN.lock();
    hidden.standard_library = plug_ins.iter().find(|module| module.name().starts_with(b"libstdc++.so")).copied();
    // SAFETY: a module that needs libstdc++ gets another copy now.
    hidden.standard_library.inspect(|module| unsafe { module.hide_unique_symbols(true) });
    let mut map = if plug_ins.is_empty() { core::ptr::null_mut() } else { first_link_map() };
    // SAFETY: the dynamic linker's list, which no thread of the program changes while this one is in its section.
    unsafe {
        while !map.is_null() {
            let is_this = |module: &&Module| module.path.as_ptr().addr() == *map.add(word::PATH);
            if let Some(module) = plug_ins.iter().find(is_this)
                && *map.add(word::ITSELF) == map.addr()
            {
                hide(map, module.path, &mut hidden.words);
            }
            map = *map.add(word::NEXT) as *mut usize;
        }
    }
}

fn first_link_map() -> *mut usize {
    unsafe extern "C" {
        static _r_debug: [*mut usize; 2];
    }
    // SAFETY: the second word of the dynamic linker's `struct r_debug` is the program's link map.
    unsafe { _r_debug[1] }
}

/// # Safety
/// `map` must be the link map of the module with this `path`.
unsafe fn hide(map: *mut usize, path: &CStr, replaced: &mut Vec<(usize, usize)>) {
    let identity = u32::try_from(syscall::open(path.to_bytes_with_nul(), syscall::O_RDONLY)).ok().and_then(|fd| {
        let identity = syscall::file_identity(fd);
        syscall::close(fd);
        identity
    });
    // SAFETY: these words lie in the link map.
    unsafe {
        let is_identity = |&at: &usize| identity == Some([*map.add(at) as u64, *map.add(at + 1) as u64]);
        let inode = (word::SONAME..word::SEARCHED).find(is_identity).map(|device| (device + 1, 0));
        let hidden_path: *const c_char = HIDDEN_PATH.as_ptr();
        for (at, value) in
            [(word::PATH, hidden_path.addr()), (word::NAMES, 0), (word::SONAME, 0)].into_iter().chain(inode)
        {
            replaced.push((map.add(at).expose_provenance(), map.add(at).replace(value)));
        }
    }
}

/// Called when a thread leaves `dlopen` or `dlclose`.
pub(super) fn loading_ends() {
    if role().stores() && are_hidden() && opaque::is_on() {
        LIBRARY_LOADS.fetch_sub(1, Relaxed);
    }
    show();
}

/// Undoes what [`loading_begins`] has hidden.
pub(super) fn show() {
    if !role().stores() {
        return;
    }
    let mut hidden = HIDDEN.lock();
    // SAFETY: the library still has these modules open.
    unsafe {
        hidden.standard_library.take().inspect(|module| module.hide_unique_symbols(false));
        for (address, value) in hidden.words.drain(..) {
            *(address as *mut usize) = value;
        }
    }
}

/// The program headers `segments`, with each loaded segment split so that none covers a byte of `holes`.
pub(super) fn around_holes(segments: &[Segment], mut holes: Vec<Range<usize>>) -> Vec<Segment> {
    holes.sort_by_key(|hole| hole.start);
    let mut shown = Vec::new();
    for segment in segments {
        if segment.kind != PT_LOAD {
            shown.push(*segment);
            continue;
        }
        let (mut start, end) = (segment.address, segment.address + segment.bytes);
        let inside = holes.iter().filter(|hole| (segment.address..end).contains(&hole.start));
        for hole in inside.chain([&(end..end)]) {
            if start < hole.start {
                shown.push(part_of(segment, start..hole.start));
            }
            start = start.max(hole.end);
        }
    }
    shown
}

fn part_of(segment: &Segment, part: Range<usize>) -> Segment {
    let skipped = part.start - segment.address;
    Segment {
        offset: segment.offset + skipped,
        address: part.start,
        physical: segment.physical + skipped,
        file_bytes: segment.file_bytes.saturating_sub(skipped).min(part.len()),
        bytes: part.len(),
        ..*segment
    }
}

#[cfg(test)]
mod tests {
    use super::{PT_LOAD, Segment, around_holes};

    #[test]
    fn only_loaded_segments_are_split_around_holes() {
        let data = Segment {
            kind: PT_LOAD,
            flags: 6,
            offset: 8,
            address: 100,
            physical: 100,
            file_bytes: 30,
            bytes: 100,
            align: 8,
        };
        let shown = around_holes(&[data, Segment { kind: 2, ..data }], vec![190..200, 120..140, 140..150, 300..310]);
        let parts: Vec<_> = shown.iter().map(|it| (it.kind, it.address, it.bytes, it.file_bytes)).collect();
        assert_eq!(parts, [(PT_LOAD, 100, 20, 20), (PT_LOAD, 150, 40, 0), (2, 100, 100, 30)]);
    }
}
