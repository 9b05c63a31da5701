//! Builds the main thread's stack with the kernel's layout. Its addresses depend only on the arguments, the environment
//! and the program.

use crate::arguments::Passed;
use crate::files::RecordedAuxv;
use crate::kernel::find;
use crate::load::Program;
use crate::scratch::map;
use crate::{fail, handover, nondet};
use core::arch::asm;
use core::ffi::{CStr, c_char};
use relive_patch::handover::{AT_HANDOVER, Handover};
use relive_sys::image::address_map::{RECORDED_AUXV, STACK_END, STACK_MAX};
use relive_sys::linux::constants;
use relive_sys::linux::constants::{
    AT_ENTRY, AT_EXECFN, AT_IGNORE, AT_NULL, AT_PHDR, AT_PHNUM, PAGE, PROT_EXEC, READ_WRITE,
};

const AT_BASE: usize = 7;
const AT_PLATFORM: usize = 15;
const AT_BASE_PLATFORM: usize = 24;
const AT_RANDOM: usize = 25;
const AT_HWCAP2: usize = 26;

const MAP_GROWSDOWN: usize = 0x100;
const MAP_STACK: usize = 0x2_0000;
/// The fixed number of slots for the auxiliary vector. Its length varies between kernels, which must not move the
/// stack.
const ENTRIES: usize = 48;
/// At most this much is mapped in advance. The kernel maps the rest on demand.
const ADVANCE_BYTES_MAX: usize = 64 << 20;
/// With [`relive_trace::Quirks::has_fixed_stack`]: the stack size if the limit is infinite.
const UNLIMITED_STACK_BYTES: usize = 1 << 30;
/// The minimum stack space beyond the arguments, however small the limit is.
const MIN_STACK_BYTES: usize = 128 << 10;

/// The layout of the finished stack.
#[derive(Debug)]
pub(crate) struct Stack {
    pub(crate) pointer: usize,
    /// The start and end of the argument strings. `environment` holds those of the environment strings.
    pub(crate) arguments: [usize; 2],
    pub(crate) environment: [usize; 2],
    pub(crate) auxiliary: usize,
    /// The size of the auxiliary vector, including `AT_NULL`.
    pub(crate) auxiliary_bytes: usize,
}

/// Writes downwards from the top of the stack.
struct Down {
    at: usize,
}

impl Down {
    fn bytes(&mut self, bytes: &[u8]) -> usize {
        self.at -= bytes.len();
        // SAFETY: the stack was mapped with room for everything.
        unsafe { core::ptr::copy_nonoverlapping(bytes.as_ptr(), self.at as *mut u8, bytes.len()) };
        self.at
    }

    fn text(&mut self, text: &CStr) -> usize {
        self.bytes(text.to_bytes_with_nul())
    }
}

unsafe fn text<'a>(pointer: *const c_char) -> &'a CStr {
    // SAFETY: the caller guarantees that this is an argument or environment string.
    unsafe { CStr::from_ptr(pointer) }
}

fn map_stack(limit: usize, used: usize, executable: bool) {
    let limit = if limit > isize::MAX as usize { UNLIMITED_STACK_BYTES } else { limit };
    let grows = !nondet::quirks().has_fixed_stack;
    let limit = if grows { limit.min(ADVANCE_BYTES_MAX) } else { limit };
    let protection = if executable { READ_WRITE | PROT_EXEC } else { READ_WRITE };
    let least = (used + MIN_STACK_BYTES).next_multiple_of(PAGE);
    let mut bytes = limit.min(STACK_MAX).next_multiple_of(PAGE).max(least);
    loop {
        let (start, flags) = (STACK_END - bytes, MAP_GROWSDOWN | MAP_STACK);
        let found = map(start, bytes, flags, protection);
        if found == start as isize {
            if !grows {
                // A guard page keeps the stack from growing further, even if the current limit would allow it.
                map(start - PAGE, PAGE, 0, 0);
            }
            return;
        }
        if bytes == least {
            fail(c"the program", "its stack can't be mapped", found);
        }
        // `RLIMIT_AS` may be the obstacle, so retry with a smaller stack.
        bytes = (bytes / 2).next_multiple_of(PAGE).max(least);
    }
}

