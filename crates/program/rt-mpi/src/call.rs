//! What every intercepted MPI call goes through: it is counted and checked in the log, carried out by the module of its
//! class, and stored if the trace is self-contained.

use super::library::{self, Library, Status, out};
use super::log::{self, Begun};
use super::sent::{self, Sent};
use super::target::Target;
use super::{
    Role, callbacks, chaos, complete, contained, datatype, divergence, lifecycle, logged, outputs, probe, receive,
    request_calls, role, send, turn_slot, windows,
};
use crate::windows::Moment;
use crate::{files, gaps, late_receive, pending, pending_buffers, regions, steps};
use alloc::vec::Vec;
use core::cell::Cell;
use core::ffi::CStr;
use core::fmt::Display;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};
use relive_mpi_table::{Abi, Argument, Class, Scope};
use relive_order::Kind;
use relive_rt::gate::{kernel_clock, record, replay};
use relive_rt::scheduler::outside;
use relive_rt::state::control::{self, Mode};
use relive_rt::state::{opaque, thread};
use relive_rt::stream::unsupported;
use relive_sys::interpose::stubs::{Arguments, Entered};
use relive_trace::control::turn;
use relive_trace::mpi::Signature;

/// One call that is being carried out.
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) target: &'static Target,
    pub(super) library: &'static Library,
    /// The arguments as the program passed them.
    pub(super) given: &'a Arguments,
    /// The arguments for the library.
    pub(super) arguments: Arguments,
    pub(super) pc: usize,
    /// The memory that the call wrote, if that is stored.
    pub(super) written: Vec<Range<usize>>,
    /// The addresses and the new bytes of what has changed in windows, oldest first.
    pub(super) changes: Vec<(usize, Vec<u8>)>,
    /// The payloads that it leaves out, encoded.
    pub(super) gaps: Vec<u8>,
    /// It is a flush that completes the fetch of a flag or a counter.
    pub(super) fetches_flag: bool,
    /// An earlier call has filled the buffer that it looks at now.
    pub(super) repeats_delivery: bool,
    begun: Option<Begun>,
    /// The numbers of its [`steps`], or 0 until they are counted.
    pub(super) first_step: Cell<u64>,
    pub(super) last_step: Cell<u64>,
    /// What a self-contained trace says about its buffers or its new communicator; see [`regions`].
    pub(super) description: Vec<u8>,
}

/// Set when this process has made a call that cannot be replayed. From then on calls only pass through.
static REFUSED: AtomicBool = AtomicBool::new(false);

pub(super) fn has_refused() -> bool {
    REFUSED.load(Ordering::Relaxed)
}

/// Whether the calling thread's MPI calls are recorded or replayed.
#[inline]
fn takes_part() -> bool {
    let Some(thread) = thread::current_if_known() else {
        if !opaque::is_on() {
            unsupported::on_foreign_thread(0);
        }
        return false;
    };
    relive_rt::lifecycle::init_fork_child(thread);
    control::mode() != Mode::Off && !REFUSED.load(Ordering::Relaxed)
}

/// # Safety
/// The arguments must be valid for the function.
#[inline]
pub(super) unsafe fn intercept(target: &'static Target, entered: &Entered) -> usize {
    let given = &entered.arguments;
    // SAFETY: guaranteed by the caller.
    unsafe {
        if !takes_part() {
            // The other ranks wait in the barrier even if the recording of this one has ended.
            if !opaque::is_on() {
                chaos::barrier(target, given);
                if chaos::varies_matches() && thread::current_if_known().is_some() {
                    return late_receive::around(&mut Call::new(target, entered), |call| call.real_word());
                }
            }
            return target.result(library::invoke_on(target.real, given, 0));
        }
        let call = &mut Call::new(target, entered);
        if target.is_counted {
            // Count the call, so that a replay runs a signal handler before the same call.
            thread::current().count_call();
            if control::mode() == Mode::Replay { replay::deliver_due() } else { record::deliver_deferred_signals() }
        }
        if matches!(target.class(), Class::Init) {
            lifecycle::before_init();
        }
        if let Some(result) = role().is_contained().then(|| contained::use_programs_heap(call)).flatten() {
            return result;
        }
        sent::check_requests(call);
        let sent = Sent::of(call);
        if let Some(sent) = sent.filter(|sent| sent.is_overwritten) {
            sent.check(call);
        }
        logged::sizes::exchange(call);
        let logged = logged::begin(call);
        let requests = pending_buffers::before(call);
        if target.packs {
            steps::begin(call);
        }
        let result = if role() == Role::ReplayContained { contained::restore(call) } else { call.run() };
        steps::end(call);
        if result as i32 == 0 {
            if target.class() == Class::Init {
                steps::note_thread_level(call);
            }
            regions::exchange(call);
        }
        if let Some(requests) = requests {
            pending_buffers::after(call, &requests, result);
        }
        if let Some(logged) = logged {
            logged.end(call, result);
        }
        if let Some(sent) = sent.filter(|sent| !sent.is_overwritten && result as i32 == 0) {
            sent.check(call);
        }
        result
    }
}

