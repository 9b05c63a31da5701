//! Finds the MPI library among the loaded modules and routes its functions through stubs.
//!
//! The preloaded library exports no MPI symbol. Instead, each function of the library gets a stub
//! ([`stubs`]), which replaces it in the library's symbol table and in every relocation that is already
//! bound. That covers `MPI_X` and `PMPI_X`, Fortran and C++ bindings, and modules that are opened later.
//!
//! The module also decides which modules belong to the library: those that it needs, and those that it opens. Their
//! destructors, exit handlers and signal handlers depend on what the library did, so they run opaque, and not at all in
//! the replay of a self-contained trace.

use super::library::{self, Library};
use super::target::Target;
use super::{
    Role, call, callbacks, divergence, guide, holds_order, instructions, is_hybrid_format, openmp, role, values,
};
use crate::{internals, plug_ins, processors};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ffi::CStr;
use core::ops::Range;
use core::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
use relive_mpi_table::Family;
use relive_rt::gate::boundary;
use relive_rt::state::{control, opaque};
use relive_sys::image::loaded::{Module, Modules, Segment, Symbol};
use relive_sys::image::real_symbol::next_symbol;
use relive_sys::interpose::stubs::{self, Entered};
use relive_sys::linux::signal::is_own_code;
use relive_sys::sync::lock::Lock;

