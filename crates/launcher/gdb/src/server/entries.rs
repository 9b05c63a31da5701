//! Moves breakpoints to where they work. gdb sets `break pthread_mutex_lock` in libc, but the program calls relive's
//! interceptor. So the process halts at the first instruction of that, and gdb is shown the thread at its own address.
//!
//! The unwinder is not counted, so the process can halt only at the first instructions of its functions too.

use iced_x86::{Code, Decoder, DecoderOptions, Instruction};
use object::{Object, ObjectSymbol, SymbolKind};
use relive_checkpoints::memory::Memory;
use relive_debuginfo::names::ElfBytes;
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// gdb sets a function's breakpoint after its prologue, which is at most this long.
const PROLOGUE_BYTES_MAX: u64 = 32;
const RSP: usize = 4;

/// What becomes of a breakpoint.
#[derive(Clone, Debug)]
pub(super) enum Placement {
    /// It stays where it is.
    Plain,
    /// The process halts at `entries`. The instructions of `prologue` lead from there to the breakpoint's state.
    Moved { entries: Vec<u64>, prologue: Vec<Instruction> },
    /// The process cannot halt there.
    Refused,
}

/// The offsets and names of the functions that each file exports.
#[derive(Debug, Default)]
pub(super) struct Exports(BTreeMap<PathBuf, Vec<(u64, String)>>);

fn exported(path: &Path) -> Vec<(u64, String)> {
    let bytes = std::fs::read(path).unwrap_or_default();
    let Ok(file) = ElfBytes::parse(&*bytes) else { return Vec::new() };
    let functions = file.dynamic_symbols().filter(|symbol| symbol.is_definition() && symbol.kind() == SymbolKind::Text);
    functions.filter_map(|symbol| Some((symbol.address(), symbol.name().ok()?.to_owned()))).collect()
}

/// Executes a prologue on the general registers, and returns the words that it stores. `None` if it has other instructions
/// than those that set up a frame.
pub(super) fn execute(prologue: &[Instruction], registers: &mut [u64]) -> Option<Vec<(u64, u64)>> {
    let mut stored = Vec::new();
    for instruction in prologue {
        let target = instruction.op0_register().number();
        match instruction.code() {
            Code::Endbr64 => {}
            Code::Push_r64 => {
                registers[RSP] = registers[RSP].wrapping_sub(8);
                stored.push((registers[RSP], registers[target]));
            }
            _ if !instruction.op0_register().is_gpr64() => return None,
            Code::Mov_rm64_r64 => registers[target] = registers[instruction.op1_register().number()],
            Code::Sub_rm64_imm8 | Code::Sub_rm64_imm32 => {
                registers[target] = registers[target].wrapping_sub(instruction.immediate(1));
            }
            _ => return None,
        }
    }
    Some(stored)
}

/// Whether gdb may have set the breakpoint for itself: at a probe, in an empty hook or after a call. It would take a refusal
/// of those for an error of the user's command.
fn is_internal(memory: &Memory, address: u64) -> bool {
    let mut bytes = [0; 12];
    memory.read(address.wrapping_sub(7), &mut bytes);
    let follows_call = (0..6).any(|start| {
        let instruction = Decoder::new(64, &bytes[start..7], DecoderOptions::NONE).decode();
        start + instruction.len() == 7 && (instruction.is_call_near() || instruction.is_call_near_indirect())
    });
    follows_call || matches!(bytes[7..], [0x90 | 0xC3, ..] | [0xF3, 0x0F, 0x1E, 0xFA, 0x90 | 0xC3])
}

impl Exports {
    fn of(&mut self, path: &Path) -> &[(u64, String)] {
        self.0.entry(path.to_owned()).or_insert_with(|| exported(path))
    }

    /// The start and the names of the exported function in whose prologue `address` is, and that part of the prologue.
    fn function_at(&mut self, memory: &Memory, address: u64) -> Option<(u64, Vec<String>, Vec<Instruction>)> {
        let base = memory.base_of(address)?;
        let functions = self.of(memory.file_at(address)?);
        let start = functions
            .iter()
            .map(|(offset, _)| base + offset)
            .filter(|&start| address.wrapping_sub(start) <= PROLOGUE_BYTES_MAX)
            .max()?;
        let mut code = vec![0; (address - start) as usize];
        memory.read(start, &mut code);
        let prologue: Vec<_> = Decoder::new(64, &code, DecoderOptions::NONE).into_iter().collect();
        execute(&prologue, &mut [0; 16])?;
        let names = functions.iter().filter(|(offset, _)| base + offset == start).map(|(_, name)| name.clone());
        Some((start, names.collect(), prologue))
    }

    /// Decides about a breakpoint at `address`. The runtime's `library` is loaded at `runtime`.
    pub(super) fn place(&mut self, memory: &Memory, library: &Path, runtime: u64, address: u64) -> Placement {
        let file = memory.file_at(address).and_then(Path::file_name).unwrap_or_default().as_bytes();
        let is_unwinder = file.starts_with(b"libgcc_s.so");
        // A program's own function takes precedence over the runtime's.
        let is_library = file.starts_with(b"lib");
        if is_library && let Some((start, names, prologue)) = self.function_at(memory, address) {
            let interceptors = self.of(library).iter().filter(|(_, name)| names.contains(name));
            let entries: Vec<u64> =
                interceptors.map(|(offset, _)| runtime + offset).chain(is_unwinder.then_some(start)).collect();
            if !entries.is_empty() {
                return Placement::Moved { entries, prologue };
            }
        }
        let is_uncounted = is_unwinder || file.starts_with(b"ld-linux");
        if is_uncounted && !is_internal(memory, address) { Placement::Refused } else { Placement::Plain }
    }
}
