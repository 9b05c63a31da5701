//! Finds the instructions of `omp atomic read`, `write` and `compare`, which the order trace of an MPI rank orders.
//!
//! Compilers make plain moves of these constructs, and leave no mark in the debug information. So [`constructs`] finds
//! their lines in the source, and the line table leads from there to the code. Ordering a further access on those lines
//! costs only time. Nothing is cached, because the result depends on the source files too.

mod constructs;

use constructs::Moves;
pub(super) use constructs::{Constructs, is_fortran};
use iced_x86::{Decoder, DecoderOptions, FlowControl, Instruction, InstructionInfoFactory, OpAccess, Register};
use object::{Import, Object, ObjectSegment, ObjectSymbol, SymbolKind};
use relive_debuginfo::names::{DebugInfo, ElfBytes};
use relive_trace::accesses::key;
use relive_trace::control::rank::unseen;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::Path;

/// The functions of libatomic to which clang leaves wide types. They may use plain moves too.
const WIDE_MOVES: [&[u8]; 4] = [b"__atomic_load", b"__atomic_store", b"__atomic_load_16", b"__atomic_store_16"];

/// The plain moves of one executable or library.
#[derive(Debug)]
pub struct AtomicMoves {
    /// Identifies the file.
    pub key: u64,
    /// Their offsets in the file, in ascending order.
    pub offsets: Vec<u64>,
    /// One of [`unseen`].
    pub unseen: u32,
}

impl AtomicMoves {
    /// Searches the file at `path`. Returns `None` if that is no readable ELF file.
    pub fn find(path: &Path) -> Option<Self> {
        let (bytes, built) = (fs::read(path).ok()?, path.metadata().ok()?.modified().ok()?);
        let binary = Binary::parse(&bytes)?;
        let (mut sources, mut offsets) = (Constructs::new(built), BTreeSet::new());
        let mut regions = binary.regions();
        let mut has_constructs = false;
        let tables = DebugInfo::open(path, &[]).map_or_default(|debug| debug.line_tables());
        for table in &tables {
            for row in &table.rows {
                regions.remove(&row.code.start);
                if row.line != 0
                    && let Some(&moves) = sources.lines(&table.files[row.file]).get(&row.line)
                {
                    has_constructs = true;
                    offsets.extend(binary.accesses(&row.code, moves));
                }
            }
        }
        let is_wide_move = |it: Import<'_>| it.name().into_name().is_some_and(|name| WIDE_MOVES.contains(&name));
        let unseen = if tables.is_empty() || !regions.is_empty() {
            unseen::NO_LINES
        } else if has_constructs && binary.file.imports().ok()?.flatten().any(is_wide_move) {
            unseen::NOT_PATCHED
        } else {
            sources.unseen()
        };
        Some(Self { key: key(bytes.len() as u64, &bytes), offsets: offsets.into_iter().collect(), unseen })
    }
}

struct Binary<'a> {
    bytes: &'a [u8],
    file: ElfBytes<'a>,
    /// The names of the functions, by address.
    functions: BTreeMap<u64, &'a str>,
}

impl<'a> Binary<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let file = ElfBytes::parse(bytes).ok()?;
        let functions = file.symbols().filter(|symbol| symbol.kind() == SymbolKind::Text && symbol.is_definition());
        let functions = functions.filter_map(|symbol| Some((symbol.address(), symbol.name().ok()?))).collect();
        Some(Self { bytes, file, functions })
    }

    /// The addresses of the functions that gcc and clang have made of parallel regions.
    fn regions(&self) -> BTreeSet<u64> {
        let is_region =
            |name: &str| name.contains("omp_outlined") || name.contains("._omp_fn.") && !name.contains(".cold");
        self.functions.iter().filter(|(_, name)| is_region(name)).map(|(&address, _)| address).collect()
    }

    /// The file offset of `address`, and the bytes from there on.
    fn code_at(&self, address: u64) -> Option<(u64, &'a [u8])> {
        let offset = self.file.segments().find_map(|segment| {
            let (start, size) = segment.file_range();
            address.checked_sub(segment.address()).filter(|&within| within < size)?.checked_add(start)
        })?;
        Some((offset, self.bytes.get(offset as usize..)?))
    }

    /// Whether the function around `address` keeps its frame's address in `rbp`.
    fn has_frame_pointer(&self, address: u64) -> bool {
        const ENDBR64: &[u8] = b"\xF3\x0F\x1E\xFA";
        const PUSH_AND_SET_RBP: &[u8] = b"\x55\x48\x89\xE5";
        let start = self.functions.range(..=address).next_back().and_then(|(&start, _)| self.code_at(start));
        start.is_some_and(|(_, code)| code.strip_prefix(ENDBR64).unwrap_or(code).starts_with(PUSH_AND_SET_RBP))
    }

    /// The file offsets of the instructions in `range` that may be the moves of a construct.
    fn accesses(&self, range: &Range<u64>, moves: Moves) -> Vec<u64> {
        let Some((offset, code)) = self.code_at(range.start) else { return Vec::new() };
        let code = &code[..code.len().min((range.end - range.start) as usize)];
        let has_frame_pointer = self.has_frame_pointer(range.start);
        let all: Vec<Instruction> =
            Decoder::with_ip(u64::BITS, code, offset, DecoderOptions::NONE).into_iter().collect();
        let is_move = |&at: &usize| may_be_move(&all[at], moves, has_frame_pointer) && !loads_address(&all[at..]);
        (0..all.len()).filter(is_move).map(|at| all[at].ip()).collect()
    }
}

/// Whether the first instruction loads the address for the second. What a construct reads it only stores or compares.
fn loads_address(code: &[Instruction]) -> bool {
    matches!(code, [load, next, ..] if load.op0_register().is_gpr64() && load.op0_register() == next.memory_base())
}

/// A region reaches shared variables through pointers, so an access to the function's own frame is private.
fn may_be_move(instruction: &Instruction, moves: Moves, has_frame_pointer: bool) -> bool {
    let mut factory = InstructionInfoFactory::new();
    let mut used = factory.info(instruction).used_memory().iter();
    instruction.flow_control() == FlowControl::Next
        && used.any(|memory| {
            let is_private = memory.base() == Register::RSP || memory.base() == Register::RBP && has_frame_pointer;
            let is_wanted = match memory.access() {
                OpAccess::Read => moves.loads,
                OpAccess::Write => moves.stores,
                _ => false,
            };
            is_wanted && !is_private
        })
}