/// What a stub stands for.
#[derive(Debug)]
pub(super) enum Binding {
    /// A function of the table.
    Mpi(Target),
    /// An MPI function that the table lacks, and its address.
    Unknown(&'static CStr, usize),
    /// A function of libc or libstdc++ whose value is recorded, and its address.
    Value(&'static values::Source, usize),
    /// The address of `omp_get_wtime` in LLVM's OpenMP runtime.
    OpenMpTime(usize),
    /// A function of libc that tells about processors, and its address.
    Processors(processors::Query, usize),
    /// The address of an interceptor, for calls that the order trace lacks.
    Unguided(usize),
    /// A function of the program that the library calls.
    Callback(callbacks::Registered),
}

static BINDINGS: [AtomicPtr<Binding>; stubs::COUNT] = [const { AtomicPtr::new(core::ptr::null_mut()) }; stubs::COUNT];
static BOUND: AtomicUsize = AtomicUsize::new(0);

/// The address of a new stub for `binding`; `None` if all are in use.
pub(super) fn bind(binding: Binding) -> Option<usize> {
    let number = BOUND.fetch_add(1, Ordering::Relaxed);
    BINDINGS.get(number)?.store(Box::into_raw(Box::new(binding)), Ordering::Release);
    Some(stubs::address(number))
}

unsafe extern "C" fn dispatch(entered: &Entered) -> usize {
    // SAFETY: a stub's address is handed out only after its binding is stored, and bindings are never freed. The
    // arguments are those of the function that the stub replaces.
    unsafe {
        match &*BINDINGS[entered.stub].load(Ordering::Acquire) {
            Binding::Mpi(target) => call::intercept(target, entered),
            &Binding::Unknown(name, real) => call::intercept_unknown(name, real, entered),
            &Binding::Value(source, real) => values::intercept(source, real, entered),
            &Binding::OpenMpTime(real) => values::openmp_time(real, entered),
            &Binding::Processors(query, real) => processors::intercept(query, real, entered),
            &Binding::Unguided(real) => guide::unguided(|| stubs::call(real, &entered.arguments, 0).word),
            Binding::Callback(registered) => callbacks::run(registered, entered),
        }
    }
}

/// Libraries that programs use too. They never count as the MPI library's, even if it needs them.
const SHARED_WITH_PROGRAMS: [&[u8]; 13] = [
    b"ld-linux",
    b"libc.so",
    b"libm.so",
    b"libdl.so",
    b"librt.so",
    b"libpthread.so",
    b"libgcc_s.so",
    b"libstdc++.so",
    b"libc++",
    b"libgfortran.so",
    b"libquadmath.so",
    b"libgomp.so",
    b"libomp.so",
];

pub(super) fn is_shared_with_programs(module: &Module) -> bool {
    SHARED_WITH_PROGRAMS.iter().any(|name| module.name().starts_with(name))
}

const FORTRAN_BINDINGS: [&[u8]; 3] = [b"libmpi_mpifh", b"libmpichfort", b"libmpifort"];

/// Prefixes of the functions that the library calls directly, bypassing the interceptors.
const LOCKS: [&[u8]; 3] = [b"pthread_mutex_", b"pthread_rwlock_", b"pthread_spin_"];

/// A loaded module that has been examined.
#[derive(Debug)]
struct KnownModule {
    range: Range<usize>,
    /// Distinguishes it from another module that is loaded at the same address later.
    name_hash: u32,
    belongs_to_library: bool,
    /// The library has loaded it.
    is_plug_in: bool,
    /// If its data differs in a replay: its program headers for [`shown_segments`].
    shown_segments: Option<&'static [Segment]>,
    is_fortran_binding: bool,
    pool: Option<Pool>,
}

struct Known {
    modules: Option<Modules>,
    seen: Vec<KnownModule>,
    /// The addresses of the modules that were there when the library last began to load some. libc has loaded those that
    /// are not yet seen, and does so in a replay too.
    before_plug_ins: Vec<usize>,
}

static KNOWN: Lock<Known> = Lock::new(Known { modules: None, seen: Vec::new(), before_plug_ins: Vec::new() });

pub(super) fn start() {
    stubs::handle_by(dispatch);
    KNOWN.lock().modules = Some(Modules::look_up());
    modules_changed();
}

/// Frees the lock in a fork child.
///
/// # Safety
/// Only in a fork child while it has one thread.
pub(super) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { KNOWN.reset_after_fork() };
}

fn any_seen(address: usize, wanted: impl Fn(&KnownModule) -> bool) -> bool {
    role() != Role::None && KNOWN.lock().seen.iter().any(|seen| seen.range.contains(&address) && wanted(seen))
}

/// Whether `address` lies in the MPI library, or in a module that belongs to it.
pub(super) fn is_library(address: usize) -> bool {
    any_seen(address, |seen| seen.belongs_to_library)
}

/// Called before the library loads modules.
pub(super) fn note_modules_before_plug_ins() {
    let starts = loaded_modules().iter().map(|module| module.range().start).collect();
    KNOWN.lock().before_plug_ins = starts;
}

/// Whether the library has loaded `module`.
pub(super) fn is_plug_in(module: &Module) -> bool {
    any_seen(module.range().start, |seen| seen.is_plug_in)
}

/// What `dl_iterate_phdr` shows the program of the module at `address`, if that is the library's.
pub(super) fn shown_segments(address: usize) -> Option<&'static [Segment]> {
    let known = KNOWN.lock();
    let seen = known.seen.iter().find(|seen| seen.range.contains(&address))?;
    if seen.is_plug_in { Some(&[]) } else { seen.shown_segments }
}

/// A library whose threads compute for the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pool {
    OpenMp,
    OpenBlas,
}

impl Pool {
    fn of(module: &Module) -> Option<Self> {
        if openmp::is_runtime(module.name()) {
            return Some(Self::OpenMp);
        }
        relive_mpi_table::is_openblas(module.name()).then_some(Self::OpenBlas)
    }

    /// The one in which `address` lies.
    pub(super) fn at(address: usize) -> Option<Self> {
        KNOWN.lock().seen.iter().find(|seen| seen.range.contains(&address))?.pool
    }
}

/// Whether `address` lies in the library's Fortran binding.
pub(super) fn is_fortran_binding(address: usize) -> bool {
    any_seen(address, |seen| seen.is_fortran_binding)
}

/// All loaded modules; none if this process is no rank.
pub(super) fn loaded_modules() -> Vec<Module> {
    // The dynamic linker's lock comes first: a constructor that holds it may ask `is_library`.
    let Some(modules) = KNOWN.lock().modules else { return Vec::new() };
    let mut all = Vec::new();
    modules.each(&mut |module| all.push(module));
    all
}

