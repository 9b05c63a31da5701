//! `--writes`: finds the memory that a name stands for, and the time in which that memory is the same object.

use crate::error::Near;
use crate::program::Program;
use crate::{LogError, go_to_end};
use relive_checkpoints::EngineError;
use relive_checkpoints::allocator::Allocator;
use relive_checkpoints::inspector::{Inspector, Sought};
use relive_checkpoints::machine::{Halted, RSP};
use relive_checkpoints::memory::Memory;
use relive_checkpoints::threads::Thread;
use relive_debuginfo::names::lookup::{Found, Located, LookupError, Storage};
use relive_debuginfo::names::values::{Change, Expression, Path};
use relive_debuginfo::stacks::RawStack;
use relive_trace::control::debugger::history::HEAP_FUNCTIONS;
use relive_trace::control::debugger::{Moment, WATCHES_MAX, Watch};
use std::ops::Range;

/// The largest value that is watched. The process hashes it at each halt.
pub(crate) const BYTES_MAX: u64 = 1 << 16;
/// A function may have variables this far below its stack pointer.
const RED_ZONE: u64 = 128;
const ALWAYS: Range<Moment> = Moment::START..Moment::NEVER;

type HeapFunctions = [u64; HEAP_FUNCTIONS.len()];

pub(crate) struct Watched {
    name: String,
    expression: Expression,
    address: u64,
    size: u64,
    pub(crate) life: Range<Moment>,
    /// Its bytes after the last write, while it is watched.
    pub(crate) contents: Option<Vec<u8>>,
}

/// Reads `0xADDRESS` or `0xADDRESS:BYTES`. The default size is what the alignment allows.
fn at_address(text: &str) -> Option<Located> {
    let mut parts = text.strip_prefix("0x")?.splitn(2, ':');
    let address = u64::from_str_radix(parts.next()?, 16).ok()?;
    let size = parts.next().map_or(Ok(1 << address.trailing_zeros().min(3)), str::parse).ok()?;
    address.checked_add(size)?;
    let found = Found { storage: Storage::Memory(address), size, scalar: None };
    Some(Located { found, expression: Expression::untyped(address, size) })
}

/// From the allocation to the release of the last block around `address` before `end`.
fn life_of_block(
    inspector: &mut Inspector<'_>,
    address: u64,
    functions: HeapFunctions,
    end: Moment,
) -> Result<Range<Moment>, EngineError> {
    let sought = Sought { heap: Some((address, functions)), ..Sought::default() };
    let mut life = ALWAYS;
    let mut limit = end;
    while limit > Moment::START
        && let Some(call) = inspector.last_hit(&sought, limit)?
    {
        let [block, size, moved_from] = call.block;
        if size == 0 {
            life.end = call.stop.at;
        } else if moved_from != block {
            // Otherwise `realloc` has grown an older block in place.
            life.start = call.stop.at;
            break;
        }
        limit = Moment { clock: call.stop.at.min(limit).clock.saturating_sub(1), ip: 0 };
    }
    Ok(life)
}

/// The thread that runs at the end, and its stack.
struct End {
    at: Moment,
    thread: Thread,
    stack: RawStack,
}

impl End {
    fn locate(&self, program: &Program<'_>, memory: &Memory, path: &Path) -> Result<Watched, LogError> {
        let machine = Halted { modules: &program.thread_locals, memory, thread: &self.thread, frame_rule: None };
        let value = path.text.clone();
        let watched = match program.symbols.locate(path, &self.stack, &machine) {
            Ok(located) => Watched::new(&path.text, located)?,
            Err(LookupError::Unknown) => {
                let place = if program.query.to.is_some() {
                    "at --to"
                } else {
                    "at the end (for a local, give a position with --to)"
                };
                let near = Near::among(&program.symbols.global_names(), &path.name);
                return Err(LogError::NoVariable { name: path.name.clone(), place: place.to_owned(), near });
            }
            Err(cause) => return Err(LogError::Lookup { value, cause }),
        };
        if watched.read(memory).len() < watched.size as usize {
            return Err(LogError::Unmapped { value, address: watched.address });
        }
        if program.goroutine_stack(memory, &self.thread).is_some_and(|stack| stack.contains(&watched.address)) {
            return Err(LogError::OnMovingStack(value));
        }
        Ok(watched)
    }

