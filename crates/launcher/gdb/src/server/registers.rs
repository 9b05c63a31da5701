//! The registers of a thread as the program would have them, and their description for gdb.

use super::entries;
use gdbstub::arch::{Arch, Registers};
use iced_x86::Instruction;
use relive_checkpoints::memory::Memory;
use relive_checkpoints::threads::{RIP, leave_runtime};
use relive_debuginfo::locate::FileUnwinder;
use relive_trace::control::debugger::ThreadView;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::LazyLock;

/// gdb's order of the general registers, with their numbers in the instruction encoding.
const GENERAL: [(&str, usize); 8] =
    [("rax", 0), ("rbx", 3), ("rcx", 1), ("rdx", 2), ("rsi", 6), ("rdi", 7), ("rbp", 5), ("rsp", 4)];
/// The index of the flags in a context.
const FLAGS: usize = 16;
/// Offsets in an `xsave` image.
const MXCSR: usize = 24;
const XMM: usize = 160;
const IN_USE: usize = 512;
const YMM_HIGH: usize = 576;
const XSAVE_BYTES: usize = YMM_HIGH + 256;
/// The user-mode values of cs, ss, ds, es, fs and gs.
const SELECTORS: [u32; 6] = [0x33, 0x2B, 0, 0, 0, 0];
/// The size of the x87 registers.
const X87_BYTES: usize = 8 * 10 + 8 * 4;

/// Offsets in a `g` packet.
const PACKET_RSP: usize = 7 * 8;
const PACKET_RIP: usize = 16 * 8;
const PACKET_XMM: usize = PACKET_RIP + 8 + 7 * 4 + X87_BYTES;
const PACKET_FS_BASE: usize = PACKET_XMM + 256 + 4 + 8;
const PACKET_BYTES: usize = PACKET_FS_BASE + 16 + 256;

/// x86-64 with AVX.
#[derive(Debug)]
pub(super) enum Amd64 {}

/// The body of a `g` packet. `None` is a byte whose value is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RegisterFile {
    bytes: Vec<Option<u8>>,
}

/// The instruction pointer and the stack pointer of a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) pc: u64,
    pub(super) stack: u64,
}

impl RegisterFile {
    fn known(&self, start: usize, bytes: usize) -> Vec<u8> {
        (start..start + bytes).map(|index| self.bytes.get(index).copied().flatten().unwrap_or(0)).collect()
    }

    fn word(&self, start: usize) -> u64 {
        self.known(start, 8).iter().rfold(0, |word, &byte| word << 8 | u64::from(byte))
    }

    pub(super) fn place(&self) -> Place {
        Place { pc: self.word(PACKET_RIP), stack: self.word(PACKET_RSP) }
    }

    /// Drops the upper halves of the AVX registers.
    pub(super) fn without_avx(mut self) -> Self {
        self.bytes.truncate(PACKET_BYTES - 256);
        self
    }

    fn set_word(&mut self, start: usize, word: u64) {
        self.bytes.iter_mut().skip(start).zip(word.to_le_bytes()).for_each(|(byte, new)| *byte = Some(new));
    }

    /// Shows the words of [`Link::syscall`](relive_trace::control::debugger::Link::syscall) as the kernel would.
    pub(super) fn set_syscall(&mut self, [number, arguments @ .., has_returned, result]: [u64; 9]) {
        const ARGUMENTS: [usize; 6] = [5, 4, 3, 10, 8, 9];
        const ENOSYS: u64 = 38;
        for (place, argument) in ARGUMENTS.into_iter().zip(arguments) {
            self.set_word(8 * place, argument);
        }
        self.set_word(0, if has_returned == 0 { ENOSYS.wrapping_neg() } else { result });
        self.set_word(PACKET_FS_BASE - 8, number);
    }

    pub(super) fn set_pc(&mut self, pc: u64) {
        self.set_word(PACKET_RIP, pc);
    }

    /// The words of [`Link::registers`](relive_trace::control::debugger::Link::registers).
    pub(super) fn context(&self) -> [u64; 19] {
        /// The arithmetic flags and the direction flag.
        const WRITABLE_FLAGS: u64 = 0xCD5;
        let mut context = [0; 19];
        packet_order().enumerate().for_each(|(place, index)| context[index] = self.word(8 * place));
        context[FLAGS] = self.word(PACKET_RIP + 8) & WRITABLE_FLAGS | 0x202;
        context[RIP + 1] = self.word(PACKET_FS_BASE);
        context
    }
}

