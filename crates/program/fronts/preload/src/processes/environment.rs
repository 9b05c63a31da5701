//! Builds the environment of a new image: the program's variables, plus those that load the runtime and give it its
//! identity.
//!
//! The array is built in a private mapping, because exec may be called while the program's heap is locked. The mapping
//! is freed if the call returns.

use core::ffi::{CStr, c_char};
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_rt::environment::process::exec::{Obstacle, check_preload};
use relive_rt::state::parent_link::{ParentLink, value_of};
use relive_sys::linux::syscall;
use relive_trace::control::{ENV_CONTROL, ENV_LINK};

/// `char *const argv[]`.
pub(crate) type Strings = *const *const c_char;

const PRELOAD: &str = "LD_PRELOAD";
const ENTRY_BYTES_MAX: usize = 4096;

/// A `NAME=value` entry saved at start-up, since the program may change its own environment.
struct SavedEntry {
    bytes: core::cell::UnsafeCell<[u8; ENTRY_BYTES_MAX]>,
    len: AtomicUsize,
}

// SAFETY: written once, before any other thread exists; read-only afterwards.
unsafe impl Sync for SavedEntry {}

static SAVED_PRELOAD: SavedEntry =
    SavedEntry { bytes: core::cell::UnsafeCell::new([0; ENTRY_BYTES_MAX]), len: AtomicUsize::new(0) };
static SAVED_CONTROL: SavedEntry =
    SavedEntry { bytes: core::cell::UnsafeCell::new([0; ENTRY_BYTES_MAX]), len: AtomicUsize::new(0) };

/// Saves the variables that new images will need. With `own_library_only`, omits the user's other preloaded libraries,
/// which the program still has in its environment and passes on itself.
///
/// # Safety
/// Must be called once, at start-up, with the process's environment.
pub(crate) unsafe fn remember(environment: Strings, own_library_only: bool) {
    for (name, saved) in [(PRELOAD, &SAVED_PRELOAD), (ENV_CONTROL, &SAVED_CONTROL)] {
        // SAFETY: guaranteed by the caller.
        if let Some(entry) = unsafe { find(environment, name) } {
            let bytes = entry.to_bytes();
            let others = (own_library_only && name == PRELOAD).then(|| bytes.iter().position(|&b| b == b':')).flatten();
            let bytes = &bytes[..others.unwrap_or(bytes.len())];
            if bytes.len() < ENTRY_BYTES_MAX {
                // SAFETY: no other thread exists at start-up. The buffer is zeroed, so the copy is NUL-terminated.
                unsafe { (&mut *saved.bytes.get())[..bytes.len()].copy_from_slice(bytes) };
                saved.len.store(bytes.len() + 1, Ordering::Release);
            }
        }
    }
}

impl SavedEntry {
    fn entry(&self) -> Option<&CStr> {
        let len = self.len.load(Ordering::Acquire);
        // SAFETY: not written after start-up.
        CStr::from_bytes_with_nul(unsafe { &(&*self.bytes.get())[..len] }).ok()
    }
}

/// Returns the entry of the variable `name`.
///
/// # Safety
/// `environment` must be null or a null-terminated array of strings.
pub(super) unsafe fn find<'a>(environment: Strings, name: &str) -> Option<&'a CStr> {
    let mut at = environment;
    // SAFETY: the caller passes null or a null-terminated array of strings.
    unsafe {
        while !at.is_null() && !(*at).is_null() {
            let entry = CStr::from_ptr(*at);
            if value_of(entry, name).is_some() {
                return Some(entry);
            }
            at = at.add(1);
        }
    }
    None
}

/// Checks that the dynamic linker of a new image would find this library. Not needed when relive's ELF loader starts
/// the image.
///
/// # Errors
/// Returns the reason why the library would not be found.
#[inline(never)] // Keeps the large buffer off the stack of every caller that starts a program.
pub(crate) fn can_preload() -> Result<(), Obstacle> {
    let name = SAVED_PRELOAD.entry().map_or(&[][..], library_in);
    if name.is_empty() {
        return Ok(());
    }
    let mut path = [0; ENTRY_BYTES_MAX];
    path[..name.len()].copy_from_slice(name);
    CStr::from_bytes_until_nul(&path).map_or(Ok(()), check_preload)
}

/// The environment for a new image, in a private mapping.
#[derive(Debug)]
pub(crate) struct Environment {
    base: usize,
    len: usize,
}

