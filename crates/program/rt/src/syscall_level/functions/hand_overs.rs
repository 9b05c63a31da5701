//! The functions that only the race detector needs: those that order threads without an object of pthreads.

use super::streams::{Stream, Which};
use super::symbols::Variable;
use super::table::Patience;
use super::{Call, STATE, operations};
use crate::gate::operation::{Action, report_event};
use crate::gate::stream_memory::Memory;
use crate::state::object_clock::{clock_at, clocks_of_signals};
use core::ffi::CStr;
use relive_dbi::read_own_memory;
use relive_order::Kind;

/// The key of the edges from the registration of an exit handler to `exit`. It is in the first page, so no object has it.
const EXIT_HANDLERS: u64 = 0xF00;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandOver {
    /// `pthread_once`
    Once,
    /// The routine that it runs. Its arguments are those of `pthread_once`.
    OnceRoutine,
    Stream(Which, Option<Memory>),
    Closes,
    /// Takes the dynamic loader's lock.
    Loads,
    /// A function of pthreads that libc itself calls inside such a call, with the kind of its event.
    LoaderLock(Kind),
    Cancels,
    /// The calling thread begins to end, perhaps because it is cancelled.
    Unwinds,
    RegistersExitHandler,
    Exits,
    NamesThread,
    ChangesEnvironment,
}

impl HandOver {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "pthread_once" | "call_once" => Self::Once,
            "fclose" | "pclose" => Self::Closes,
            "dlopen" | "dlmopen" | "dlclose" | "dl_iterate_phdr" => Self::Loads,
            "pthread_cancel" => Self::Cancels,
            "_Unwind_ForcedUnwind" => Self::Unwinds,
            "__cxa_atexit" | "on_exit" | "__cxa_at_quick_exit" => Self::RegistersExitHandler,
            "exit" | "quick_exit" => Self::Exits,
            "pthread_setname_np" => Self::NamesThread,
            "setenv" | "putenv" | "unsetenv" | "clearenv" => Self::ChangesEnvironment,
            _ => Self::Stream(Which::of(name)?, Memory::of(name.as_bytes())),
        })
    }

    /// Whether its return matters, or what it calls.
    pub(super) fn is_followed(self) -> bool {
        use HandOver::{Cancels, ChangesEnvironment, NamesThread, RegistersExitHandler, Unwinds};
        !matches!(self, Cancels | Unwinds | RegistersExitHandler | NamesThread | ChangesEnvironment)
    }

    /// The stream that `call` locks.
    pub(super) fn stream(self, call: &Call) -> Option<Stream> {
        let address = match self {
            Self::Stream(Which::Argument(index), _) => call.arguments()[index],
            Self::Stream(Which::Standard(variable), _) => STATE.lock().symbols.variable(variable),
            _ => return None,
        };
        Stream::at(address)
    }

    pub(super) fn enter(self, call: &Call) {
        let [first, second, third, ..] = call.arguments();
        match self {
            // An earlier attempt may have failed.
            Self::OnceRoutine => {
                super::past::once_begins(first);
                call.note_initialiser(first, true);
                Action::FindsOnceDone(clock_at(first as usize)).report();
            }
            Self::Stream(_, memory) => {
                self.stream(call).inspect(|stream| stream.lock());
                memory.inspect(|memory| memory.begins([first, second, third].map(|word| word as usize)));
            }
            Self::Closes => {
                Stream::at(first).inspect(|stream| stream.lock());
                STATE.lock().streams.remove(&first);
            }
            Self::LoaderLock(Kind::Unlock) => Action::UnlocksLoader.report(),
            Self::Cancels => report_event(Kind::Cancel, &clocks_of_signals()[..1], false),
            Self::Unwinds => report_event(Kind::ThreadExit, &clocks_of_signals()[..1], false),
            Self::RegistersExitHandler => operations::event(Kind::OnceDone, EXIT_HANDLERS),
            Self::Exits => Action::FindsOnceDone(clock_at(EXIT_HANDLERS as usize)).report(),
            Self::NamesThread => {
                let mut name = [0; 16];
                let thread = STATE.lock().handles.get(&first).copied();
                read_own_memory(second, &mut name);
                if let (Some(thread), Ok(name)) = (thread, CStr::from_bytes_until_nul(&name)) {
                    Action::NamesThread(thread, name).report();
                }
            }
            // `getenv` does not take libc's lock, so it races with any change.
            Self::ChangesEnvironment => Action::Writes(super::environ_address() as usize, size_of::<usize>()).report(),
            Self::Once if call.may_wait_for_routine => call.request(Kind::OnceDone, first, Patience::Forever),
            Self::Once | Self::Loads | Self::LoaderLock(_) => {}
        }
    }

    /// There is no `result` if the call was left otherwise than by a return.
    pub(super) fn leave(self, call: &Call, result: Option<u64>) {
        let [first, second, third, ..] = call.arguments();
        match self {
            Self::Once if result.is_some() => {
                super::past::once_returns(first);
                if call.may_wait_for_routine {
                    call.note_initialiser(first, false);
                }
                Action::FindsOnceDone(clock_at(first as usize)).report();
            }
            Self::OnceRoutine => {
                call.note_initialiser(first, false);
                operations::event(Kind::OnceDone, first);
            }
            Self::Stream(_, memory) if let Some(result) = result => {
                memory.inspect(|memory| memory.ends([first, second, third].map(|word| word as usize), result as usize));
                self.stream(call).inspect(|stream| stream.unlock());
            }
            Self::LoaderLock(Kind::Lock) => Action::LocksLoader.report(),
            _ => {}
        }
    }
}

/// Whether the routine of the `pthread_once_t` at `address` has ended. glibc and musl mark that alike.
pub(super) fn is_once_done(address: u64) -> bool {
    const DONE: u32 = 2;
    let mut word = [0; size_of::<u32>()];
    read_own_memory(address, &mut word);
    u32::from_ne_bytes(word) == DONE
}

/// The address of libc's variable `environ`.
pub fn environ_address() -> u64 {
    STATE.lock().symbols.variable(Variable::Environment)
}
