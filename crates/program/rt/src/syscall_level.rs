//! The syscall level: records a program of which it knows only instructions and system calls.
//!
//! The program is translated from its first instruction, and this layer stands in for the kernel. It keeps by itself what
//! the kernel would keep about threads and signals, so that the program sees the same in a recording and its replay. All
//! other calls go to [`dispatch`]. `docs/internals/syscall-level.md` describes the design.

mod actions;
mod calls;
mod cloning;
mod crashes;
pub(crate) mod delivery;
mod exiting;
mod frame;
pub mod functions;
mod futex;
mod memory;
mod real_calls;
mod seccomp;
mod sharing;
pub(crate) mod snapshot;
mod suspension;
mod task;
mod tracing;
pub(crate) mod untranslated;
mod vdso;

use crate::environment::code::nondet_insns;
use crate::environment::dispatch;

use crate::gate::replay::syscalls as replayed;
use crate::lifecycle;
use crate::scheduler::{direct, stalls};
use crate::state::control::{self, Mode};
use crate::state::parent_link::SessionVariables;
use crate::state::{level, log, thread};
use crate::stream::writer;
use crate::tools::dbi;
use core::ffi::CStr;
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{Context, Emulator, Fault, Kernel, read_own_memory};
use relive_patch::handover::Handover;
use relive_patch::nondet::NondetInsn;
use relive_patch::syscalls::program_call;
use relive_sys::abi::cpuid::Leaf;
use relive_sys::linux::constants::SIGSYS;
use relive_sys::linux::syscall::number::EXECVE;
use relive_sys::linux::{signal, syscall, syscall_dispatch};
use relive_trace::layout::end;
pub use snapshot::restore::restored_libraries;
use task::{Place, Start, Task};

/// Indices in [`Context::general`].
const RAX: usize = 0;
const RCX: usize = 1;
const RDX: usize = 2;
const RSP: usize = 4;
const RSI: usize = 6;
const RDI: usize = 7;
const R8: usize = 8;
const R11: usize = 11;

/// A program as the starter has loaded it.
#[derive(Clone, Copy, Debug)]
pub struct Image {
    /// The first stack pointer, at `argc`.
    pub stack: *const usize,
    /// The auxiliary vector on that stack.
    pub auxiliary: *const [usize; 2],
    /// The entry point of the program or of its dynamic loader.
    pub first_instruction: usize,
}

/// Records or replays the program. `hide_runtime` takes this library out of the session's `LD_PRELOAD`. `instrument` may
/// create the translator with an observer's tool.
///
/// # Safety
/// Call it once, in the only thread of a process in which only the starter has run. The kernel must allow `wrfsbase`.
pub unsafe fn start(
    session: SessionVariables,
    handover: &'static Handover,
    image: &Image,
    hide_runtime: impl FnOnce(),
    instrument: impl FnOnce() -> Option<&'static dyn Emulator>,
) -> ! {
    syscall::use_syscall_level_area();
    // Without it, no code could be translated.
    if read_own_memory(image.stack.addr() as u64, &mut [0]) == 0 {
        fail("process_vm_readv is refused here; allow it in the seccomp profile of the container or service");
    }
    let mask = syscall::block_signals() | handover.signals.blocked;
    let Some(task) = Task::allocate() else { fail("there is no memory") };
    // SAFETY: the block is new. The caller guarantees the rest.
    unsafe {
        task.block.enter();
        level::set_syscall_level();
        lifecycle::start(session);
        if handover.needs_replay {
            lifecycle::exit_unless_replayed();
        }
        let restored = snapshot::restore::begin(handover);
        hide_runtime();
        if control::process_mode() == Mode::Off {
            syscall::set_signal_mask(mask);
            crate::environment::seccomp::leave_to_kernel(handover);
            let [arguments, environment] = [1, *image.stack + 2].map(|index| image.stack.add(index).addr());
            syscall::syscall6(EXECVE, handover.file.addr(), arguments, environment, 0, 0, 0);
            fail("it cannot be executed");
        }
        control::control_block().scheduler.syscall_level_images.fetch_add(1, Relaxed);
        let auxiliary = restored.map_or(image.auxiliary, |process| process.auxv as *const _);
        snapshot::note_auxv(auxiliary.addr());
        dispatch::start_inputs(auxiliary, Some(handover));
        if restored.is_none() && follows_kernel_rules() && !vdso::install(image) {
            fail("its vDSO cannot be mapped");
        }
        dbi::set_kernel(&(&Emulation as &dyn Kernel));
        let instrumented = dbi::is_analysed().then(instrument).flatten();
        functions::start(restored.is_some());
        program_call::route_through(real_calls::make);
        if let Err(why) = dbi::create_emulator(instrumented) {
            fail(why);
        }
        task.thread.set(thread::current());
        if let Some(process) = restored {
            let context = snapshot::restore::process(task, &process);
            fail(dbi::emulator().start(&task.block, &context));
        }
        stalls::note_program(CStr::from_ptr(handover.file));
        untranslated::start(handover);
        actions::inherit(task, mask, handover.signals);
        task.begin(dispatch::program_pid());
        task.start.set(Start::Image(*image));
        let mut context = Context { general: [0; 16], flags: 0x202, ip: image.first_instruction as u64 };
        context.general[RSP] = image.stack.addr() as u64;
        fail(dbi::emulator().start(&task.block, &context))
    }
}

