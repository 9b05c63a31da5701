//! Parses the initial stack: the starter's arguments, the environment and the auxiliary vector.
//!
//! The command line is `STARTER OPTIONS FILE NAME ARGUMENT…`: the file to run, the name by which it is run
//! (`AT_EXECFN`), and its arguments from `argv[0]` on. `OPTIONS` is 32 hexadecimal digits, which are the program's
//! `AT_RANDOM` bytes, followed by its stack limit in decimal. The limit is passed because the real `RLIMIT_STACK` may
//! be lower in a replay. For the first process, an `s` and two masks of 16 hexadecimal digits follow: the signals that
//! the program finds ignored and blocked. If the program inherits seccomp filters, an `f` and their number follow the
//! limit, and one word of hexadecimal digits for each of them precedes `FILE`. For the later images of a replay, an `r`
//! comes last.
//!
//! A trailing `g` in `OPTIONS` means that a debugger started the starter. Then a list of variable names, ended by `--`,
//! precedes `FILE`, and the values of those variables are the entries of the program's environment. The debugger also
//! adds one word after `argv[0]`, which is dropped.
//!
//! The first process of a confined replay has a further word before `OPTIONS`: see [`confinement::ARGUMENT`].

use crate::fail;
use crate::scratch::Scratch;
use core::ffi::{CStr, c_char};
use relive_sys::image::address_map;
use relive_sys::linux::confinement::{self, Closing};
use relive_sys::linux::constants::{AT_EXECFN, PAGE};
use relive_sys::linux::signal::inherited::Signals;

/// The number of hexadecimal digits that encode the `AT_RANDOM` bytes.
pub(crate) const OPTION_DIGITS: usize = 32;

type Text = *const c_char;

/// The starter's parsed arguments. Nothing here points into the kernel's stack.
#[derive(Debug)]
pub(crate) struct Passed {
    /// The starter's own path.
    pub(crate) starter: &'static CStr,
    pub(crate) options: &'static CStr,
    /// The program's `AT_RANDOM` bytes.
    pub(crate) random: [u8; 16],
    /// The program's stack limit in bytes.
    pub(crate) stack: usize,
    /// The signals that the program starts with, unless it inherits them.
    pub(crate) signals: Option<Signals>,
    /// A replayed process has started this image.
    pub(crate) needs_replay: bool,
    /// A debugger is waiting for a trap that signals that the program is loaded.
    pub(crate) debugger: bool,
    /// The seccomp filters that the program inherits, the newest first.
    pub(crate) filters: &'static [Text],
    /// The file to run.
    pub(crate) file: &'static CStr,
    /// The name by which the file is run (`AT_EXECFN`).
    pub(crate) name: &'static CStr,
    pub(crate) arguments: &'static [Text],
    pub(crate) environment: &'static [Text],
    /// The auxiliary vector, ended by `AT_NULL`.
    pub(crate) auxiliary: *mut [usize; 2],
}

/// Copies the initial stack into scratch memory and relocates its pointers to the copy.
///
/// # Safety
/// `passed` must be the stack pointer with which the kernel started the process.
pub(crate) unsafe fn copy(passed: *const usize, scratch: &mut Scratch) -> *mut usize {
    // SAFETY: the caller guarantees the layout of counts, pointers and strings that the ABI specifies.
    unsafe {
        let (environment, auxiliary) = tables(passed);
        let name = address_map::find(auxiliary, AT_EXECFN).unwrap_or(auxiliary.addr());
        let last = CStr::from_ptr(name as Text).to_bytes_with_nul().len() + name;
        let bytes = last.next_multiple_of(PAGE) - passed.addr();
        let copy = scratch.take(bytes);
        core::ptr::copy_nonoverlapping(passed.cast::<u8>(), copy, bytes);
        let moved = |address: usize| address - passed.addr() + copy.addr();
        let here = copy.cast::<usize>();
        let words = (auxiliary.addr() - passed.addr()) / size_of::<usize>();
        for index in 1..words {
            let word = here.add(index);
            if *word != 0 {
                *word = moved(*word);
            }
        }
        let mut entry = moved(auxiliary.addr()) as *mut [usize; 2];
        while (*entry)[0] != 0 {
            if (passed.addr()..last).contains(&(*entry)[1]) {
                (*entry)[1] = moved((*entry)[1]);
            }
            entry = entry.add(1);
        }
        debug_assert!(environment.addr() > passed.addr());
        here
    }
}

/// Confines this process if the first of the `words` says so. Returns the other words.
///
/// # Safety
/// The words must be C strings, and the starter must not have opened a file yet.
unsafe fn confine(words: &mut [Text]) -> &mut [Text] {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let described = words.first().and_then(|&word| confinement::description_in(CStr::from_ptr(word).to_bytes()));
        let Some(description) = described else { return words };
        if let Err(error) = confinement::enter(description, Closing::Now) {
            fail(c"the replay", "the kernel refuses to confine it", error);
        }
    }
    &mut words[1..]
}