/// The addresses of the strings on the stack.
struct Texts {
    values: [(usize, usize); 4],
    /// The arguments are between the first two addresses, and the environment between the last two.
    boundaries: [usize; 3],
}

/// Writes the pointer tables upwards from their start.
struct Up {
    at: *mut usize,
}

impl Up {
    /// Appends one word.
    ///
    /// # Safety
    /// The tables must have room for it.
    unsafe fn put(&mut self, word: usize) {
        // SAFETY: guaranteed by the caller.
        unsafe {
            self.at.write(word);
            self.at = self.at.add(1);
        }
    }
}

/// The environment entries that are copied to the stack: all but the session's.
fn own<'a>(passed: &Passed) -> impl DoubleEndedIterator<Item = &'a CStr> + use<'a> {
    // SAFETY: environment entries are C strings that stay mapped until the program runs.
    let texts = passed.environment.iter().map(|&entry| unsafe { text(entry) });
    texts.filter(|entry| !handover::is_session(entry))
}

/// Maps and fills the program's stack.
///
/// # Safety
/// The scratch memory that `passed` points into must still be mapped.
pub(crate) unsafe fn build(
    passed: &Passed,
    program: &Program,
    handover: &Handover,
    recorded_auxv: &RecordedAuxv,
) -> Stack {
    // SAFETY: the caller guarantees that the strings are valid; all writes go to the stack that was just mapped.
    unsafe {
        let strings = passed.arguments.iter().chain(passed.environment);
        let words = passed.arguments.len() + passed.environment.len() + 2 * ENTRIES + 64;
        let used = strings.map(|&s| text(s).to_bytes_with_nul().len()).sum::<usize>() + words * size_of::<usize>();
        map_stack(passed.stack, used + 2 * constants::PATH_MAX, program.stack_executable);
        let mut down = Down { at: STACK_END - size_of::<usize>() };
        let texts = put_texts(passed, &mut down);
        let preload = handover.session.iter().find(|&&entry| !entry.is_null() && handover::is_preload(text(entry)));
        // Programs without glibc find the auxiliary vector after the environment, so no entry can be removed later.
        let preload = preload.filter(|&&entry| !program.is_syscall_level || text(entry).to_bytes().contains(&b':'));
        let entries = own(passed).count() + usize::from(preload.is_some());
        let tables = (1 + passed.arguments.len() + 1 + entries + 1) * size_of::<usize>();
        let pointer = (down.at - tables - ENTRIES * size_of::<[usize; 2]>()) & !15;
        let mut up = Up { at: pointer as *mut usize };
        up.put(passed.arguments.len());
        let mut next = texts.boundaries[0];
        let mut each = |up: &mut Up, string: &CStr| {
            up.put(next);
            next += string.to_bytes_with_nul().len();
        };
        passed.arguments.iter().for_each(|&argument| each(&mut up, text(argument)));
        up.put(0);
        own(passed).for_each(|entry| each(&mut up, entry));
        if let Some(entry) = preload {
            up.put(entry.addr());
        }
        up.put(0);
        let auxiliary = up.at.addr();
        put_auxiliary(passed, (program, handover), recorded_auxv, &texts, &mut up);
        let [start, middle, end] = texts.boundaries;
        let (arguments, environment) = ([start, middle], [middle, end]);
        Stack { pointer, arguments, environment, auxiliary, auxiliary_bytes: up.at.addr() - auxiliary }
    }
}

