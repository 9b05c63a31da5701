//! Reads from one ELF file how it synchronises: its imported and defined symbols, its language, its instruction counts
//! and the libraries that it needs.

use super::code::{self, CodeCounts};
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};
use object::elf;
use object::read::elf::{Dyn, ElfSymbol64};
use object::{
    LittleEndian, Object, ObjectSection, ObjectSegment, ObjectSymbol, ObjectSymbolTable, RelocationTarget, SectionKind,
    SegmentFlags,
};
use relive_debuginfo::names::ElfBytes;
use relive_libc_table::{Symbol, Treatment};
use relive_patch::analysis::functions::CodeAnalysis;
use relive_patch::nondet;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The role of a module in the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// The program itself.
    Program,
    /// A library.
    Library,
    /// The C++ runtime library. The program's own imports show which of its synchronisation is used.
    Cxx,
    /// A part of glibc. relive's table of symbols covers its internal locks, so its instructions are not counted.
    Glibc,
}

/// A language whose runtime synchronises in its own way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Language {
    /// Go creates threads with `clone` and calls `futex` directly.
    Go,
    /// Rust creates threads with `pthread_create`, and its locks call `futex` directly.
    Rust,
}

/// The findings for one ELF file.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Module {
    /// The path of the file.
    pub path: String,
    /// The role of the file in the program.
    pub role: Role,
    /// The source language, if it is one that affects recording.
    pub language: Option<Language>,
    /// The symbols of relive's table that this module imports.
    #[serde(serialize_with = "with_treatment")]
    #[schemars(with = "Vec<Import>")]
    pub imports: Vec<&'static Symbol>,
    /// The symbols of relive's table that this module exports although it is neither glibc nor libstdc++.
    #[serde(serialize_with = "names")]
    #[schemars(with = "Vec<String>")]
    pub defines: Vec<&'static Symbol>,
    /// The C++ runtime is linked statically, so the guards of function-local statics cannot be intercepted.
    pub guards_inside: bool,
    /// Counts of the instructions that synchronise without a function call.
    pub code: CodeCounts,
    /// How many byte sequences look like nondeterministic instructions (`rdtsc`, `cpuid`, `rdrand`) but lie outside any
    /// known function.
    pub unsure: u32,
    /// The libraries that this module needs (`DT_NEEDED`).
    #[serde(skip)]
    pub(super) needed: Vec<String>,
    /// The folders of `DT_RPATH`, with `$ORIGIN` expanded. Empty if there is a `DT_RUNPATH`, which goes into `runpath`.
    #[serde(skip)]
    pub(super) rpath: Vec<String>,
    #[serde(skip)]
    pub(super) runpath: Vec<String>,
}

fn names<S: Serializer>(symbols: &[&'static Symbol], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(symbols.iter().map(|symbol| symbol.name))
}

/// A symbol that a module imports.
#[derive(Serialize, JsonSchema)]
struct Import {
    /// The group of functions to which it belongs.
    family: &'static str,
    /// Its name.
    name: &'static str,
    /// What relive does with its calls.
    #[schemars(extend("enum" = Treatment::ALL.map(Treatment::name)))]
    treatment: &'static str,
    /// The reason for that.
    why: &'static str,
}

fn with_treatment<S: Serializer>(symbols: &[&'static Symbol], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(symbols.iter().map(|symbol| Import {
        family: symbol.family.name(),
        name: symbol.name,
        treatment: symbol.treatment.name(),
        why: symbol.why,
    }))
}

type ElfSymbol<'a, 'b> = ElfSymbol64<'a, 'b, LittleEndian>;