/// Locates the environment and the auxiliary vector, which follow the arguments.
unsafe fn tables(passed: *const usize) -> (*const Text, *const [usize; 2]) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let environment = passed.add(*passed + 2).cast::<Text>();
        let mut end = environment;
        while !(*end).is_null() {
            end = end.add(1);
        }
        (environment, end.add(1).cast())
    }
}

impl Passed {
    /// Parses the command line and enters the confinement that it names. Exits with a message if it is malformed.
    ///
    /// # Safety
    /// `passed` must be a result of [`copy`].
    pub(crate) unsafe fn read(passed: *mut usize) -> Self {
        // SAFETY: guaranteed by the caller; the strings and tables stay mapped until the program runs.
        unsafe {
            let (environment, auxiliary) = tables(passed);
            let count = (auxiliary.addr() - environment.addr()) / size_of::<usize>() - 1;
            let environment = core::slice::from_raw_parts(environment, count);
            let words = core::slice::from_raw_parts_mut(passed.add(1).cast::<Text>(), *passed);
            let [_, words @ ..] = words else { usage() };
            let [options, rest @ ..] = confine(words) else { usage() };
            let starter = address_map::find(auxiliary, AT_EXECFN).map_or(c"", |name| CStr::from_ptr(name as Text));
            let options = CStr::from_ptr(*options);
            let Options { random, stack, signals, filter_count, needs_replay, debugger } =
                read_options(options.to_bytes()).unwrap_or_else(|| usage());
            let (environment, rest) = if debugger { from_debugger(rest, environment) } else { (environment, &*rest) };
            let Some((filters, [file, name, arguments @ ..])) = rest.split_at_checked(filter_count) else { usage() };
            let (file, name) = (CStr::from_ptr(*file), CStr::from_ptr(*name));
            let auxiliary = auxiliary.cast_mut();
            Self {
                starter,
                options,
                random,
                stack,
                signals,
                needs_replay,
                debugger,
                filters,
                file,
                name,
                arguments,
                environment,
                auxiliary,
            }
        }
    }
}

fn usage() -> ! {
    fail(c"without a program", "this is relive's internal ELF loader; use `relive record` instead", 0)
}

/// The parts of `OPTIONS`.
struct Options {
    random: [u8; 16],
    stack: usize,
    signals: Option<Signals>,
    filter_count: usize,
    needs_replay: bool,
    debugger: bool,
}

fn read_signals(digits: &[u8]) -> Option<Signals> {
    let mask = |digits| u64::from_str_radix(core::str::from_utf8(digits).ok()?, 16).ok();
    let (ignored, blocked) = digits.split_at_checked(16)?;
    Some(Signals { ignored: mask(ignored)?, blocked: mask(blocked)? })
}

fn read_options(text: &[u8]) -> Option<Options> {
    let (digits, rest) = text.split_at_checked(OPTION_DIGITS)?;
    let mut random = [0; 16];
    for (byte, pair) in random.iter_mut().zip(digits.as_chunks::<2>().0) {
        for &digit in pair {
            *byte = *byte << 4 | (digit as char).to_digit(16)? as u8;
        }
    }
    let (rest, debugger) = rest.strip_suffix(b"g").map_or((rest, false), |rest| (rest, true));
    let (rest, needs_replay) = rest.strip_suffix(b"r").map_or((rest, false), |rest| (rest, true));
    let (rest, signals) = match rest.iter().position(|&letter| letter == b's') {
        Some(at) => (&rest[..at], Some(read_signals(&rest[at + 1..])?)),
        None => (rest, None),
    };
    let mut numbers = core::str::from_utf8(rest).ok()?.splitn(2, 'f').map(|digits| digits.parse().ok());
    let (stack, filter_count) = (numbers.next()??, numbers.next().unwrap_or(Some(0))?);
    Some(Options { random, stack, signals, filter_count, needs_replay, debugger })
}

/// Parses the debugger's form of the command line. Returns the program's environment and the remaining arguments.
///
/// # Safety
/// `words` must be the starter's arguments after the options, and `own` its environment.
unsafe fn from_debugger(words: &'static mut [Text], own: &[Text]) -> (&'static [Text], &'static [Text]) {
    // SAFETY: guaranteed by the caller.
    let end = words.iter().position(|&word| unsafe { CStr::from_ptr(word) } == c"--").unwrap_or_else(|| usage());
    let (environment, rest) = words.split_at_mut(end);
    if rest.len() < 5 {
        usage();
    }
    for word in environment.iter_mut() {
        // SAFETY: the caller guarantees that both slices hold C strings.
        let text = |text: Text| unsafe { CStr::from_ptr(text) }.to_bytes_with_nul();
        let name = text(*word).strip_suffix(b"\0").unwrap_or_default();
        let value = own.iter().find_map(|&entry| text(entry).strip_prefix(name)?.strip_prefix(b"="));
        *word = value.unwrap_or_else(|| usage()).as_ptr().cast();
    }
    // Shift the file, the name and `argv[0]` up by one, over the word that the debugger added.
    rest.copy_within(1..4, 2);
    (environment, &rest[2..])
}