/// The indices in a context of the registers with which a `g` packet begins.
fn packet_order() -> impl Iterator<Item = usize> {
    GENERAL.into_iter().map(|(_, number)| number).chain(8..16).chain([RIP])
}

/// Stores the SSE registers, in which a function gets its arguments, into the `xsave` image at `address`.
pub(super) fn write_vectors(memory: &Memory, address: u64, registers: &RegisterFile) -> Option<()> {
    let [in_use] = memory.words(address + IN_USE as u64)?;
    memory.write(address + XMM as u64, &registers.known(PACKET_XMM, 256)).ok()?;
    memory.write(address + IN_USE as u64, &(in_use | 2).to_le_bytes()).ok()
}

impl Arch for Amd64 {
    type Usize = u64;
    type Registers = RegisterFile;
    type BreakpointKind = usize;
    type RegId = ();

    fn target_description_xml() -> Option<&'static str> {
        static DESCRIPTION: LazyLock<String> = LazyLock::new(description);
        Some(&DESCRIPTION)
    }
}

impl Registers for RegisterFile {
    type ProgramCounter = u64;

    fn pc(&self) -> u64 {
        self.word(PACKET_RIP)
    }

    fn gdb_serialize(&self, write_byte: impl FnMut(Option<u8>)) {
        self.bytes.iter().copied().for_each(write_byte);
    }

    fn gdb_deserialize(&mut self, bytes: &[u8]) -> Result<(), ()> {
        self.bytes = bytes.iter().copied().map(Some).collect();
        if [PACKET_BYTES, PACKET_BYTES - 256].contains(&bytes.len()) { Ok(()) } else { Err(()) }
    }
}

/// The runtime library in the debugged process.
pub(super) struct Runtime<'a> {
    pub(super) code: Range<u64>,
    pub(super) unwinder: &'a FileUnwinder,
    /// See [`Inserted::shown`](super::traps::Inserted::shown).
    pub(super) shown: &'a BTreeMap<u64, (u64, Vec<Instruction>)>,
}

/// If a thread has halted for a moved breakpoint, takes its `context` there. Returns the words that this would store.
pub(super) fn go_to_breakpoint(
    context: &mut [u64; 18],
    shown: &BTreeMap<u64, (u64, Vec<Instruction>)>,
) -> Option<Vec<(u64, u64)>> {
    let (address, prologue) = shown.get(&context[RIP])?;
    context[RIP] = *address;
    entries::execute(prologue, context)
}

/// Reads a thread's registers.
pub(super) fn read(memory: &Memory, view: &ThreadView, runtime: &Runtime<'_>) -> Option<RegisterFile> {
    let mut context = memory.words(view.context)?;
    go_to_breakpoint(&mut context, runtime.shown);
    let is_in_runtime = leave_runtime(memory, view, &mut context, &runtime.code, runtime.unwinder)?;
    let mut image = [0; XSAVE_BYTES];
    let has_vectors = !is_in_runtime && view.vectors != 0 && memory.read(view.vectors, &mut image) == XSAVE_BYTES;
    // `xsave` leaves out a component that is all zeroes.
    let part = |start: usize, bytes: usize, component: u8| {
        let is_saved = component == 0 || image[IN_USE] >> component & 1 != 0;
        image[start..start + bytes].iter().map(move |&byte| has_vectors.then_some(if is_saved { byte } else { 0 }))
    };
    let words = packet_order().map(|index| context[index]);
    let halves = [context[FLAGS] as u32].into_iter().chain(SELECTORS).flat_map(u32::to_le_bytes);
    let mut bytes: Vec<_> = words.flat_map(u64::to_le_bytes).chain(halves).map(Some).collect();
    bytes.extend(x87(&image).into_iter().map(|byte| has_vectors.then_some(byte)));
    bytes.extend(part(XMM, 256, 1).chain(part(MXCSR, 4, 0)));
    // No system call is to be restarted, and the program has no gs base.
    bytes.extend([u64::MAX, view.fs_base, 0].into_iter().flat_map(u64::to_le_bytes).map(Some));
    bytes.extend(part(YMM_HIGH, 256, 2));
    Some(RegisterFile { bytes })
}

