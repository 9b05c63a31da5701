//! Finds the arguments of a process. A trace does not store them, because the replayed parent computes them again.

use crate::EngineError;
use crate::memory::Memory;
use crate::timeline::{Settings, Timeline};
use relive_processes::launch::signals::BlockedSignals;
use relive_session::replay::Replayer;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::sync::atomic::Ordering::Relaxed;

/// The kernel's limit on one argument.
const ARGUMENT_BYTES_MAX: usize = 128 << 10;
/// No string lies below this address, and no `argc` is as large.
const POINTER_MIN: u64 = 1 << 22;

/// Returns the arguments of process `number`, with the program's name first. Replays its ancestors, without output,
/// until it starts.
///
/// # Errors
/// [`EngineError`] if the trace has no recorded inputs, or the replay does not reach that process.
pub fn arguments_of(replayer: Replayer, number: u32) -> Result<Vec<OsString>, EngineError> {
    let replayer = replayer.debugging(number)?;
    let blocked = BlockedSignals::new()?;
    let mut ignore = |_| {};
    let timeline = Timeline::new(&replayer, &blocked, number, Settings::default(), &mut ignore)?;
    timeline.arguments().ok_or(EngineError::NeverStarts(number))
}

impl Timeline<'_> {
    /// Reads `argv` from the initial stack, which has `argc`, `argv`, the environment and the auxiliary vector in a row.
    pub fn arguments(&self) -> Option<Vec<OsString>> {
        let link = self.pass.as_ref()?.link();
        let memory = Memory::open(self.control_block()?, link.pid.load(Relaxed)).ok()?;
        let mut address = link.auxv.load(Relaxed);
        let count = loop {
            address = address.checked_sub(8)?;
            if let [count @ 1..POINTER_MIN] = memory.words(address)? {
                break count;
            }
        };
        let mut buffer = vec![0; ARGUMENT_BYTES_MAX];
        let string = |pointer| {
            let read = memory.read(pointer, &mut buffer);
            OsString::from_vec(buffer[..read].iter().copied().take_while(|&byte| byte != 0).collect())
        };
        Some(memory.words_up_to(address + 8, count as usize).into_iter().map(string).collect())
    }
}