/// # Safety
/// The arguments must be valid for the function at `real`.
pub(super) unsafe fn intercept_unknown(name: &CStr, real: usize, entered: &Entered) -> usize {
    if takes_part() {
        let name = name.to_str().unwrap_or("?");
        refuse(&name.strip_prefix('P').unwrap_or(name), "relive does not know this function", entered.pc);
    }
    // SAFETY: guaranteed by the caller.
    unsafe { library::invoke_on(real, &entered.arguments, 0).word }
}

/// Handles a call that cannot be replayed. A recording of this rank ends with a message, and the program keeps running.
/// A replay ends with a report.
#[cold]
pub(super) fn refuse(what: &dyn Display, why: &str, pc: usize) {
    if role().follows() || role() == Role::ReplayContained {
        divergence::impossible(pc, format_args!("{what} cannot be replayed: {why}; the recording ends there"));
    }
    log::stop();
    if !REFUSED.swap(true, Ordering::Relaxed) {
        let rank = control::control_block().rank.number.load(Ordering::Relaxed);
        relive_rt::state::log::line(format_args!(
            "the recording of rank {rank} ends here: {what} cannot be replayed: {why}; the program goes on"
        ));
    }
    unsupported::cut_here();
}

impl<'a> Call<'a> {
    #[inline(always)]
    fn new(target: &'static Target, entered: &'a Entered) -> Self {
        let given = &entered.arguments;
        Self {
            target,
            library: target.library,
            given,
            arguments: *given,
            pc: entered.pc,
            written: Vec::new(),
            changes: Vec::new(),
            gaps: Vec::new(),
            fetches_flag: false,
            repeats_delivery: false,
            begun: None,
            first_step: Cell::new(0),
            last_step: Cell::new(0),
            description: Vec::new(),
        }
    }

    /// Carries the call out on the real library.
    unsafe fn run(&mut self) -> usize {
        let is_test = self.target.flag.is_some();
        // SAFETY: the arguments are valid for the function.
        unsafe {
            if is_test && role().follows() {
                if log::next_test_fails() {
                    self.fail_test();
                    return 0;
                }
                if log::is_at_end() {
                    self.poll_until_killed();
                }
                self.passed();
            } else if !is_test && self.target.is_counted {
                self.begin();
                gaps::offer(self);
                pending::before_call(self);
                chaos::before_call(self);
                windows::compare(self, Moment::Before);
            }
            if self.target.frees_members {
                gaps::communicator_freed();
            }
            if self.target.opens_file && role() == Role::RecordContained {
                files::note_opened_by_library(self.word(1));
            }
            let before = if role().stores() { outputs::before(self) } else { Vec::new() };
            let result =
                if chaos::varies_matches() { late_receive::around(self, Self::carry_out) } else { self.carry_out() };
            if is_test && self.begun.is_none() {
                return result;
            }
            outputs::after(self, result as i32, &before);
            self.finish(result);
            result
        }
    }

