//! Functions of the program that the library calls: reduction operators, error handlers, attribute and request
//! callbacks.
//!
//! The library is given a stub in place of each. The stub makes the thread visible to the runtime again while the
//! program's function runs.
//!
//! A self-contained replay has no library to make these calls. So its recording stores each call, with the memory of
//! the library that its arguments point to. Recording and replay both pass copies of that memory on the program's heap.

use super::call::Call;
use super::interpose::{self, Binding};
use super::library::{self, Helper, Library};
use super::{contained, datatype, divergence, per_thread, role, turn_slot};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::Ordering;
use relive_mpi_table::{Argument, Callback};
use relive_rt::environment::memory::heap;
use relive_rt::gate::boundary;
use relive_sys::interpose::runtime_stack;
use relive_sys::interpose::stubs::{self, ARGUMENTS, Arguments, Entered};
use relive_sys::sync::lock::Lock;
use relive_trace::control::turn;
use relive_trace::record::CALLBACK;

/// A function that the program has registered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Registered {
    function: usize,
    kind: Callback,
    is_large: bool,
    /// A Fortran binding registered it, so it gets Fortran handles, and every argument by reference.
    is_fortran: bool,
}

/// The stubs by function and kind. A program may register one function any number of times.
static STUBS: Lock<BTreeMap<(usize, u8), usize>> = Lock::new(BTreeMap::new());

/// Replaces the arguments that are functions of the program by stubs.
pub(super) fn register(call: &mut Call<'_>, functions: &[(Argument, Callback)]) {
    /// Smaller addresses are predefined callbacks of the standard ABI.
    const ADDRESS_MIN: usize = 4096;
    let is_fortran = interpose::is_fortran_binding(call.pc);
    if call.target.entry.function.name == "ompi_errhandler_create" && !is_fortran {
        return super::call::refuse(&call.target.entry, "the arguments of this error handler are not known", call.pc);
    }
    for &(at, kind) in functions {
        let function = call.word(at);
        if function < ADDRESS_MIN || interpose::is_library(function) {
            continue;
        }
        let registered = Registered { function, kind, is_large: call.target.entry.is_large, is_fortran };
        let mut stubs = STUBS.lock();
        let known = stubs.get(&(function, kind as u8)).copied();
        let Some(stub) = known.or_else(|| interpose::bind(Binding::Callback(registered))) else {
            drop(stubs);
            return super::call::refuse(
                &call.target.entry,
                "the program has registered too many different functions",
                call.pc,
            );
        };
        stubs.insert((function, kind as u8), stub);
        call.arguments[usize::from(at)] = stub;
    }
}

/// Runs a registered function of the program when the library calls its stub.
///
/// # Safety
/// The arguments must be valid for that function.
pub(super) unsafe fn run(registered: &Registered, entered: &Entered) -> usize {
    // SAFETY: guaranteed by the caller.
    let call = || unsafe { stubs::call(registered.function, &entered.arguments, 0).word };
    // On one of the library's own threads the function stays opaque.
    let Some(depth) = boundary::enter_program() else { return call() };
    let state = turn_slot().map(|slot| (slot, slot.state.swap(turn::RUNNING, Ordering::AcqRel)));
    // A refused call may have changed the function's signature, as the bindings for C++ do.
    let result = match library::get() {
        Some(library) if role().stores() && !crate::call::has_refused() => {
            // SAFETY: guaranteed by the caller.
            unsafe { store(library, registered, &entered.arguments) }
        }
        _ => call(),
    };
    if let Some((slot, state)) = state {
        slot.state.store(state, Ordering::Release);
    }
    boundary::leave_program(depth);
    result
}

/// Memory of the library that an argument points to.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
struct Pointee {
    /// The position of the argument.
    at: usize,
    /// The start of the memory, relative to the address in the argument.
    offset: isize,
    bytes: usize,
}

const POINTEES_MAX: usize = 4;
/// As [`Pointee::at`]: the memory is at the first argument, and has a word for each argument to point to. An argument that is not 0
/// stays as it is.
const EACH_ARGUMENT: usize = usize::MAX;
const WORD_BYTES: usize = size_of::<usize>();

/// The arguments of an attribute's callback in Fortran. There are more of them than [`POINTEES_MAX`], so they are gathered.
struct References {
    /// The size of each, or 0 for one that points to the program's memory. Those of four bytes are at the start of their words.
    sizes: &'static [usize],
    words: [usize; 7],
}

