//! The JavaScript frames of a thread of Node.js. node exports the layout of V8's objects as `v8dbg_` symbols, and makes V8
//! keep the source positions of its bytecode.

mod positions;

use crate::process::{NativeThread, Process, exported};
use crate::{LogicalThread, Unreadable};
use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSymbol, ReadCache, SymbolKind};
use relive_debuginfo::names::Frame;
use relive_debuginfo::stacks::RawModule;
use std::collections::HashMap;
use std::fs::File;
use std::path::Path;

const FRAMES_MAX: usize = 256;
/// A longer string or table is taken for damaged memory.
const BYTES_MAX: u64 = 64 << 20;
const STRING_DEPTH_MAX: usize = 32;
/// V8 sets the lowest bit of a pointer.
const TAG: u64 = 1;

#[derive(Debug)]
pub(crate) struct Runtime {
    /// The path of node's program or library.
    module: String,
    /// The values of the `v8dbg_` symbols. A field's name is `Class__field`, without its type.
    constants: HashMap<String, i64>,
}

pub(crate) fn is_node(path: &Path) -> bool {
    exported(path, SymbolKind::Data, "v8dbg_off_fp_function").is_some()
}

fn constants(process: &Process<'_>, module: &RawModule) -> Option<HashMap<String, i64>> {
    let bytes = ReadCache::new(File::open(&module.file).ok()?);
    let file = ElfFile64::<LittleEndian, _>::parse(&bytes).ok()?;
    let read = |symbol: object::read::elf::ElfSymbol64<'_, '_, LittleEndian, &ReadCache<File>>| {
        let name = symbol.name().ok()?.strip_prefix("v8dbg_")?;
        let name = match name.strip_prefix("class_") {
            Some(field) => field.rsplit_once("__")?.0,
            None => name.split("__").next()?,
        };
        let value = process.number(symbol.address().wrapping_add(module.bias), 0, 4)? as u32;
        Some((name.to_owned(), value.cast_signed().into()))
    };
    Some(file.dynamic_symbols().filter(|it| it.kind() == SymbolKind::Data && it.size() == 4).filter_map(read).collect())
}

/// V8's heap.
struct Heap<'a> {
    runtime: &'a Runtime,
    process: &'a Process<'a>,
}

/// The value of a small integer.
fn small(word: u64) -> Option<u64> {
    (word as u32 == 0).then_some(word >> 32)
}