    unsafe fn carry_out(&mut self) -> usize {
        // SAFETY: the arguments are valid for the function, which is of this class.
        let error = unsafe {
            match self.target.class() {
                Class::Local if self.target.queries_window => windows::query(self),
                Class::Local if self.target.queries_type_attribute => {
                    let error = self.real();
                    if error == 0 {
                        contained::store_attribute(self);
                    }
                    error
                }
                Class::Local | Class::AllocateMemory | Class::FreeMemory => return self.real_word(),
                Class::Time => return lifecycle::time(self),
                Class::Blocking => self.real(),
                Class::Request { request, start } => request_calls::create(self, request, start),
                Class::Init => lifecycle::init(self),
                Class::Finalize => lifecycle::finalize(self),
                Class::Abort => lifecycle::abort(self),
                Class::Send { form, .. } => send::send(self, form),
                Class::Receive(form) => receive::receive(self, form),
                Class::SendReceive(form) => send::exchange(self, form, receive::OF_SENDRECV),
                Class::SendReceiveReplace(form) => send::exchange(self, form, receive::OF_REPLACE),
                Class::Probe(form) | Class::MatchedProbe(form) => probe::probe(self, form),
                Class::MatchedReceive(form) => receive::matched(self, form),
                Class::Start => request_calls::start(self, 1, self.given[0]),
                Class::StartAll => request_calls::start(self, self.int(0), self.given[1]),
                Class::Cancel => request_calls::cancel(self),
                Class::FreeRequest => request_calls::free(self),
                Class::Complete(scope, completion) => complete::complete(self, scope, completion),
                Class::GetAttribute => contained::get_attribute(self),
                Class::FreeDatatype => datatype::free(self),
                Class::Register(functions) => {
                    callbacks::register(self, functions);
                    return self.real_word();
                }
                Class::Window(what) => windows::carry_out(self, what),
                Class::Refused(why) => {
                    refuse(&self.target.entry, why, self.pc);
                    self.real()
                }
            }
        };
        error as u32 as usize
    }

    /// Calls the real function with [`Call::arguments`], and returns its error code.
    #[inline]
    pub(super) unsafe fn real(&self) -> i32 {
        // SAFETY: the arguments are valid for the function.
        unsafe { self.real_word() as i32 }
    }

    /// Like [`Call::real`], for a function that returns a handle or the bits of a `double`.
    #[inline]
    pub(super) unsafe fn real_word(&self) -> usize {
        // SAFETY: the arguments are valid for the function.
        let call = || self.target.result(unsafe { library::invoke(self.target.real, &self.arguments) });
        if role().stores() && self.target.is_counted && self.target.may_block() { outside::run(call) } else { call() }
    }

    #[inline]
    fn begin(&mut self) {
        self.begun = Some(log::begin(self.signature(), self.pc));
        steps::begin(self);
        if role().stores() {
            contained::order_before(self);
        } else {
            // Another thread of this rank may get a message that this call causes.
            kernel_clock::may_wake();
        }
        self.show_state(turn::IN_MPI);
    }

    /// Notes that this test succeeds. A recording calls this after the test; a replay knows beforehand.
    pub(super) fn passed(&mut self) {
        log::test_passed();
        self.begin();
    }

    /// Notes that this test failed.
    pub(super) fn failed(&self) {
        log::test_failed(self.target.id);
        if role().stores() {
            record::failure(Kind::Mpi, 0);
            outside::polled();
        }
    }

    /// Lets the test fail without asking the library.
    unsafe fn fail_test(&self) {
        // SAFETY: the arguments are valid for the function.
        unsafe { self.write_failure() };
        self.failed();
    }

    /// Writes the outputs of a failed test.
    pub(super) unsafe fn write_failure(&self) {
        // SAFETY: the arguments are valid for the function.
        unsafe {
            if let Some(flag) = self.target.flag {
                *self.pointer::<i32>(flag) = 0;
            }
            if let Class::Complete(Scope::Any, _) = self.target.class() {
                *self.pointer::<i32>(2) = Abi::UNDEFINED;
            }
        }
    }