impl References {
    unsafe fn of(library: &Library, registered: &Registered, given: &Arguments) -> Option<Self> {
        // MPICH passes the program's own variable as the state.
        let is_mpich = library.abi.handle_bytes == size_of::<i32>();
        let sizes: &[usize] = match (registered.is_fortran, registered.kind, is_mpich) {
            (true, Callback::CopyAttribute, true) => &[4, 4, 0, 8, 8, 4, 4],
            (true, Callback::CopyAttribute, false) => &[4, 4, 8, 8, 8, 4, 4],
            (true, Callback::DeleteAttribute, true) => &[4, 4, 8, 0, 4],
            (true, Callback::DeleteAttribute, false) => &[4, 4, 8, 8, 4],
            _ => return None,
        };
        let mut words = [0; 7];
        for ((word, &address), &bytes) in words.iter_mut().zip(given).zip(sizes) {
            // SAFETY: the library's variable. In the functions of MPI-1 a value has only four bytes, but lies among others.
            unsafe { core::ptr::copy_nonoverlapping(address as *const u8, (&raw mut *word).cast(), bytes) };
        }
        Some(Self { sizes, words })
    }

    fn invocation(&self, given: &Arguments) -> Invocation {
        let mut invocation = Invocation::default();
        invocation.arguments[0] = self.words.as_ptr().expose_provenance();
        if let Some(at) = self.sizes.iter().position(|&bytes| bytes == 0) {
            invocation.arguments[at] = given[at];
        }
        invocation.pointees[0] = Pointee { at: EACH_ARGUMENT, offset: 0, bytes: self.sizes.len() * WORD_BYTES };
        invocation
    }

    /// Gives the library the outputs in `copy`. The value comes first, so that its surplus bytes cannot undo another output.
    unsafe fn scatter(&self, copy: usize, given: &Arguments) {
        const FIRST_OUTPUT: usize = 4;
        for (at, &bytes) in self.sizes.iter().enumerate().skip(FIRST_OUTPUT) {
            // SAFETY: the caller passes the copy of `words`, and the arguments of [`Self::of`].
            unsafe {
                core::ptr::copy_nonoverlapping((copy + at * WORD_BYTES) as *const u8, given[at] as *mut u8, bytes);
            }
        }
    }
}

/// A call of a registered function, as it is stored.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
struct Invocation {
    arguments: [usize; 6],
    pointees: [Pointee; POINTEES_MAX],
}

impl Invocation {
    /// Returns the call, and the pointees that the function writes.
    unsafe fn of(library: &Library, registered: &Registered, given: &Arguments) -> (Self, Range<usize>) {
        let (abi, whole) = (library.abi, |at, bytes| Pointee { at, offset: 0, bytes });
        let handle_bytes = if registered.is_fortran { size_of::<i32>() } else { abi.handle_bytes };
        let count_bytes = if registered.is_large { size_of::<i64>() } else { size_of::<i32>() };
        let (used, pointees, outputs): (usize, &[Pointee], _) = match registered.kind {
            Callback::Reduction => {
                // SAFETY: the caller passes the arguments of a reduction operator.
                let vector = unsafe { vector(library, registered, given) };
                (4, &[vector, Pointee { at: 1, ..vector }, whole(2, count_bytes), whole(3, handle_bytes)], 1..2)
            }
            Callback::ErrorHandler => (2, &[whole(0, handle_bytes), whole(1, size_of::<i32>())], 1..2),
            Callback::CopyAttribute => (6, &[whole(4, size_of::<usize>()), whole(5, size_of::<i32>())], 0..2),
            Callback::QueryRequest => (2, &[whole(1, abi.status_bytes)], 0..1),
            Callback::ByValue | Callback::DeleteAttribute => (4, &[], 0..0),
        };
        let mut invocation = Self::default();
        invocation.arguments[..used].copy_from_slice(&given[..used]);
        invocation.pointees[..pointees.len()].copy_from_slice(pointees);
        (invocation, outputs)
    }

    fn range(&self, pointee: &Pointee) -> Range<usize> {
        let at = if pointee.at == EACH_ARGUMENT { 0 } else { pointee.at };
        let start = self.arguments[at].wrapping_add_signed(pointee.offset);
        start..start + pointee.bytes
    }