/// The x87 registers of an `xsave` image, in the order of a `g` packet.
fn x87(image: &[u8; XSAVE_BYTES]) -> Vec<u8> {
    const INITIAL_CONTROL: [u8; 2] = [0x7F, 3];
    let mut legacy = [0; XMM];
    let saved = if image[IN_USE] & 1 == 0 { &INITIAL_CONTROL[..] } else { &image[..XMM] };
    legacy[..saved.len()].copy_from_slice(saved);
    let half = |at: usize| u32::from(u16::from_le_bytes([legacy[at], legacy[at + 1]]));
    let word = |at: usize| half(at) | half(at + 2) << 16;
    let register = |number: usize| &legacy[32 + 16 * number..][..10];
    let top = half(2) as usize >> 11 & 7;
    // The image only says which registers are empty. The full tags are valid, zero, special and empty.
    let tag = |physical: usize| match *register((physical + 8 - top) % 8) {
        _ if legacy[4] >> physical & 1 == 0 => 3,
        [0, 0, 0, 0, 0, 0, 0, 0, 0, 0 | 0x80] => 1,
        [.., 0xFF, 0x7F | 0xFF] | [.., 0, 0 | 0x80] | [.., 0..0x80, _, _] => 2,
        _ => 0,
    };
    let tags = (0..8).fold(0, |tags, physical| tags | tag(physical) << (2 * physical));
    let control = [half(0), half(2), tags, word(12), word(8), word(20), word(16), half(6)];
    (0..8).flat_map(register).copied().chain(control.into_iter().flat_map(u32::to_le_bytes)).collect()
}

/// Appends one `reg` element for each name.
fn describe(text: &mut String, names: impl IntoIterator<Item = impl AsRef<str>>, bits: u32, kind: &str) {
    for name in names {
        let _ = write!(text, r#"<reg name="{}" bitsize="{bits}" type="{kind}"/>"#, name.as_ref());
    }
}

/// The target description. gdb recognises the features and registers by their names.
fn description() -> String {
    let numbered = |prefix: &'static str, suffix: &'static str, numbers: Range<u32>| {
        numbers.map(move |n| format!("{prefix}{n}{suffix}"))
    };
    let next_feature = |name: &str| format!(r#"</feature><feature name="org.gnu.gdb.i386.{name}">"#);
    let mut text =
        r#"<target version="1.0"><architecture>i386:x86-64</architecture><osabi>GNU/Linux</osabi>"#.to_owned();
    text += r#"<feature name="org.gnu.gdb.i386.core"><flags id="flags" size="4">"#;
    for (name, bit) in [("CF", 0), ("PF", 2), ("AF", 4), ("ZF", 6), ("SF", 7), ("IF", 9), ("DF", 10), ("OF", 11)] {
        let _ = write!(text, r#"<field name="{name}" start="{bit}" end="{bit}"/>"#);
    }
    text += "</flags>";
    describe(&mut text, GENERAL[..6].iter().map(|(name, _)| name), 64, "int64");
    describe(&mut text, ["rbp", "rsp"], 64, "data_ptr");
    describe(&mut text, numbered("r", "", 8..16), 64, "int64");
    describe(&mut text, ["rip"], 64, "code_ptr");
    describe(&mut text, ["eflags"], 32, "flags");
    describe(&mut text, ["cs", "ss", "ds", "es", "fs", "gs"], 32, "int32");
    describe(&mut text, numbered("st", "", 0..8), 80, "i387_ext");
    describe(&mut text, ["fctrl", "fstat", "ftag", "fiseg", "fioff", "foseg", "fooff", "fop"], 32, "int");
    text += &next_feature("sse");
    let lanes = [
        (4, "float", "ieee_single"),
        (2, "double", "ieee_double"),
        (16, "int8", "int8"),
        (8, "int16", "int16"),
        (4, "int32", "int32"),
        (2, "int64", "int64"),
    ];
    let mut fields = String::new();
    for (count, name, kind) in lanes {
        let _ = write!(text, r#"<vector id="v{count}_{name}" type="{kind}" count="{count}"/>"#);
        let _ = write!(fields, r#"<field name="v{count}_{name}" type="v{count}_{name}"/>"#);
    }
    let _ = write!(text, r#"<union id="vec128">{fields}<field name="uint128" type="uint128"/></union>"#);
    describe(&mut text, numbered("xmm", "", 0..16), 128, "vec128");
    describe(&mut text, ["mxcsr"], 32, "int");
    text += &next_feature("linux");
    describe(&mut text, ["orig_rax"], 64, "int");
    text += &next_feature("segments");
    describe(&mut text, ["fs_base", "gs_base"], 64, "int");
    text += &next_feature("avx");
    describe(&mut text, numbered("ymm", "h", 0..16), 128, "uint128");
    text + "</feature></target>"
}