    /// Handles the test in which the recording ends. The library may have had a fatal error in it, so the test is
    /// repeated until it succeeds or returns an error.
    #[cold]
    unsafe fn poll_until_killed(&self) -> ! {
        log::check_not_complete(self.signature(), self.pc);
        self.show_state(turn::IN_MPI);
        let flag = self.target.flag.map_or(0, |flag| self.given[usize::from(flag)]);
        // SAFETY: the arguments are valid for the function.
        while unsafe { self.real() == 0 && *(flag as *const i32) == 0 } {
            lifecycle::pause();
        }
        lifecycle::park(self.pc)
    }

    #[inline]
    unsafe fn finish(&mut self, result: usize) {
        let is_done = self.begun.is_some_and(|begun| log::finish(begun, self.target.id, self.pc));
        if role().stores() {
            if self.begun.is_some() {
                windows::compare(self, Moment::After);
            }
            // SAFETY: the call has written these ranges.
            unsafe { contained::store(self, result) };
        } else if self.begun.is_some() {
            // The call may have waited for a message that another thread of this rank caused.
            kernel_clock::may_have_waited();
        }
        if is_done {
            lifecycle::reached_end(lifecycle::Hold::Yes);
        }
        if self.begun.is_some() {
            self.show_state(turn::RUNNING);
        }
    }

    /// Shows the launcher of a replay whether the thread is inside this call.
    #[inline]
    pub(super) fn show_state(&self, state: u32) {
        if let Some(slot) = turn_slot() {
            slot.pc.store(self.pc as u64, Ordering::Relaxed);
            slot.mpi_function.store(self.target.id, Ordering::Relaxed);
            slot.state.store(state, Ordering::Release);
        }
    }

    /// What identifies the call in a replay.
    #[inline(always)]
    pub(super) fn signature(&self) -> Signature {
        let (peer, count) = match self.target.class() {
            Class::Send { .. } | Class::Receive(_) | Class::SendReceive(_) | Class::SendReceiveReplace(_) => {
                (Some(3), self.count(1))
            }
            Class::Probe(_) | Class::MatchedProbe(_) => (Some(0), 0),
            Class::Complete(Scope::Any | Scope::Some | Scope::All, _) | Class::StartAll => (None, self.int(0).into()),
            Class::Abort => (None, self.int(1).into()),
            _ => (None, 0),
        };
        let (peer, tag) = peer.map_or((0, 0), |at: usize| {
            (self.library.canonical_peer(self.given[at]), self.library.canonical_tag(self.given[at + 1]))
        });
        Signature { function: self.target.id, peer, tag, count }
    }

    #[inline]
    pub(super) fn word(&self, at: Argument) -> usize {
        self.given[usize::from(at)]
    }

    #[inline]
    pub(super) fn int(&self, at: Argument) -> i32 {
        self.word(at) as i32
    }

    /// An argument that is an `int`, or an `MPI_Count` in the large-count form.
    #[inline]
    pub(super) fn count(&self, at: Argument) -> i64 {
        if self.target.entry.is_large { self.word(at) as i64 } else { self.int(at).into() }
    }

    #[inline]
    pub(super) fn handle(&self, at: Argument) -> usize {
        self.library.handle(self.word(at))
    }

    #[inline]
    pub(super) fn pointer<T>(&self, at: Argument) -> *mut T {
        self.word(at) as *mut T
    }

    /// The status that the library will fill for the argument `at`: the program's, or `own` if the program ignores it.
    /// It describes no message until then.
    #[inline]
    pub(super) unsafe fn status(&mut self, at: Argument, own: &mut Status) -> usize {
        // MPICH rejects a null status, and must still see it.
        let is_ignored = self.word(at) == self.library.abi.status_ignore;
        let address = if is_ignored || self.word(at) == 0 { out(own) } else { self.word(at) };
        if is_ignored {
            self.arguments[usize::from(at)] = address;
        }
        // SAFETY: the program's status or ours.
        unsafe { (*self.library.fields(address))[0] = Abi::UNDEFINED };
        address
    }

    /// Notes that the call wrote these bytes.
    #[inline]
    pub(super) fn wrote(&mut self, address: usize, bytes: usize) {
        if role().stores() && address != 0 && bytes != 0 {
            self.written.push(address..address + bytes);
        }
    }
}