    /// Calls `function` on the program's stack, with copies of the pointees that `fill` makes. `after` sees each copy
    /// once the function has returned. `in_use` is the lowest address in use on the runtime stack.
    unsafe fn call(
        &self,
        function: usize,
        in_use: usize,
        mut fill: impl FnMut(&Pointee, usize),
        after: impl Fn(usize, usize),
    ) -> usize {
        let mut arguments = [0; ARGUMENTS];
        arguments[..6].copy_from_slice(&self.arguments);
        let mut copies = Vec::new();
        for pointee in self.pointees.iter().filter(|pointee| pointee.bytes > 0) {
            let Some(copy) = heap::allocate(pointee.bytes).map(|block| block.address.expose_provenance()) else {
                divergence::give_up(format_args!("there is no memory to copy the arguments of an MPI callback"))
            };
            fill(pointee, copy);
            if pointee.at == EACH_ARGUMENT {
                for at in (0..pointee.bytes / WORD_BYTES)
                    .filter(|&at| at == 0 || self.arguments.get(at).is_none_or(|&it| it == 0))
                {
                    arguments[at] = copy + at * WORD_BYTES;
                }
            } else {
                arguments[pointee.at] = copy.wrapping_add_signed(-pointee.offset);
            }
            copies.push((pointee.at, copy));
        }
        // SAFETY: the caller passes the function that takes these arguments.
        let result = runtime_stack::call_back(in_use, |stack| unsafe { stubs::call(function, &arguments, stack).word });
        for (at, copy) in copies {
            after(at, copy);
            // SAFETY: the block that was allocated above.
            let _ = unsafe { heap::free(copy as *mut u8) };
        }
        result
    }
}

/// The first vector of a reduction operator.
unsafe fn vector(library: &Library, registered: &Registered, given: &Arguments) -> Pointee {
    // SAFETY: the third argument points to the length, and the fourth to the datatype.
    unsafe {
        let count = if registered.is_large { *(given[2] as *const isize) } else { *(given[2] as *const i32) as isize };
        let datatype = if registered.is_fortran && library.abi.handle_bytes != size_of::<i32>() {
            library.call_for_word(Helper::TypeFromFortran, [*(given[3] as *const i32) as usize])
        } else {
            library.read_handle(given[3])
        };
        let layout = datatype::measure(library, datatype);
        let last = (count - 1).max(0) * layout.extent;
        Pointee {
            at: 0,
            offset: layout.hull.0 + last.min(0),
            bytes: if count > 0 { layout.hull.1 + last.unsigned_abs() } else { 0 },
        }
    }
}

unsafe fn store(library: &Library, registered: &Registered, given: &Arguments) -> usize {
    /// The bytes of the library's stack that this function and its callees use before they switch stacks.
    const OWN_FRAMES: usize = 16 << 10;
    let stack = &per_thread().stack;
    let outer = (stack.free_end.get(), stack.runtime_low.get());
    stack.free_end.set((&raw const outer).addr() - OWN_FRAMES);
    // SAFETY: the arguments are valid for the function, so the pointees are readable and the outputs writable.
    let result = unsafe {
        let references = References::of(library, registered, given);
        let (invocation, outputs) = match &references {
            Some(references) => (references.invocation(given), 0..0),
            None => Invocation::of(library, registered, given),
        };
        let head = core::slice::from_raw_parts((&raw const invocation).cast(), size_of::<Invocation>());
        contained::append(CALLBACK, registered.function, head, &invocation.pointees.map(|it| invocation.range(&it)));
        let fill = |pointee: &Pointee, copy| {
            core::ptr::copy_nonoverlapping(
                invocation.range(pointee).start as *const u8,
                copy as *mut u8,
                pointee.bytes,
            );
        };
        let copy_back = |at, copy| {
            if let Some(references) = &references {
                references.scatter(copy, given);
            }
            for pointee in invocation.pointees[outputs.clone()].iter().filter(|pointee| pointee.at == at) {
                core::ptr::copy_nonoverlapping(
                    copy as *const u8,
                    invocation.range(pointee).start as *mut u8,
                    pointee.bytes,
                );
            }
        };
        invocation.call(registered.function, outer.1, fill, copy_back)
    };
    let stack = &per_thread().stack;
    stack.free_end.set(outer.0);
    stack.runtime_low.set(outer.1);
    result
}

/// Makes the stored call that comes next in a self-contained replay.
pub(super) fn restore() {
    let taken = contained::take(CALLBACK);
    let mut filler = taken.filler();
    let mut invocation = Invocation::default();
    // SAFETY: an invocation is plain data. The recording called this function with it, at the same addresses.
    unsafe {
        filler.fill(library::out(&mut invocation), size_of::<Invocation>());
        let fill = |pointee: &Pointee, copy| filler.fill(copy, pointee.bytes);
        invocation.call(taken.result as usize, (&raw const invocation).addr(), fill, |_, _| {});
    }
    filler.finish(CALLBACK.into());
}