/// Repeats what the kernel did to the robust futexes of a killed process. They hold recorded ids, which it ignores now.
pub(crate) fn last_run_ends() {
    if level::is_syscall_level() && control::plan().process(control::process()).end == end::LIVE {
        // Another thread of the process may still be on its way, and must not find the owner dead.
        Task::current().state.is_parked.set(true);
        if Task::live().all(|task| task.state.is_parked.get()) {
            Task::live().for_each(futex::release_robust);
        }
    }
}

/// Gives the kernel the mask that the calling thread needs now.
pub(crate) fn apply_signal_mask() {
    actions::apply_mask(Task::current());
}

fn fail(why: impl core::fmt::Display) -> ! {
    log::fail(format_args!("process {} can't run at the syscall level: {why}", syscall::getpid()))
}

fn is_replay() -> bool {
    control::process_mode() != Mode::Record
}

/// Whether the trace was recorded without [`relive_trace::Quirks::simplifies_kernel_rules`].
fn follows_kernel_rules() -> bool {
    !control::quirks().simplifies_kernel_rules
}

/// The result of `find` in the recording, which is stored as that of the call `number`.
fn recorded(number: usize, find: impl FnOnce() -> isize) -> isize {
    if is_replay() {
        return replayed::take(number).result;
    }
    let result = find();
    // SAFETY: the record has no data.
    unsafe { writer::append_syscall(thread::current(), number, result, &|_| {}) };
    result
}

/// The session's answers to `cpuid`.
fn leaves() -> &'static [Leaf] {
    let table = &control::control_block().cpuid;
    table.leaves.get(..table.count as usize).unwrap_or(&[])
}

/// The program's registers in the kernel's layout.
fn to_ucontext(context: &Context) -> signal::Context {
    signal::Context::new(&context.general, context.flags, context.ip, direct::vectors_address())
}

fn from_ucontext(mut saved: signal::Context) -> Context {
    /// The arithmetic, direction, alignment check and identification flags.
    const WRITABLE: u64 = 0x24_0CD5;
    let general = core::array::from_fn(|number| *saved.operand(number));
    let writable = if follows_kernel_rules() { WRITABLE | Context::TRAP_FLAG } else { WRITABLE };
    Context { general, flags: *saved.flags_register() & writable | 0x202, ip: saved.pc() as u64 }
}

fn emulate_instruction(found: NondetInsn, context: &mut Context) {
    let mut registers = to_ucontext(context);
    // SAFETY: the translator has saved the vector registers in the image that `registers` names.
    unsafe { nondet_insns::emulate(found, &mut registers, None) };
    *context = from_ucontext(registers);
}

struct Emulation;

impl Kernel for Emulation {
    fn system_call(&self, context: &mut Context) {
        let task = Task::current();
        untranslated::around_call(task, context, |context| {
            task.place.set(Place::Call { anchors: task.thread().serial.anchors() });
            crashes::follow(task, context);
            calls::handle(task, context);
            task.place.set(Place::Program);
        });
    }

    fn instruction(&self, context: &mut Context) {
        let mut code = [0; 16];
        let length = read_own_memory(context.ip, &mut code);
        let Some(found) = NondetInsn::at(&code[..length]) else { fail("it has an instruction with unknown prefixes") };
        emulate_instruction(found, context);
    }

    fn fault(&self, context: &mut Context, fault: &Fault) {
        let info = &fault.info;
        if info.number as u32 == SIGSYS && info.code == syscall_dispatch::SYS_USER_DISPATCH && !info.is_int80() {
            // The translator has not seen this call. If the thread made it again, its code might again be untranslated.
            context.ip -= calls::SYSCALL_BYTES;
            return self.system_call(context);
        }
        let task = Task::current();
        untranslated::around_fault(task, context, fault, |context| delivery::at_fault(task, context, fault));
    }

    fn runs_untranslated(&self) -> bool {
        untranslated::pace::is_untranslated()
    }

    fn interrupted(&self) {
        untranslated::interrupted(Task::current());
    }

    fn emulates_trap_flag(&self) -> bool {
        follows_kernel_rules()
    }

    fn starts(&self) {
        let task = Task::current();
        task.install_stack();
        // If code cannot be translated, its system calls must not reach the kernel.
        syscall_dispatch::arm();
        match task.start.get() {
            Start::Image(image) => {
                if !untranslated::is_on() {
                    // SAFETY: this is a method of the kernel, in the first thread.
                    unsafe { dbi::emulator().load_cache() };
                }
                direct::image_begins(thread::current());
                // SAFETY: the stack begins with the number of arguments, and their addresses.
                snapshot::image_starts(unsafe {
                    (1..=*image.stack).map(|index| CStr::from_ptr(*image.stack.add(index) as *const _))
                });
            }
            Start::Thread(state) => cloning::thread_starts(task, state),
            Start::Restored(thread) => snapshot::restore::thread_starts(task, thread),
            Start::VforkChild(request) => cloning::vfork_child_starts(task, &request),
        }
        if !matches!(task.start.get(), Start::VforkChild(_)) {
            crate::scheduler::note_thread_pointer();
            functions::thread_starts(task);
        }
        actions::apply_mask(task);
        task.place.set(Place::Program);
        untranslated::thread_starts(task);
    }
}
