//! Finds the real functions that the preloaded library interposes.
//!
//! `dlsym(RTLD_NEXT, …)` is right for most, but for a symbol with several versions it returns the oldest, and
//! `pthread_cond_wait` of glibc 2.2.5 uses another layout. So callers name a version where it matters. `dlsym` itself
//! is interposed, so libc's is found through `dlvsym`, which is not.

use crate::linux::signal::is_own_code;
use core::ffi::{CStr, c_char, c_void};
use core::sync::atomic::{AtomicUsize, Ordering};

unsafe extern "C" {
    fn dlvsym(handle: *mut c_void, name: *const c_char, version: *const c_char) -> *mut c_void;
    safe fn gnu_get_libc_version() -> *const c_char;
}

type Dlsym = unsafe extern "C" fn(*mut c_void, *const c_char) -> *mut c_void;

const RTLD_NEXT: *mut c_void = -1isize as *mut c_void;

static LOOKUPS: AtomicUsize = AtomicUsize::new(0);

/// The address of the next definition of `name` after the calling library, or 0. Prefers `version` if it is given and
/// exists.
pub fn next_symbol(name: &CStr, version: Option<&CStr>) -> usize {
    LOOKUPS.fetch_add(1, Ordering::Relaxed);
    let address = look_up_next(name, version);
    LOOKUPS.fetch_sub(1, Ordering::Relaxed);
    address
}

/// Whether a thread is in [`next_symbol`]. A debugger's user does not want to stop there.
pub fn is_looking_up() -> bool {
    LOOKUPS.load(Ordering::Relaxed) != 0
}

#[inline(always)]
fn look_up_next(name: &CStr, version: Option<&CStr>) -> usize {
    // SAFETY: both strings are NUL-terminated. `dlsym` allocates only for a detailed error message, which is not
    // requested here.
    unsafe {
        if let Some(version) = version {
            let found = dlvsym(RTLD_NEXT, name.as_ptr(), version.as_ptr());
            if !found.is_null() {
                return found as usize;
            }
        }
        real_dlsym()(RTLD_NEXT, name.as_ptr()) as usize
    }
}

/// Like [`next_symbol`] without a version, but finds the default version also before glibc 2.36, whose
/// `dlsym(RTLD_NEXT, …)` finds the oldest.
pub fn next_default_symbol(name: &CStr) -> usize {
    /// The functions that the runtime looks up without a version and whose versions differ in 2.34 and 2.35: name,
    /// oldest version, default version.
    const VERSIONED: [(&CStr, &CStr, &CStr); 8] = [
        (c"fmemopen", c"GLIBC_2.2.5", c"GLIBC_2.22"),
        (c"glob", c"GLIBC_2.2.5", c"GLIBC_2.27"),
        (c"lio_listio", c"GLIBC_2.2.5", c"GLIBC_2.34"),
        (c"lio_listio64", c"GLIBC_2.2.5", c"GLIBC_2.34"),
        (c"memcpy", c"GLIBC_2.2.5", c"GLIBC_2.14"),
        (c"pthread_kill", c"GLIBC_2.2.5", c"GLIBC_2.34"),
        (c"quick_exit", c"GLIBC_2.10", c"GLIBC_2.24"),
        (c"regexec", c"GLIBC_2.2.5", c"GLIBC_2.3.4"),
    ];
    let found = next_symbol(name, None);
    match VERSIONED.iter().find(|(versioned, ..)| *versioned == name) {
        // What was found may also be another library's interceptor, which stays.
        Some((_, oldest, default)) if glibc_minor() < 36 && found == next_symbol(name, Some(oldest)) => {
            next_symbol(name, Some(default))
        }
        _ => found,
    }
}

/// The minor version of the process's glibc: 36 for 2.36.
///
/// A failing `dlsym` allocates from the program's heap and sets `dlerror`. So callers check the version before they
/// look up a symbol that older versions lack.
pub fn glibc_minor() -> u32 {
    // SAFETY: libc returns a constant, terminated string.
    let version = unsafe { CStr::from_ptr(gnu_get_libc_version()) }.to_bytes();
    let minor = version.strip_prefix(b"2.").unwrap_or_default().iter().take_while(|byte| byte.is_ascii_digit());
    minor.fold(0, |number, digit| number * 10 + u32::from(digit - b'0'))
}

/// The address of the calling library's interceptor for `name`, if that is the default definition and `found` is the
/// real function that it interposes. There must be a next definition.
pub fn interceptor_for(found: usize, name: &CStr) -> Option<usize> {
    const RTLD_DEFAULT: *mut c_void = core::ptr::null_mut();
    // SAFETY: a terminated string.
    let default = unsafe { real_dlsym()(RTLD_DEFAULT, name.as_ptr()) } as usize;
    (is_own_code(default) && next_symbol(name, None) == found).then_some(default)
}

/// The address of `name` in an open library, or 0.
///
/// # Safety
/// `library` must be a handle from `dlopen`.
pub unsafe fn symbol_in(library: *mut c_void, name: &CStr) -> usize {
    // SAFETY: the caller guarantees the handle, and the name is NUL-terminated.
    unsafe { real_dlsym()(library, name.as_ptr()) as usize }
}

/// libc's `dlsym`.
fn real_dlsym() -> Dlsym {
    /// The versions of `dlsym` in libc, and in libdl before glibc 2.34.
    const VERSIONS: [&CStr; 2] = [c"GLIBC_2.34", c"GLIBC_2.2.5"];
    static KNOWN: AtomicUsize = AtomicUsize::new(0);
    let mut known = KNOWN.load(Ordering::Relaxed);
    if known == 0 {
        // SAFETY: terminated strings.
        let mut found =
            VERSIONS.iter().map(|version| unsafe { dlvsym(RTLD_NEXT, c"dlsym".as_ptr(), version.as_ptr()) });
        known = found.find(|address| !address.is_null()).map_or(0, |address| address as usize);
        KNOWN.store(known, Ordering::Relaxed);
    }
    assert!(known != 0, "the C library has no dlsym");
    // SAFETY: the address is that of `dlsym`.
    unsafe { core::mem::transmute::<usize, Dlsym>(known) }
}

/// Whether `__libc_single_threaded` says that the process has never had a second thread. Always `false` before glibc
/// 2.32.
#[inline(always)]
pub fn is_single_threaded() -> bool {
    let flag = single_threaded_flag();
    // SAFETY: the pointer is libc's flag, which the only thread writes before it creates another.
    !flag.is_null() && unsafe { flag.read_volatile() } != 0
}

/// Clears `__libc_single_threaded`, as `pthread_create` does.
pub fn end_single_threaded() {
    if is_single_threaded() {
        // SAFETY: libc's flag, which the only thread writes.
        unsafe { single_threaded_flag().write_volatile(0) };
    }
}

#[inline(always)]
fn single_threaded_flag() -> *mut u8 {
    let flag: *mut u8;
    // SAFETY: the dynamic linker stores null or the flag's address in this GOT entry.
    unsafe {
        core::arch::asm!(".weak __libc_single_threaded", "mov {}, [rip + __libc_single_threaded@GOTPCREL]",
            out(reg) flag, options(nostack, pure, nomem, preserves_flags));
    }
    flag
}

/// The address of libc's variable `environ`.
pub fn environ_address() -> usize {
    unsafe extern "C" {
        static environ: *const *const core::ffi::c_char;
    }
    (&raw const environ).addr()
}