    /// The entry to the function whose frame has `address`.
    fn start_of_frame(&self, program: &Program<'_>, address: u64) -> Option<Sought> {
        let index =
            self.stack.slots.iter().position(|&slot| (self.thread.context[RSP] - RED_ZONE..slot).contains(&address))?;
        let pc = self.stack.addresses[index] - u64::from(!self.stack.exact.contains(&index));
        let function = program.unwinder.functions(pc).into_iter().find(|code| code.contains(&pc))?;
        let stack = Some(self.stack.slots[index]);
        Some(Sought { instructions: vec![function.start], thread: Some(self.thread.index), stack, ..Sought::default() })
    }
}

impl Watched {
    fn new(name: &str, located: Located) -> Result<Self, LogError> {
        let Located { found: Found { storage, size, .. }, expression } = located;
        let name = name.to_owned();
        let Storage::Memory(address) = storage else { return Err(LogError::InRegister(name)) };
        if !(1..=BYTES_MAX).contains(&size) {
            return Err(LogError::BadSize { value: name, size });
        }
        Ok(Self { name, expression, address, size, life: ALWAYS, contents: None })
    }

    /// Finds the values of `--writes`. The process must not have run yet.
    pub(crate) fn find_all(program: &mut Program<'_>, inspector: &mut Inspector<'_>) -> Result<Vec<Self>, LogError> {
        let query = program.query;
        if query.writes.len() > WATCHES_MAX {
            return Err(LogError::TooMany);
        }
        let mut all = Vec::new();
        let mut variable = Vec::new();
        for text in &query.writes {
            if text.starts_with(|letter: char| letter.is_ascii_digit()) {
                all.push(Self::new(text, at_address(text).ok_or_else(|| LogError::BadAddress(text.clone()))?)?);
                continue;
            }
            let path = Path::parse(text).map_err(|cause| LogError::Lookup { value: text.clone(), cause })?;
            match program.symbols.locate_fixed(&path) {
                Some(located) if query.to.is_none() => all.push(Self::new(text, located)?),
                _ => variable.push(path),
            }
        }
        if !variable.is_empty() {
            all.extend(Self::find_at_end(program, inspector, &variable)?);
        }
        Ok(all)
    }

    fn find_at_end(
        program: &mut Program<'_>,
        inspector: &mut Inspector<'_>,
        paths: &[Path],
    ) -> Result<Vec<Self>, LogError> {
        inspector.set_heap_functions(Allocator::find(program.modules.iter()).map_or_default(|it| it.functions))?;
        let at = go_to_end(inspector, program.query)?;
        program.refresh(inspector)?;
        // At the syscall level a replay begins before libc is loaded.
        let heap = Allocator::find(program.modules.iter());
        let halt = inspector.halt()?;
        let thread = *halt.threads.first().ok_or(EngineError::Unrepeatable)?;
        let end = End { at, thread, stack: program.unwind(&halt.memory, &thread) };
        let mut all =
            paths.iter().map(|path| end.locate(program, &halt.memory, path)).collect::<Result<Vec<_>, _>>()?;
        for watched in &mut all {
            let is_in_module = program.unwinder.module(watched.address).is_some();
            if !is_in_module && let Some(entry) = end.start_of_frame(program, watched.address) {
                watched.life.start = inspector.last_hit(&entry, end.at)?.map_or(Moment::START, |hit| hit.stop.at);
            } else if let Some(heap) = heap
                && (!is_in_module || heap.uses_modules())
            {
                watched.life = life_of_block(inspector, watched.address, heap.functions, end.at)?;
            }
        }
        Ok(all)
    }

    pub(crate) fn watch(&self) -> Watch {
        Watch { address: self.address, bytes: self.size as u32, on_read: false, on_write: true, on_equal_write: true }
    }

    /// Its bytes, as far as they are mapped.
    pub(crate) fn read(&self, memory: &Memory) -> Vec<u8> {
        let mut bytes = vec![0; self.size as usize];
        let count = memory.read(self.address, &mut bytes);
        bytes.truncate(count);
        bytes
    }

    /// What has changed since the last call. If it `is_hit`, an equal value counts too. A new mapping is no write.
    pub(crate) fn changes(&mut self, machine: &Halted<'_>, is_hit: bool) -> Vec<Change> {
        let new = self.read(machine.memory);
        let old = self.contents.replace(new.clone()).unwrap_or_default();
        if old.len() != new.len() || old == new && !is_hit {
            return Vec::new();
        }
        let named = |change: Change| Change { part: format!("{}{}", self.name, change.part), ..change };
        self.expression.changes(&old, &new, machine).into_iter().map(named).collect()
    }
}
