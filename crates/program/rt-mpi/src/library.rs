//! The loaded MPI library: its constants, the functions that the runtime calls itself, and how it calls them.

use super::{per_thread, role};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::cell::Cell;
use core::ops::Range;
use core::sync::atomic::{AtomicPtr, Ordering};
use relive_mpi_table::{Abi, Constant, Family};
use relive_rt::scheduler::outside;
use relive_rt::state::{control, opaque};
use relive_sys::image::loaded::Module;
use relive_sys::interpose::stubs::{self, ARGUMENTS, Arguments, Returned};
use relive_sys::linux::syscall;
use relive_trace::control::rank::option;
use relive_trace::mpi::{Envelope, Signature};

macro_rules! helpers {
    ($($variant:ident = $name:literal),* $(,)?) => {
        /// A function of the library that the runtime calls itself.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Helper { $($variant),* }
        const HELPERS: &[&str] = &[$($name),*];
    };
}

helpers! {
    CartDimensions = "Cartdim_get", CommRank = "Comm_rank", CommRemoteSize = "Comm_remote_size", CommSize = "Comm_size",
    CommTestInter = "Comm_test_inter", DistGraphNeighbors = "Dist_graph_neighbors_count", GetCount = "Get_count",
    GetStatus = "Request_get_status", GraphNeighbors = "Graph_neighbors_count", Ibarrier = "Ibarrier", Improbe = "Improbe", Iprobe = "Iprobe",
    Irecv = "Irecv", IrecvLarge = "Irecv_c", Isend = "Isend", IsendLarge = "Isend_c", Mprobe = "Mprobe", Pack = "Pack",
    PackSize = "Pack_size", Probe = "Probe", QueryThread = "Query_thread", RequestFree = "Request_free", Start = "Start",
    Test = "Test", Testall = "Testall", TestCancelled = "Test_cancelled", TopologyTest = "Topo_test",
    TypeCommit = "Type_commit", TypeContents = "Type_get_contents", TypeContentsLarge = "Type_get_contents_c",
    TypeContiguous = "Type_contiguous", TypeEnvelope = "Type_get_envelope", TypeEnvelopeLarge = "Type_get_envelope_c",
    TypeExtent = "Type_get_extent", TypeFree = "Type_free", TypeFromFortran = "Type_f2c", TypeSize = "Type_size_x",
    TypeTrueExtent = "Type_get_true_extent", Version = "Get_library_version", Wait = "Wait", Waitall = "Waitall",
    CommGroup = "Comm_group", GroupFree = "Group_free", GroupTranslate = "Group_translate_ranks",
    TypeName = "Type_get_name", GetElementsLarge = "Get_elements_x", SharedQuery = "Win_shared_query",
}

/// The MPI library of this process.
#[derive(Debug)]
pub(super) struct Library {
    pub(super) family: Family,
    pub(super) abi: &'static Abi,
    pub(super) comm_world: usize,
    pub(super) comm_self: usize,
    pub(super) comm_null: usize,
    pub(super) datatype_null: usize,
    pub(super) request_null: usize,
    pub(super) byte: usize,
    pub(super) packed: usize,
    /// Open MPI's handles for requests that are complete at once; 0 for one that the library lacks.
    empty_requests: [usize; 2],
    /// The `PMPI_` functions by their names without that prefix.
    functions: BTreeMap<&'static [u8], usize>,
    helpers: [usize; HELPERS.len()],
}

static LIBRARY: AtomicPtr<Library> = AtomicPtr::new(core::ptr::null_mut());

/// Takes `module` as the MPI library of this process, before its symbols are replaced.
pub(super) fn install(family: Family, module: &Module, program: &Module) -> Result<&'static Library, &'static str> {
    if get().is_some() {
        return Err("the process has loaded another MPI library before");
    }
    let abi = family.abi();
    let constant = |constant| match constant {
        Constant::Value(value) => Ok(value),
        // After a copy relocation the library itself uses the program's copy.
        Constant::Symbol(name) => {
            program.find(name.as_bytes()).or_else(|| module.find(name.as_bytes())).ok_or("it lacks a predefined handle")
        }
    };
    let profiled = module.symbols().filter_map(|it| Some((it.name.to_bytes().strip_prefix(b"PMPI_")?, it.address)));
    let functions: BTreeMap<_, _> = profiled.collect();
    let library = Box::leak(Box::new(Library {
        family,
        abi,
        comm_world: constant(abi.comm_world)?,
        comm_self: constant(abi.comm_self)?,
        comm_null: constant(abi.comm_null)?,
        datatype_null: constant(abi.datatype_null)?,
        request_null: constant(abi.request_null)?,
        byte: constant(abi.byte)?,
        packed: constant(abi.packed)?,
        empty_requests: ["ompi_request_empty", "ompi_request_empty_send"]
            .map(|name| constant(Constant::Symbol(name)).unwrap_or(0)),
        helpers: core::array::from_fn(|index| functions.get(HELPERS[index].as_bytes()).copied().unwrap_or(0)),
        functions,
    }));
    if !library.has(Helper::Mprobe) {
        return Err("it is older than MPI 3");
    }
    LIBRARY.store(library, Ordering::Release);
    Ok(library)
}