pub(super) fn loaded_module_at(address: usize) -> Option<Module> {
    // As above, our lock is released before the dynamic linker's is taken.
    let modules = KNOWN.lock().modules;
    modules?.containing(address)
}

/// Whether `module` belongs neither to the MPI library nor to relive.
pub(super) fn is_of_program(module: &Module) -> bool {
    !is_library(module.range().start) && !is_own_code(module.range().start)
}

/// Examines the modules that were loaded since the last call. The interceptors of `dlopen` and `dlclose` call it.
pub(super) fn modules_changed() {
    let all = loaded_modules();
    if all.is_empty() {
        return;
    }
    let is_opaque = opaque::is_on();
    let fresh = KNOWN.lock().update(&all, is_opaque);
    let mut stubs = BTreeMap::new();
    for module in &fresh {
        if is_opaque {
            give_to_library(module, &all);
        } else if let Some(library) = detect(module, &all) {
            intercept_library(module, library, &mut stubs);
            give_to_library(module, &all);
            hide_copied_variables(&all);
        }
        if plug_ins::are_hidden() && has_data_of_library(module) {
            hide_data(module);
        }
        if values::may_define(module.name()) {
            intercept_values(module, &mut stubs);
        }
    }
    for module in
        fresh.iter().filter(|module| !is_opaque && role().is_contained() && is_hybrid_format() && is_of_program(module))
    {
        let destructors = [module.destructors(), &[boundary::before_destructors as *const () as usize]].concat();
        // SAFETY: its own destructors, and a function that takes no argument.
        unsafe { module.set_destructors(destructors.leak()) };
    }
    if !is_opaque && role().is_contained() && !control::quirks().enters_mpi_library {
        fresh.iter().filter(|module| is_of_program(module)).for_each(|module| internals::guard(module, &all));
    }
    let mut wrappers = BTreeMap::new();
    if !is_opaque && values::applies() && is_hybrid_format() {
        let own = fresh.iter().filter(|module| is_of_program(module));
        let (runtimes, others): (Vec<_>, _) = own.partition(|module| openmp::is_runtime(module.name()));
        if !runtimes.is_empty() && !openmp::has_runtime() && !holds_order() {
            openmp::note_early_libraries(&fresh, &all);
        }
        for runtime in runtimes {
            openmp::intercept(runtime, &mut wrappers);
            intercept_values(runtime, &mut stubs);
        }
        let (pools, others): (Vec<_>, _) =
            others.into_iter().partition(|module| relive_mpi_table::is_openblas(module.name()));
        for pool in pools {
            openmp::hide_openblas(pool);
        }
        if !holds_order() {
            instructions::patch(others);
        }
    }
    if stubs.is_empty() && wrappers.is_empty() {
        return;
    }
    // Inside the library a stub would only lead back to the real function.
    for module in all.iter().filter(|module| is_of_program(module)) {
        let is_runtime = openmp::is_runtime(module.name());
        // SAFETY: each stub and each wrapper calls the function that it replaces.
        unsafe { module.rebind(|_, real| stubs.get(&real).or(wrappers.get(&real).filter(|_| !is_runtime)).copied()) };
    }
}

impl Known {
    /// Forgets the modules that are gone, and returns those that are new.
    fn update(&mut self, all: &[Module], are_plug_ins: bool) -> Vec<Module> {
        let key = |module: &Module| (module.range().start, relive_mpi_table::id_of(module.name()));
        let keys: Vec<_> = all.iter().map(key).collect();
        self.seen.retain(|seen| keys.contains(&(seen.range.start, seen.name_hash)));
        let is_new = |key| !self.seen.iter().any(|seen| (seen.range.start, seen.name_hash) == key);
        let fresh: Vec<Module> =
            all.iter().zip(keys).filter(|&(_, key)| is_new(key)).map(|(module, _)| *module).collect();
        self.seen.extend(fresh.iter().map(|module| KnownModule {
            range: module.range(),
            name_hash: key(module).1,
            belongs_to_library: false,
            is_plug_in: are_plug_ins && !self.before_plug_ins.contains(&module.range().start),
            shown_segments: None,
            pool: Pool::of(module),
            is_fortran_binding: FORTRAN_BINDINGS.iter().any(|name| module.name().starts_with(name)),
        }));
        fresh
    }
}