/// Analyses the ELF file at `path`, whose contents are `bytes`.
pub(super) fn read(path: &Path, bytes: &[u8], role: Role) -> object::Result<Module> {
    let elf = ElfBytes::parse(bytes)?;
    let origin = path.parent().map_or_default(|folder| folder.to_string_lossy().into_owned());
    let dynamic = Dynamic::read(&elf, bytes, &origin)?;
    let is_runtime = matches!(role, Role::Glibc | Role::Cxx);
    let table = |wanted: &dyn Fn(&ElfSymbol<'_, '_>) -> bool| {
        let found: BTreeSet<&str> =
            elf.dynamic_symbols().filter(|symbol| wanted(symbol)).filter_map(|symbol| symbol.name().ok()).collect();
        found.into_iter().filter_map(relive_libc_table::find).collect::<Vec<_>>()
    };
    let defines = if is_runtime { Vec::new() } else { table(&|symbol| symbol.is_definition()) };
    let imports = if role == Role::Glibc { Vec::new() } else { table(&|symbol| symbol.is_undefined()) };
    let guards_inside = !is_runtime && has_guards(&elf, bytes, &dynamic.needed);
    let code = if role == Role::Glibc { CodeCounts::default() } else { count(&elf) };
    let unsure = if role == Role::Glibc { 0 } else { unsure(&elf, bytes) };
    Ok(Module {
        unsure,
        path: path.to_string_lossy().into_owned(),
        role,
        language: language(&elf),
        imports,
        defines: defines.into_iter().filter(|symbol| symbol.treatment != Treatment::PassThrough).collect(),
        guards_inside,
        code,
        needed: dynamic.needed,
        rpath: dynamic.rpath,
        runpath: dynamic.runpath,
    })
}

#[derive(Default)]
struct Dynamic {
    needed: Vec<String>,
    rpath: Vec<String>,
    runpath: Vec<String>,
}

impl Dynamic {
    fn read(elf: &ElfBytes<'_>, bytes: &[u8], origin: &str) -> object::Result<Self> {
        let mut dynamic = Self::default();
        let endian = LittleEndian;
        let Some((entries, link)) = elf.elf_section_table().dynamic(endian, bytes)? else { return Ok(dynamic) };
        let strings = elf.elf_section_table().strings(endian, bytes, link)?;
        for entry in entries {
            let tag = entry.tag(endian);
            if !matches!(tag, elf::DT_NEEDED | elf::DT_RPATH | elf::DT_RUNPATH) {
                continue;
            }
            let text = String::from_utf8_lossy(entry.string(endian, strings)?).into_owned();
            let folders = || text.split(':').map(|f| f.replace("${ORIGIN}", origin).replace("$ORIGIN", origin));
            match tag {
                elf::DT_NEEDED => dynamic.needed.push(text),
                elf::DT_RPATH => dynamic.rpath.extend(folders()),
                _ => dynamic.runpath.extend(folders()),
            }
        }
        if !dynamic.runpath.is_empty() {
            dynamic.rpath.clear();
        }
        Ok(dynamic)
    }
}

/// Whether the C++ guard functions are linked in statically. They are then defined in the symbol table, if there is
/// one. A stripped module still contains the name of the exception that only they throw.
fn has_guards(elf: &ElfBytes<'_>, bytes: &[u8], needed: &[String]) -> bool {
    let defined = |symbol: ElfSymbol<'_, '_>| symbol.is_definition() && symbol.name() == Ok("__cxa_guard_acquire");
    if elf.symbols().any(defined) || elf.dynamic_symbols().any(defined) {
        return true;
    }
    let has_symbols = elf.symbols().next().is_some();
    let has_library = needed.iter().any(|name| name.starts_with("libstdc++.so.") || name.starts_with("libc++abi.so."));
    !has_symbols && !has_library && contains(bytes, b"recursive_init_error")
}

fn contains(bytes: &[u8], wanted: &[u8]) -> bool {
    memchr::memmem::find(bytes, wanted).is_some()
}

fn language(elf: &ElfBytes<'_>) -> Option<Language> {
    if elf.section_by_name(".go.buildinfo").is_some() || elf.section_by_name(".note.go.buildid").is_some() {
        return Some(Language::Go);
    }
    let comment = elf.section_by_name(".comment")?;
    let comment = comment.data().ok()?;
    contains(comment, b"rustc version").then_some(Language::Rust)
}