/// The MPI library of this process, once one is loaded.
pub(super) fn get() -> Option<&'static Library> {
    // SAFETY: null, or the library that `install` leaked.
    unsafe { LIBRARY.load(Ordering::Acquire).as_ref() }
}

/// The address of a local that the library writes.
pub(super) fn out<T>(value: &mut T) -> usize {
    core::ptr::from_mut(value).expose_provenance()
}

/// A buffer large enough for the `MPI_Status` of any implementation.
pub(super) type Status = [u64; Abi::STATUS_BYTES_MAX / 8];

impl Library {
    /// The address of `PMPI_<name>`, or of its large-count form; 0 if the library lacks it.
    pub(super) fn function(&self, name: &str, is_large: bool) -> usize {
        let name = [name.as_bytes(), if is_large { b"_c" } else { b"" }].concat();
        self.functions.get(&name[..]).copied().unwrap_or(0)
    }

    /// Whether `MPI_Request_get_status` may make a complete persistent request inactive. It does in MPICH 5, and the program's
    /// own call would then get no status.
    pub(super) fn query_ends_persistent_request(&self) -> bool {
        self.family != Family::OpenMpi && self.function("Request_get_status_any", false) != 0
    }

    pub(super) fn has(&self, helper: Helper) -> bool {
        self.helpers[helper as usize] != 0
    }

    /// Calls a helper, and returns its error code.
    ///
    /// # Safety
    /// As for the MPI function.
    #[inline]
    pub(super) unsafe fn call<const N: usize>(&self, helper: Helper, given: [usize; N]) -> i32 {
        // SAFETY: guaranteed by the caller.
        unsafe { self.call_for_word(helper, given) as i32 }
    }

    /// Like [`Library::call`], for a helper that returns a handle.
    ///
    /// # Safety
    /// As for the MPI function.
    #[inline]
    pub(super) unsafe fn call_for_word<const N: usize>(&self, helper: Helper, given: [usize; N]) -> usize {
        let mut arguments = [0; ARGUMENTS];
        arguments[..N].copy_from_slice(&given);
        // SAFETY: guaranteed by the caller.
        let call = || unsafe { invoke(self.helpers[helper as usize], &arguments).word };
        let may_block = matches!(helper, Helper::Wait | Helper::Waitall | Helper::Probe | Helper::Mprobe);
        if may_block { outside::run(call) } else { call() }
    }

    /// The `int` that a helper returns about `object` through its second argument.
    ///
    /// # Safety
    /// `object` must be a valid handle or status for that helper.
    pub(super) unsafe fn ask(&self, helper: Helper, object: usize) -> i32 {
        let mut answer = 0;
        // SAFETY: guaranteed by the caller.
        unsafe { self.call(helper, [object, out(&mut answer)]) };
        answer
    }

    /// A handle that was passed by value, without the garbage in the rest of its register.
    #[inline]
    pub(super) fn handle(&self, argument: usize) -> usize {
        if self.abi.handle_bytes == 4 { argument as u32 as usize } else { argument }
    }

    /// Whether `handle` is one that the library gives to all requests of a kind that are complete at once.
    #[inline]
    pub(super) fn is_shared_request(&self, handle: usize) -> bool {
        /// MPICH's built-in requests, which its build with the standard ABI passes on as they are.
        const BUILT_IN: Range<usize> = 0x6C00_0000..0x7000_0000;
        if self.empty_requests[0] == 0 { BUILT_IN.contains(&handle) } else { self.empty_requests.contains(&handle) }
    }

    /// The address of element `index` of an array of handles.
    #[inline]
    pub(super) fn element(&self, array: usize, index: usize) -> usize {
        array + index * self.abi.handle_bytes
    }

    /// # Safety
    /// A handle must be at `address`.
    #[inline]
    pub(super) unsafe fn read_handle(&self, address: usize) -> usize {
        // SAFETY: guaranteed by the caller.
        unsafe {
            if self.abi.handle_bytes == 4 { *(address as *const u32) as usize } else { *(address as *const usize) }
        }
    }

    /// # Safety
    /// There must be room for a handle at `address`.
    pub(super) unsafe fn write_handle(&self, address: usize, handle: usize) {
        // SAFETY: guaranteed by the caller; the machine is little-endian.
        unsafe {
            core::ptr::copy_nonoverlapping((&raw const handle).cast(), address as *mut u8, self.abi.handle_bytes);
        };
    }

