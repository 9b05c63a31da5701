//! Probes (ATHAPASCAN-0 report, tables 8 and 9).
//!
//! A non-blocking probe that failed in the recording fails in a replay without the library. One that succeeded becomes
//! a blocking probe for the recorded source and tag.

use super::call::Call;
use super::gaps::{self, Members};
use super::library::{self, Helper, Status, out};
use super::receive::Pattern;
use super::{pending, posting, role};
use relive_mpi_table::{Class, Form};
use relive_sys::linux::syscall;

/// A probe without its flag: source, tag, communicator, where a matched probe stores the message, and the status.
struct Probe {
    arguments: [usize; 3],
    message: Option<usize>,
    status: usize,
}

impl Probe {
    unsafe fn test(&self, call: &Call<'_>, flag: usize) -> i32 {
        let [source, tag, communicator] = self.arguments;
        // SAFETY: the program's arguments.
        unsafe {
            match self.message {
                Some(message) => {
                    call.library.call(Helper::Improbe, [source, tag, communicator, flag, message, self.status])
                }
                None => call.library.call(Helper::Iprobe, [source, tag, communicator, flag, self.status]),
            }
        }
    }

    unsafe fn wait(&self, call: &Call<'_>) -> i32 {
        let [source, tag, communicator] = self.arguments;
        // SAFETY: the program's arguments.
        unsafe {
            let mut error = 0;
            let mut flag = 0i32;
            pending::poll(call.library, &[], || {
                error = self.test(call, out(&mut flag));
                error != 0 || flag != 0
            });
            match self.message {
                _ if error != 0 || flag != 0 => error,
                _ if library::yields() => library::poll(|flag| self.test(call, flag)),
                Some(message) => call.library.call(Helper::Mprobe, [source, tag, communicator, message, self.status]),
                None => call.library.call(Helper::Probe, [source, tag, communicator, self.status]),
            }
        }
    }
}

/// `MPI_Probe`, `MPI_Iprobe`, `MPI_Mprobe` and `MPI_Improbe`.
#[inline]
pub(super) unsafe fn probe(call: &mut Call<'_>, form: Form) -> i32 {
    let is_matched = matches!(call.target.class(), Class::MatchedProbe(_));
    let after_flag = 3 + u8::from(form != Form::Blocking);
    let status_at = usize::from(after_flag + u8::from(is_matched));
    let mut pattern = Pattern::of(call, 0);
    let mut own = Status::default();
    // A failed probe must leave the program's status as it is, so this is not `Call::status`.
    if call.given[status_at] == call.library.abi.status_ignore {
        call.arguments[status_at] = out(&mut own);
    }
    let (message, status) = (is_matched.then(|| call.word(after_flag)), call.arguments[status_at]);
    let mut probe = Probe { arguments: [call.word(0), call.word(1), call.word(2)], message, status };
    // SAFETY: the arguments are those of these functions.
    unsafe {
        let error = if form == Form::Blocking || role().follows() {
            probe.arguments[..2].copy_from_slice(&pattern.post(call));
            if let Some(flag) = call.target.flag {
                *call.pointer::<i32>(flag) = 1;
            }
            wait(call, &probe)
        } else {
            if pattern.source == call.library.abi.any_source
                && let Some(given) = crate::choices::next_source()
            {
                call.arguments[0] = given as usize;
            }
            let mut error = 0;
            let found = posting::attempt(|| {
                error = call.real();
                let found = error != 0 || *call.pointer::<i32>(3) != 0;
                if found {
                    call.passed();
                }
                found
            });
            if !found {
                call.failed();
                pending::after_failed_test(call.library, &[]);
                return 0;
            }
            pattern.post(call);
            error
        };
        if error == 0 {
            pattern.matched(call.library, status, u64::MAX);
            if let Some(message) = message
                && gaps::are_left()
                && let Some(members) = Members::of(call.library, pattern.communicator)
            {
                gaps::note_message(call.library.read_handle(message), members);
            }
        }
        error
    }
}

unsafe fn wait(call: &mut Call<'_>, probe: &Probe) -> i32 {
    // SAFETY: the program's arguments.
    unsafe {
        // In a replay the message depends on no later post of this rank, so the probe may block while it holds the
        // lock.
        if role().follows() || !posting::is_concurrent() {
            return posting::in_order(call, |call| probe.wait(call));
        }
        let (mut error, mut flag) = (0, 0i32);
        while !posting::attempt(|| {
            error = probe.test(call, out(&mut flag));
            error != 0 || flag != 0
        }) {
            syscall::sched_yield();
        }
        error
    }
}