impl Heap<'_> {
    fn constant(&self, name: &str) -> Option<u64> {
        self.runtime.constants.get(name).map(|it| it.cast_unsigned())
    }

    fn number(&self, object: u64, offset: u64, size: usize) -> Option<u64> {
        self.process.number(object.checked_sub(TAG).filter(|_| object & 3 == TAG)?, offset, size)
    }

    /// The first of the fields `names` that this version has.
    fn field(&self, object: u64, names: &[&str]) -> Option<u64> {
        self.number(object, names.iter().find_map(|name| self.constant(name))?, 8)
    }

    fn type_of(&self, object: u64) -> Option<u64> {
        self.number(self.number(object, 0, 8)?, self.constant("Map__instance_type")?, 2)
    }

    fn is(&self, object: u64, class: &str) -> bool {
        self.type_of(object).is_some_and(|it| Some(it) == self.constant(&format!("type_{class}")))
    }

    /// The UTF-16 units of a string in the heap. node keeps the sources of its own modules elsewhere.
    fn string(&self, object: u64, depth: usize) -> Option<Vec<u16>> {
        let kind = self.type_of(object).filter(|&it| Some(it) < self.constant("FirstNonstringType"))?;
        let length = self.number(object, self.constant("String__length")?, 4).filter(|&it| it < BYTES_MAX)?;
        let part = |name| self.string(self.field(object, &[name])?, depth.checked_sub(1)?);
        let form = Some(kind & self.constant("StringRepresentationMask")?);
        if form == self.constant("ThinStringTag") {
            part("ThinString__actual")
        } else if form == self.constant("ConsStringTag") {
            Some([part("ConsString__first")?, part("ConsString__second")?].concat())
        } else if form == self.constant("SlicedStringTag") {
            let start = small(self.field(object, &["SlicedString__offset"])?)? as usize;
            Some(part("SlicedString__parent")?.get(start..start + length as usize)?.to_vec())
        } else if form == self.constant("SeqStringTag") {
            let start = object - TAG + self.constant("SeqOneByteString__chars")?;
            Some(if kind & self.constant("StringEncodingMask")? == self.constant("OneByteStringTag")? {
                self.process.bytes(start, length).into_iter().map(u16::from).collect()
            } else {
                self.process.bytes(start, 2 * length).as_chunks().0.iter().map(|&it| u16::from_le_bytes(it)).collect()
            })
        } else {
            None
        }
    }

    /// The offsets in the source of the function's start, and of its bytecode at `offset`.
    fn positions(&self, bytecode: u64, offset: Option<u64>) -> Option<[usize; 2]> {
        /// The size of the header up to V8 11. No symbol has the place of the table, which has moved since.
        const OLD_HEADER_BYTES: u64 = 54;
        let header = self.constant("BytecodeArray__data")?;
        let table = self.number(bytecode, if header <= OLD_HEADER_BYTES { 32 } else { 24 }, 8)?;
        let length = small(self.number(table, 8, 8)?).filter(|&it| it < BYTES_MAX)?;
        let table = self.process.bytes(table - TAG + 16, length);
        positions::find(&table, offset.and_then(|it| it.checked_sub(header - TAG)))
    }

    fn bytecode(&self, shared: u64) -> Option<u64> {
        // Newer versions have no symbols for these fields, which follow the map.
        let data = self.number(shared, 8, 8)?;
        let inner = self.constant("Code__bytecode_or_interpreter_data").unwrap_or(8);
        let data = if self.is(data, "Code") { self.number(data, inner, 8)? } else { data };
        self.is(data, "BytecodeArray").then_some(data)
    }

    /// The JavaScript frame with this frame pointer. Machine code does not say where it is, so it gets its first line.
    fn frame(&self, pointer: u64) -> Option<Frame> {
        let slot = |name| self.process.word(pointer.wrapping_add(self.constant(name)?), 0);
        let is_function = slot("off_fp_context")? & TAG != 0;
        let shared = self.field(slot("off_fp_function").filter(|_| is_function)?, &["JSFunction__shared"])?;
        let script = Some(shared).filter(|&it| self.is(it, "SharedFunctionInfo"))?;
        let script = self.field(script, &["SharedFunctionInfo__script_or_debug_info", "SharedFunctionInfo__script"])?;
        let name = self.field(Some(script).filter(|&it| self.is(it, "Script"))?, &["Script__name"])?;
        let name = String::from_utf16_lossy(&self.string(name, STRING_DEPTH_MAX)?);
        let file = Some(crate::exceptions::node_path(&name));
        if name.starts_with("node:") {
            return Some(Frame { file, is_standard: true, ..Frame::default() });
        }
        let interpreted = slot("off_fp_bytecode_array").filter(|&it| self.is(it, "BytecodeArray"));
        let offset = interpreted.and(slot("off_fp_bytecode_offset")).and_then(small);
        let [start, position] = self.positions(interpreted.or_else(|| self.bytecode(shared))?, offset)?;
        let source = self.string(self.field(script, &["Script__source"])?, STRING_DEPTH_MAX)?;
        let line = |offset| Some(source.get(..offset)?.iter().filter(|&&it| it == u16::from(b'\n')).count() as u32 + 1);
        let function = positions::name_before(source.get(..start)?);
        Some(Frame { function, file, line: line(position), declared: line(start), ..Frame::default() })
    }
}

impl Runtime {
    pub(crate) fn find(process: &Process<'_>, module: &RawModule) -> Result<Self, Unreadable> {
        // With compressed pointers, as in Electron, a field has four bytes.
        let known = constants(process, module).filter(|it| it.get("TaggedSize") == Some(&8));
        let constants = known.ok_or_else(|| Unreadable::Version("this build of Node.js".to_owned()))?;
        Ok(Self { module: module.path().to_owned(), constants })
    }

    /// The native frames up to V8's generated code, and then those of JavaScript. Generated code has no call frame
    /// information, but always a frame pointer.
    pub(crate) fn running_on(&self, process: &Process<'_>, thread: &NativeThread) -> LogicalThread {
        let mut logical = process.native(thread);
        for frame in &mut logical.stack {
            frame.is_standard |= frame.module.as_ref().is_none_or(|module| *module == self.module);
        }
        let heap = Heap { runtime: self, process };
        let outer = |&pointer: &u64| process.word(pointer, 0).filter(|&outer| outer > pointer);
        let of_chain = |first| -> Vec<Frame> {
            std::iter::successors(Some(first), outer).take(FRAMES_MAX).filter_map(|it| heap.frame(it)).collect()
        };
        let mut chains = process.frame_pointers(thread.registers).into_iter().map(of_chain);
        logical.stack.extend(chains.find(|frames| !frames.is_empty()).unwrap_or_default());
        logical
    }
}