    /// The fields `MPI_SOURCE`, `MPI_TAG` and `MPI_ERROR` of the status at `address`.
    pub(super) fn fields(&self, address: usize) -> *mut [i32; 3] {
        (address + self.abi.source_offset) as *mut [i32; 3]
    }

    /// The message that a status describes; `None` if it describes none.
    ///
    /// # Safety
    /// A status must be at `address`.
    #[inline]
    pub(super) unsafe fn envelope(&self, address: usize) -> Option<Envelope> {
        // SAFETY: guaranteed by the caller.
        let [source, tag, _] = unsafe { *self.fields(address) };
        (source >= 0).then_some(Envelope { source, tag })
    }

    /// A rank as a trace stores it.
    #[inline]
    pub(super) fn canonical_peer(&self, argument: usize) -> i32 {
        match argument as i32 {
            peer if peer == self.abi.any_source => Signature::ANY,
            peer if peer == self.abi.proc_null => Signature::NO_PROCESS,
            peer => peer,
        }
    }

    /// A tag as a trace stores it.
    #[inline]
    pub(super) fn canonical_tag(&self, argument: usize) -> i32 {
        if argument as i32 == self.abi.any_tag { Signature::ANY } else { argument as i32 }
    }

    /// `MPI_Wait`.
    ///
    /// # Safety
    /// As for the MPI function.
    #[inline]
    pub(super) unsafe fn wait(&self, request: usize, status: usize) -> i32 {
        // SAFETY: guaranteed by the caller.
        unsafe {
            if yields() {
                return poll(|flag| self.call(Helper::Test, [request, flag, status]));
            }
            self.call(Helper::Wait, [request, status])
        }
    }
}

/// Whether a replay polls and yields where it would block. Some libraries spin while they wait, and then keep the rank
/// whose message must come next from running.
#[inline]
pub(super) fn yields() -> bool {
    has_option(option::YIELD)
}

/// Whether the launcher has set this bit of [`option`].
#[inline]
pub(super) fn has_option(bit: u32) -> bool {
    control::control_block().rank.options.load(Ordering::Relaxed) & bit != 0
}

/// Repeats `test`, which gets the address of its flag, until it succeeds or returns an error.
pub(super) fn poll(mut test: impl FnMut(usize) -> i32) -> i32 {
    outside::run(|| {
        loop {
            let mut flag = 0i32;
            let error = test(out(&mut flag));
            if error != 0 || flag != 0 {
                return error;
            }
            syscall::sched_yield();
        }
    })
}

/// The stack on which the library runs while a self-contained trace is recorded. A replay does not run the library, so
/// the library must leave nothing on the program's stack, and callbacks must not run below its frames.
#[derive(Debug, Default)]
pub(super) struct Stack {
    /// The start of the mapping, or 0.
    start: Cell<usize>,
    /// The end of the part that no call of the library uses.
    pub(super) free_end: Cell<usize>,
    /// The lowest address in use on the runtime stack when the thread last left it for this one.
    pub(super) runtime_low: Cell<usize>,
}

impl Stack {
    const BYTES: usize = 16 << 20;

    #[cold]
    fn map(&self) {
        let start = syscall::mmap(Self::BYTES, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
        self.start.set(usize::try_from(start).expect("there is address space for the MPI library's stack"));
        self.free_end.set(self.start.get() + Self::BYTES);
    }
}

impl Drop for Stack {
    fn drop(&mut self) {
        if self.start.get() != 0 {
            // SAFETY: the mapping is this value's, and its thread has ended.
            unsafe { syscall::munmap(self.start.get(), Self::BYTES) };
        }
    }
}

/// Calls a function of the library, opaque. The calling thread must be known to the runtime.
///
/// # Safety
/// As for the function.
#[inline]
pub(super) unsafe fn invoke(function: usize, arguments: &Arguments) -> Returned {
    let mut end = 0;
    if role().stores() {
        let stack = &per_thread().stack;
        if stack.start.get() == 0 {
            stack.map();
        }
        end = stack.free_end.get();
        stack.runtime_low.set((&raw const end).addr());
    }
    // SAFETY: guaranteed by the caller; nothing uses the library's stack below `free_end`.
    unsafe { invoke_on(function, arguments, end) }
}

/// [`invoke`] on the stack that ends at `end`, or on the present one if that is 0. Any thread may call it.
///
/// # Safety
/// As for [`stubs::call`].
#[inline(always)]
pub(super) unsafe fn invoke_on(function: usize, arguments: &Arguments, end: usize) -> Returned {
    opaque::enter();
    // SAFETY: guaranteed by the caller.
    let returned = unsafe { stubs::call(function, arguments, end) };
    opaque::leave();
    returned
}
