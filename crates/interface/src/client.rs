//! Finds the runtime of relive in this process, if there is one.

use crate::{EventLogLookup, Interface, LogRpcEvent, RpcExtension};
use core::sync::atomic::{AtomicPtr, Ordering};

static RUNTIME: AtomicPtr<Interface> = AtomicPtr::new(core::ptr::null_mut());
static EVENT_LOG_LOOKUP: AtomicPtr<()> = AtomicPtr::new(core::ptr::null_mut());
static RPC_EXTENSION: AtomicPtr<RpcExtension> = AtomicPtr::new(core::ptr::null_mut());

/// The further functions for RPC; `None` unless a relive that has them runs the program at the library level.
pub fn rpc_extension() -> Option<&'static RpcExtension> {
    // SAFETY: the pointer is null or refers to a static of the runtime, which is never unloaded.
    unsafe { RPC_EXTENSION.load(Ordering::Relaxed).as_ref() }
}

/// The function that logs RPC events; `None` unless a replay collects an event log.
pub fn rpc_event_log() -> Option<LogRpcEvent> {
    // SAFETY: the pointer is null or the runtime's function of this type.
    unsafe { core::mem::transmute::<*mut (), Option<EventLogLookup>>(EVENT_LOG_LOOKUP.load(Ordering::Relaxed))?() }
}

/// The runtime; `None` if the program runs without relive.
#[inline]
pub fn runtime() -> Option<&'static Interface> {
    // SAFETY: the pointer is null or refers to a static of the runtime, which is never unloaded.
    unsafe { RUNTIME.load(Ordering::Relaxed).as_ref() }
}

/// relive runs only on this platform. Elsewhere the libraries build and never find a runtime.
#[cfg(all(target_os = "linux", target_env = "gnu", target_arch = "x86_64", not(miri)))]
mod lookup {
    use crate::{EVENT_LOG_SYMBOL, Lookup, Mode, RPC_EXTENSION_SYMBOL, SYMBOL, VERSION};
    use core::ffi::{c_char, c_void};
    use core::sync::atomic::Ordering;

    #[link(name = "dl")]
    unsafe extern "C" {
        fn dlsym(handle: *mut c_void, name: *const c_char) -> Option<Lookup>;
        fn dlerror() -> *mut c_char;
    }

    /// A lookup at first use would be a race between threads that the `sync` level could not replay.
    #[used]
    #[unsafe(link_section = ".init_array.00101")]
    static CONSTRUCTOR: extern "C" fn() = find;

    extern "C" fn find() {
        // SAFETY: a null handle searches all libraries, and only a runtime defines the symbol, with this type.
        unsafe {
            match dlsym(core::ptr::null_mut(), SYMBOL.as_ptr()) {
                Some(lookup) => super::RUNTIME.store(lookup(VERSION).cast_mut(), Ordering::Relaxed),
                // The program must not find our error in its own next call of `dlerror`.
                None => _ = dlerror(),
            }
            if super::runtime().is_some_and(|runtime| runtime.rpc.is_some()) {
                match dlsym(core::ptr::null_mut(), RPC_EXTENSION_SYMBOL.as_ptr()) {
                    Some(address) => super::RPC_EXTENSION.store((address as *mut ()).cast(), Ordering::Relaxed),
                    None => _ = dlerror(),
                }
            }
            if super::runtime().is_some_and(|runtime| runtime.mode == Mode::Replay) {
                match dlsym(core::ptr::null_mut(), EVENT_LOG_SYMBOL.as_ptr()) {
                    Some(lookup) => super::EVENT_LOG_LOOKUP.store(lookup as *mut (), Ordering::Relaxed),
                    None => _ = dlerror(),
                }
            }
        }
    }
}