/// Counts the byte sequences that look like nondeterministic instructions but cannot be confirmed to be code.
fn unsure(elf: &ElfBytes<'_>, bytes: &[u8]) -> u32 {
    let mut known = CodeAnalysis::in_bytes(bytes);
    let executable = |segment: &_| matches!(ObjectSegment::flags(segment), SegmentFlags::Elf { p_flags, .. } if p_flags.contains(elf::PF_X));
    let ranges = elf.segments().filter(executable).map(|segment| segment.file_range());
    let codes =
        ranges.filter_map(|(at, length)| Some((at as usize, bytes.get(at as usize..)?.get(..length as usize)?)));
    codes.map(|(at, code)| nondet::find(code, at, &mut known, |_, _, _| {}).unsure).sum()
}

fn count(elf: &ElfBytes<'_>) -> CodeCounts {
    let slots = slots_of_syscall(elf);
    let mut stubs: BTreeMap<u64, bool> = BTreeMap::new();
    let mut calls_syscall = |instruction: &Instruction| match instruction.op0_kind() {
        OpKind::Memory => slots.contains(&instruction.memory_displacement64()),
        OpKind::NearBranch64 => {
            let target = instruction.near_branch_target();
            *stubs.entry(target).or_insert_with(|| stub_leads_to(elf, target, &slots))
        }
        _ => false,
    };
    let mut counts = CodeCounts::default();
    for section in elf.sections().filter(|section| section.kind() == SectionKind::Text) {
        if let Ok(code) = section.data() {
            counts += code::count(code, section.address(), &mut calls_syscall);
        }
    }
    counts
}

/// Returns the addresses of the GOT slots that the dynamic loader fills with the address of libc's `syscall` function.
fn slots_of_syscall(elf: &ElfBytes<'_>) -> BTreeSet<u64> {
    let Some(symbols) = elf.dynamic_symbol_table() else { return BTreeSet::new() };
    let relocations = elf.dynamic_relocations().into_iter().flatten();
    relocations
        .filter(|(_, relocation)| {
            let RelocationTarget::Symbol(index) = relocation.target() else { return false };
            symbols.symbol_by_index(index).is_ok_and(|symbol| symbol.name() == Ok("syscall"))
        })
        .map(|(slot, _)| slot)
        .collect()
}

/// Whether `target` is a PLT stub for one of `slots`: a single indirect jump, optionally after an `endbr64`.
fn stub_leads_to(elf: &ElfBytes<'_>, target: u64, slots: &BTreeSet<u64>) -> bool {
    const STUB_BYTES: u64 = 16;
    let stub = elf.segments().find_map(|segment| segment.data_range(target, STUB_BYTES).ok().flatten());
    let Some(stub) = stub else { return false };
    let mut decoder = Decoder::with_ip(64, stub, target, DecoderOptions::NONE);
    let first = decoder.decode();
    let jump = if first.mnemonic() == Mnemonic::Endbr64 { decoder.decode() } else { first };
    jump.mnemonic() == Mnemonic::Jmp
        && jump.op0_kind() == OpKind::Memory
        && jump.memory_base() == Register::RIP
        && slots.contains(&jump.memory_displacement64())
}

#[cfg(test)]
mod tests {
    use super::{Role, read};
    use std::fs;
    use std::path::Path;

    /// Headers and tables lie at the two ends of the file, so the test corrupts mostly those.
    #[test]
    fn a_damaged_file_is_an_error_or_read_but_never_a_panic() {
        let path = Path::new("/bin/true");
        let whole = fs::read(path).unwrap();
        assert!(read(path, &whole, Role::Program).is_ok());
        let ends = (0..64).chain(64..whole.len().min(1024)).chain(whole.len().saturating_sub(2048)..whole.len());
        for at in ends.step_by(7) {
            let mut damaged = whole.clone();
            damaged[at] ^= 0xFF;
            let _ = read(path, &damaged, Role::Program);
        }
        for length in (0..whole.len()).step_by(257) {
            let _ = read(path, &whole[..length], Role::Program);
        }
    }
}