unsafe fn put_texts(passed: &Passed, down: &mut Down) -> Texts {
    // SAFETY: the caller guarantees that the strings, from the kernel or the starter, are valid.
    unsafe {
        let name = down.text(passed.name);
        let mut platform = |kind| find(passed, kind).map_or(0, |p| down.text(text(p as *const c_char)));
        let platforms = [platform(AT_PLATFORM), platform(AT_BASE_PLATFORM)];
        let random = down.bytes(&passed.random);
        let end = down.at;
        own(passed).rev().for_each(|entry| _ = down.text(entry));
        let middle = down.at;
        passed.arguments.iter().rev().for_each(|&argument| _ = down.text(text(argument)));
        let [platform, base_platform] = platforms;
        let values =
            [(AT_EXECFN, name), (AT_PLATFORM, platform), (AT_BASE_PLATFORM, base_platform), (AT_RANDOM, random)];
        Texts { values, boundaries: [down.at, middle, end] }
    }
}

unsafe fn put_auxiliary(
    passed: &Passed,
    (program, handover): (&Program, &Handover),
    recorded_auxv: &RecordedAuxv,
    texts: &Texts,
    up: &mut Up,
) {
    let mapped = [
        (AT_PHDR, program.own.headers[0]),
        (AT_PHNUM, program.own.headers[1]),
        (AT_BASE, program.loader.bias),
        (AT_ENTRY, program.own.entry),
    ];
    let recorded_auxv =
        || recorded_auxv.iter().take_while(|entry| entry[0] != 0).map(|entry| entry.map(|word| word as usize));
    let instead = |kind: usize| recorded_auxv().next().is_some() && RECORDED_AUXV.contains(&(kind as u64));
    let mut entry = passed.auxiliary;
    let mut left = ENTRIES - 2 - recorded_auxv().count();
    // SAFETY: the caller guarantees a valid copy of the kernel's vector, and room for `ENTRIES` entries.
    unsafe {
        while (*entry)[0] != AT_NULL && left > 0 {
            let [kind, given] = *entry;
            let known = mapped.iter().chain(&texts.values).find(|(known, _)| *known == kind);
            let recorded = recorded_auxv().find(|entry| entry[0] == kind).map(|entry| entry[1]);
            // Without a vDSO, clocks are read by system calls.
            let is_hidden = kind == AT_IGNORE || kind == constants::AT_SYSINFO_EHDR && program.is_syscall_level;
            if !is_hidden && (recorded.is_some() || !instead(kind)) {
                up.put(kind);
                let value = recorded.or(known.map(|&(_, value)| value)).unwrap_or(given);
                up.put(if kind == AT_HWCAP2 { nondet::hwcap2(value) } else { value });
                left -= 1;
            }
            entry = entry.add(1);
        }
        // Add the recorded entries that this machine's kernel does not provide.
        for [kind, value] in recorded_auxv().filter(|recorded_auxv| find(passed, recorded_auxv[0]).is_none()) {
            up.put(kind);
            up.put(value);
        }
        for word in [AT_HANDOVER, core::ptr::from_ref(handover).addr(), AT_NULL, 0] {
            up.put(word);
        }
    }
}

impl Stack {
    /// Switches to this stack and jumps to the loader's entry point.
    ///
    /// # Safety
    /// The program, the loader and the stack must be completely set up.
    pub(crate) unsafe fn enter(&self, entry: usize, debugger: bool) -> ! {
        // SAFETY: the caller guarantees the state in which the kernel starts a program. A debugger takes the trap as
        // the program's start.
        unsafe {
            if debugger {
                asm!("int3", options(nostack));
            }
            // The registers hold the starter's leftovers, which differ in a replay. The loader and `_start` would save
            // them at the top of the stack, where a conservative garbage collector finds them.
            asm!(
                "mov rsp, rdi",
                ".irp name, ebx, ecx, edx, esi, edi, ebp, r8d, r9d, r10d, r11d, r12d, r13d, r14d, r15d",
                "xor \\name, \\name",
                ".endr",
                ".irp number, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
                "pxor xmm\\number, xmm\\number",
                ".endr",
                "jmp rax",
                in("rdi") self.pointer,
                in("rax") entry,
                options(noreturn)
            );
        }
    }
}