/// The library, if `module` is one. Serial stubs of MPI define no `PMPI_Init`, and are part of the program.
fn detect(module: &Module, all: &[Module]) -> Option<&'static Library> {
    module.find(b"PMPI_Init")?;
    let path = module.path.to_str().unwrap_or("?");
    if path.is_empty() {
        divergence::give_up(format_args!(
            "MPI is linked statically into the program; link it with a shared MPI library"
        ));
    }
    let Some(family) = Family::detect(|name| module.find(name).is_some()) else {
        divergence::give_up(format_args!(
            "{path} is an MPI library that relive does not know; use Open MPI, MPICH or the MPI-5 standard ABI"
        ))
    };
    let installed = library::install(family, module, &all[0]);
    Some(installed.unwrap_or_else(|why| divergence::give_up(format_args!("{path} cannot be intercepted: {why}"))))
}

/// The name of an MPI function without its prefix, and whether that prefix is `MPIX_`.
fn without_prefix(symbol: &[u8]) -> Option<(&[u8], bool)> {
    let rest = symbol.strip_prefix(b"P").unwrap_or(symbol).strip_prefix(b"MPI")?;
    let (name, is_extension) =
        rest.strip_prefix(b"X_").map_or_else(|| Some((rest.strip_prefix(b"_")?, false)), |name| Some((name, true)))?;
    // Names in upper case are predefined callbacks, or Fortran's.
    name.iter().any(u8::is_ascii_lowercase).then_some((name, is_extension))
}

fn intercept_library(module: &Module, library: &'static Library, stubs: &mut BTreeMap<usize, usize>) {
    let mut by_name = BTreeMap::new();
    let has_internals = !control::quirks().misses_fortran_attributes;
    let replacement = |symbol: &Symbol| {
        let whole = symbol.name.to_bytes();
        let internal = if has_internals { relive_mpi_table::find_internal(whole) } else { None };
        let (name, is_extension) = if internal.is_some() { (whole, false) } else { without_prefix(whole)? };
        // SAFETY: the module is loaded and relocated.
        let real = unsafe { symbol.function() }?;
        // MPI_X and PMPI_X are usually one function, and then share a stub.
        let stub = *by_name.entry((name, real)).or_insert_with(|| {
            let entry =
                if is_extension { relive_mpi_table::find_extension(name) } else { relive_mpi_table::find(name) };
            let known = internal.or(entry).map(|entry| Binding::Mpi(Target::new(entry, real, library)));
            bind(known.unwrap_or(Binding::Unknown(symbol.name, real)))
        });
        let stub = stub.unwrap_or_else(|| divergence::give_up(format_args!("the MPI library has too many functions")));
        stubs.insert(real, stub);
        Some(stub)
    };
    // SAFETY: each stub calls the function that it replaces.
    unsafe { module.replace_symbols(replacement) };
}

fn intercept_values(module: &Module, stubs: &mut BTreeMap<usize, usize>) {
    let replacement = |symbol: &Symbol| {
        let source = values::find(symbol.name.to_bytes());
        let query = processors::find(symbol.name.to_bytes());
        if source.is_none()
            && query.is_none()
            && !(openmp::is_in_llvm(symbol.address) && symbol.name.to_bytes().starts_with(b"omp_get_wtime"))
        {
            return None;
        }
        // SAFETY: the module is loaded and relocated.
        let real = unsafe { symbol.function() }?;
        let binding = match (source, query) {
            (Some(source), _) => Binding::Value(source, real),
            (None, Some(query)) => Binding::Processors(query, real),
            (None, None) => Binding::OpenMpTime(real),
        };
        let stub = stubs.get(&real).copied().or_else(|| bind(binding))?;
        stubs.insert(real, stub);
        Some(stub)
    };
    // SAFETY: each stub calls the function that it replaces.
    unsafe { module.replace_symbols(replacement) };
}

