//! The host as the code cache sees it.

use super::Engine;
use crate::host::Host;
use crate::process::emulation::Kernel;
use crate::process::protection::Protector;
use crate::schedule::Scheduler;
use crate::tool::Tool;

/// The engine's host, except that `is_outside` also covers the translator's own native return address.
pub(super) struct EngineHost<'a, H, T>(pub(super) &'a Engine<H, T>);

impl<H: Host, T: Tool> Host for EngineHost<'_, H, T> {
    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        self.0.host.read(address, into)
    }

    unsafe fn read_directly(&self, address: u64, into: &mut [u8]) -> usize {
        // SAFETY: guaranteed by the caller.
        unsafe { self.0.host.read_directly(address, into) }
    }

    fn is_outside(&self, address: u64) -> bool {
        self.0.is_outside(address)
    }

    fn scheduler(&self) -> Option<&dyn Scheduler> {
        self.0.host.scheduler()
    }

    fn kernel(&self) -> Option<&dyn Kernel> {
        self.0.host.kernel()
    }

    fn protector(&self) -> Option<&dyn Protector> {
        self.0.host.protector()
    }
}