impl Environment {
    /// Copies the entries of `program`. Includes the session's variables if `link` is given, and removes them
    /// otherwise. Returns `None` if there is no session or no memory.
    ///
    /// # Safety
    /// `program` must be null or a null-terminated array of strings.
    pub(crate) unsafe fn build(program: Strings, link: Option<ParentLink>) -> Option<Self> {
        let (preload, control) = (SAVED_PRELOAD.entry()?, SAVED_CONTROL.entry()?);
        let mut count = 0;
        // SAFETY: guaranteed by the caller.
        let own = unsafe {
            while !program.is_null() && !(*program.add(count)).is_null() {
                count += 1;
            }
            find(program, PRELOAD)
        };
        let pointers = (count + 4) * size_of::<usize>();
        let len = pointers + 80 + ENTRY_BYTES_MAX + own.map_or(0, CStr::count_bytes) + 2;
        let base = syscall::mmap(len, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
        if base < 0 {
            return None;
        }
        let built = Self { base: base as usize, len };
        // SAFETY: the mapping was sized above for all pointers and strings. The caller guarantees `program`.
        unsafe {
            let text = (built.base + pointers) as *mut u8;
            let list = built.base as *mut *const c_char;
            let mut at = 0;
            let mut push = |entry| {
                list.add(at).write(entry);
                at += 1;
            };
            if let Some(link) = link {
                let link_len = link.format(&mut *text.cast::<[u8; 80]>());
                debug_assert!(link_len <= 80, "the parent link overflowed its buffer");
                [text.cast(), join_preload(text.add(80), preload, own), control.as_ptr()]
                    .into_iter()
                    .for_each(&mut push);
            } else if let Some(others) = own.and_then(|own| others(preload, own)) {
                push(join(text, [PRELOAD.as_bytes(), b"=", others]));
            }
            for i in 0..count {
                let entry = CStr::from_ptr(*program.add(i));
                if ![ENV_LINK, ENV_CONTROL, PRELOAD].iter().any(|name| value_of(entry, name).is_some()) {
                    push(entry.as_ptr());
                }
            }
            push(core::ptr::null());
        }
        Some(built)
    }

    /// The address and length of the mapping.
    pub(crate) fn mapping(&self) -> [usize; 2] {
        [self.base, self.len]
    }

    pub(crate) fn strings(&self) -> Strings {
        self.base as Strings
    }
}

impl Drop for Environment {
    fn drop(&mut self) {
        // SAFETY: this value owns the mapping.
        unsafe { syscall::munmap(self.base, self.len) };
    }
}

/// Writes an `LD_PRELOAD` entry with this library first, followed by the program's own libraries.
unsafe fn join_preload(out: *mut u8, ours: &CStr, program: Option<&CStr>) -> *const c_char {
    let theirs = program.map_or(&[][..], |p| &p.to_bytes()[PRELOAD.len() + 1..]);
    let first = library_in(ours);
    let has_ours = !first.is_empty() && theirs.windows(first.len()).any(|w| w == first);
    // SAFETY: the caller reserved space for both strings and a separator.
    unsafe {
        match (has_ours, theirs) {
            (true, _) => join(out, [PRELOAD.as_bytes(), b"=", theirs]),
            (false, []) => join(out, [ours.to_bytes(), b"", b""]),
            (false, _) => join(out, [ours.to_bytes(), b":", theirs]),
        }
    }
}

/// Returns the path of this library, which is the first item of the saved `LD_PRELOAD`.
fn library_in(ours: &CStr) -> &[u8] {
    let bytes = ours.to_bytes().get(PRELOAD.len() + 1..).unwrap_or(&[]);
    bytes.split(|byte| b": ".contains(byte)).next().unwrap_or(&[])
}

/// Returns the program's `LD_PRELOAD` value without a leading entry for this library, or `None` if nothing is left.
fn others<'a>(ours: &CStr, program: &'a CStr) -> Option<&'a [u8]> {
    let theirs = &program.to_bytes()[PRELOAD.len() + 1..];
    let rest = match theirs.strip_prefix(library_in(ours)) {
        Some([]) => return None,
        Some([b':' | b' ', rest @ ..]) => rest,
        _ => theirs,
    };
    Some(rest).filter(|rest| !rest.is_empty())
}

/// Concatenates `parts` at `out` as a NUL-terminated string.
///
/// # Safety
/// `out` must have space for all parts and the NUL.
unsafe fn join(out: *mut u8, parts: [&[u8]; 3]) -> *const c_char {
    let mut at = 0;
    for part in parts.into_iter().chain([&[0][..]]) {
        // SAFETY: guaranteed by the caller.
        unsafe { core::ptr::copy_nonoverlapping(part.as_ptr(), out.add(at), part.len()) };
        at += part.len();
    }
    out.cast()
}