/// Whether the library leaves pointers in the data of `module`, although that is not its own.
fn has_data_of_library(module: &Module) -> bool {
    is_own_code(module.range().start) || [&b"ld-linux"[..], b"libc.so"].iter().any(|it| module.name().starts_with(it))
}

fn hide_data(module: &Module) {
    let mut known = KNOWN.lock();
    if let Some(seen) = known.seen.iter_mut().find(|seen| seen.range == module.range() && !seen.is_plug_in) {
        seen.shown_segments.get_or_insert_with(|| module.segments_without_data().collect::<Vec<_>>().leak());
    }
}

/// Hides the library's variables that lie in the executable's data, as Open MPI's `MPI_COMM_WORLD` does.
fn hide_copied_variables(all: &[Module]) {
    let program = &all[0];
    let libraries: Vec<&Module> = all.iter().filter(|module| is_library(module.range().start)).collect();
    let is_of_library = |name: &CStr| libraries.iter().any(|module| module.find(name.to_bytes()).is_some());
    let holes: Vec<_> = program.copied_variables().filter(|(name, _)| is_of_library(name)).map(|(_, at)| at).collect();
    if !holes.is_empty()
        && let Some(seen) = KNOWN.lock().seen.iter_mut().find(|seen| seen.range == program.range())
    {
        seen.shown_segments = Some(plug_ins::around_holes(program.segments(), holes).leak());
    }
}

/// Marks `module` and all that it needs as the library's, and makes their destructors opaque.
pub(super) fn give_to_library(module: &Module, all: &[Module]) {
    if is_shared_with_programs(module) {
        return;
    }
    hide_data(module);
    let mark = |seen: &mut KnownModule| !core::mem::replace(&mut seen.belongs_to_library, true);
    if !KNOWN.lock().seen.iter_mut().find(|seen| seen.range == module.range()).is_some_and(mark) {
        return;
    }
    // The library also takes locks outside MPI calls: in its constructors, and in its hooks on `mmap` and `brk`.
    let is_lock = |name: &CStr| LOCKS.iter().any(|prefix| name.to_bytes().starts_with(prefix));
    let real = |name: &CStr, _| is_lock(name).then(|| next_symbol(name, None)).filter(|&address| address != 0);
    // SAFETY: the replacements are the real functions that the preloaded library interposes.
    unsafe { module.rebind(real) };
    // A serial replay counts the ticks of all that it runs, and lacks the library's plug-ins.
    let last = (!module.destructors().is_empty()).then(|| module.take_last_destructor()).flatten();
    let mut destructors = Vec::new();
    if role() != Role::ReplayContained {
        destructors.push(boundary::leave_library as *const () as usize);
        destructors.extend(last);
        destructors.extend_from_slice(module.destructors());
        destructors.push(boundary::enter_library as *const () as usize);
    }
    // SAFETY: its own destructors, between two functions that take no argument.
    unsafe { module.set_destructors(destructors.leak()) };
    // A plug-in's dependencies may have been loaded by the program, so they remain the program's.
    if !opaque::is_on() {
        for needed in module.needed().filter_map(|name| all.iter().find(|other| other.name() == name)) {
            give_to_library(needed, all);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::without_prefix;

    #[test]
    fn only_functions_of_the_c_interface_are_intercepted() {
        assert_eq!(without_prefix(b"PMPI_Recv_c"), Some((&b"Recv_c"[..], false)));
        assert_eq!(without_prefix(b"MPIX_Comm_agree"), Some((&b"Comm_agree"[..], true)));
        for other in ["MPI_COMM_DUP_FN", "MPIR_Dup_fn", "mpi_recv_", "OMPI_C_MPI_DUP_FN", "MPI"] {
            assert_eq!(without_prefix(other.as_bytes()), None, "{other}");
        }
    }
}
