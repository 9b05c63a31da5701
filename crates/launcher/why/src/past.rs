//! Answers three questions about the past of the replayed process: which step came before this one, which one last wrote
//! a register, and what last happened to some memory.

mod registers;

use super::buffered;
use super::callees::Names;
use super::layout::Layout;
use super::number::Number;
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, Register};
pub(crate) use registers::Counts;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Hit, Inspector, Sought, Step};
use relive_checkpoints::operands::Slot;
use relive_debuginfo::stacks::{RawStack, StackSnapshot};
use relive_trace::control::debugger::history::HEAP_WATCH;
use relive_trace::control::debugger::{Moment, Reason};
use std::ops::Range;

/// The ticks of a first log of steps, and of one that continues the last.
const FIRST_TICKS: u64 = 64;
const FURTHER_TICKS: u64 = 512;
/// A search gives up after it has stopped at this many instructions that could have been its goal.
const LEAPS_MAX: usize = 32;
/// The longest call instruction that compilers emit.
const CALL_BYTES_MAX: u64 = 8;
/// How much of a stack is unwound.
const STACK_BYTES: usize = 256 << 10;

/// A call of the allocator.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeapCall {
    pub(crate) at: Moment,
    /// The block. Its size is 0 if the call has freed it.
    pub(crate) block: Slot,
    /// Its address before a `realloc`, or 0.
    pub(crate) moved_from: u64,
}

impl HeapCall {
    pub(crate) fn frees(&self) -> bool {
        self.block.size == 0
    }
}

/// What has given a register or memory its value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Writer {
    /// This instruction has written this part of it.
    Instruction(Step, Slot),
    /// Code without steps, which this instruction has called.
    Outside(Step),
    Heap(HeapCall),
    /// Code without steps has passed it to the function that begins with this step.
    Caller(Step),
    /// Nothing since the start of the process.
    Nothing,
    /// The search has given up.
    Unknown,
}

pub(crate) struct Past<'a> {
    pub(crate) inspector: Inspector<'a>,
    /// The layout at the failure.
    pub(crate) layout: Layout,
    pub(crate) names: Names,
    /// The last log: all steps of one thread from the first of them to the moment `logged_until`.
    log: Vec<Step>,
    logged_until: Moment,
    /// The number of steps that searches for registers have looked at since the caller has cleared it.
    pub(crate) steps_seen: usize,
    /// The moment after the last write of memory, or result of a call, that a search has found.
    pub(crate) written_by: Moment,
    /// Whether a thread of the process has had buffered stores.
    pub(crate) has_store_buffers: bool,
}

impl<'a> Past<'a> {
    pub(crate) fn new(mut inspector: Inspector<'a>, layout: Layout) -> Self {
        let has_store_buffers = inspector.store_buffers().is_ok_and(|used| !used.is_empty());
        Self {
            has_store_buffers,
            inspector,
            layout,
            names: Names::default(),
            log: Vec::new(),
            logged_until: Moment::START,
            steps_seen: 0,
            written_by: Moment::START,
        }
    }

    /// The last step of `thread` before the moment `at`.
    pub(crate) fn step_before(&mut self, thread: u32, at: Moment) -> Result<Option<Step>, EngineError> {
        let first = self.log.first().filter(|first| first.thread == thread).map(|first| first.at);
        if first.is_none_or(|first| at <= first) || at > self.logged_until {
            let ticks = if first == Some(at) { FURTHER_TICKS } else { FIRST_TICKS };
            self.log = self.inspector.steps_before(thread, at, ticks)?;
            self.logged_until = at;
        }
        Ok(self.log[..self.log.partition_point(|step| step.at < at)].last().copied())
    }

    /// The instruction that the thread executed before `step`.
    pub(crate) fn previous(&mut self, step: &Step) -> Result<Option<Step>, EngineError> {
        let mut at = step.at;
        loop {
            match self.step_before(step.thread, at)? {
                // A preempted thread is before the same instruction at two moments.
                Some(same) if same.at.ip == step.at.ip && same.get(Register::RSP) == step.get(Register::RSP) => {
                    at = same.at;
                }
                Some(last) if let Some(entry) = self.start_of_lazy_binding(&last)? => at = entry.at,
                other => return Ok(other),
            }
        }
    }

    /// The first step of the dynamic loader's resolver, if `last` is its jump to the function. It leaves the arguments as
    /// they were, and its thousands of steps would hide the call.
    fn start_of_lazy_binding(&mut self, last: &Step) -> Result<Option<Step>, EngineError> {
        /// The linker's stub has pushed two words.
        const PUSHED_BYTES: u64 = 16;
        let ends = last.instruction.mnemonic() == Mnemonic::Jmp && last.instruction.op0_register() == Register::R11;
        let resolver =
            if ends && self.layout.is_in_loader(last.at.ip) { self.layout.function(last.at.ip) } else { None };
        let Some(resolver) = resolver else { return Ok(None) };
        let stack = Some(last.get(Register::RSP) - PUSHED_BYTES);
        self.last_execution_with(last, Sought { instructions: vec![resolver.start], stack, ..Sought::default() })
    }

    /// Goes past the instruction of `step`, which is no branch. Returns `None` if it faults.
    pub(crate) fn step_after(&mut self, step: &Step) -> Result<Option<Step>, EngineError> {
        match self.inspector.go_to(Moment { ip: step.instruction.next_ip(), ..step.at }) {
            Err(EngineError::Unrepeatable) => Ok(None),
            reached => reached.map(Some),
        }
    }

    /// The last time before `step` at which its thread was at one of `instructions`.
    pub(crate) fn last_execution(&mut self, step: &Step, instructions: Vec<u64>) -> Result<Option<Step>, EngineError> {
        self.last_execution_with(step, Sought { instructions, ..Sought::default() })
    }

    pub(crate) fn last_execution_with(&mut self, step: &Step, sought: Sought) -> Result<Option<Step>, EngineError> {
        // A goroutine changes its thread and its stack. The runtime's own code may run on behalf of another one.
        let is_goroutine = self.layout.go_function(step.at.ip).is_some();
        let sought = if is_goroutine {
            Sought { stack: None, ..sought }
        } else {
            Sought { thread: Some(step.thread), ..sought }
        };
        let mut limit = step.at;
        let mut on_thread = None;
        for _ in 0..LEAPS_MAX {
            let Some(hit) = self.inspector.last_hit(&sought, limit)? else { break };
            let found = self.inspector.go_to(hit.stop.at)?;
            if !is_goroutine || self.layout.is_same_thread(&found, step) {
                return Ok(Some(found));
            }
            on_thread = on_thread.or(Some(found).filter(|it| it.thread == step.thread));
            limit = found.at;
        }
        Ok(if self.layout.is_in_library(step.at.ip) { on_thread } else { None })
    }

    /// The call that has just returned to `step`, if it follows one.
    pub(crate) fn call_before(&mut self, step: &Step) -> Result<Option<Step>, EngineError> {
        let stack = step.get(Register::RSP);
        let is_call = |it: &Instruction| {
            it.next_ip() == step.at.ip && matches!(it.mnemonic(), Mnemonic::Call | Mnemonic::Syscall)
        };
        self.step_before(step.thread, step.at)?;
        if let Some(call) =
            self.log.iter().rfind(|it| it.at < step.at && is_call(&it.instruction) && it.get(Register::RSP) == stack)
        {
            return Ok(Some(*call));
        }
        let mut instructions = Vec::new();
        for address in step.at.ip.saturating_sub(CALL_BYTES_MAX)..step.at.ip {
            instructions.extend(is_call(&self.inspector.instruction_at(address)?).then_some(address));
        }
        if instructions.is_empty() {
            return Ok(None);
        }
        self.last_execution_with(step, Sought { instructions, stack: Some(stack), ..Sought::default() })
    }

    /// The last time before `step` at which its thread made the call that returns to `address`.
    pub(crate) fn last_call(&mut self, step: &Step, address: u64) -> Result<Option<Step>, EngineError> {
        self.last_execution(step, (address.saturating_sub(CALL_BYTES_MAX)..address).collect())
    }

    pub(crate) fn instructions(&mut self, code: Range<u64>) -> Result<Vec<Instruction>, EngineError> {
        let bytes = self.inspector.read(code.start, (code.end - code.start) as usize)?;
        Ok(Decoder::with_ip(64, &bytes, code.start, DecoderOptions::NONE).into_iter().collect())
    }

    /// Goes to the moment `at`, and unwinds the stack there.
    pub(crate) fn stack_at(&mut self, at: Moment) -> Result<(Step, RawStack), EngineError> {
        let (step, snapshot) = self.snapshot_at(at)?;
        Ok((step, self.layout.unwinder.stack(&snapshot)))
    }

    /// The instruction that a signal has interrupted, if `step` is inside its handler.
    pub(crate) fn interrupted(&mut self, step: &Step) -> Result<Option<Step>, EngineError> {
        let (_, snapshot) = self.snapshot_at(step.at)?;
        let frames = self.layout.unwinder.stack(&snapshot);
        let Some(&index) = frames.exact.last().filter(|&&index| index > 0) else { return Ok(None) };
        let address = frames.addresses[index];
        // The handler may execute the same instruction, as in `strlen`.
        let stack = self.layout.unwinder.callers(&snapshot).iter().rfind(|it| it.address == address).map(|it| it.stack);
        let sought = Sought { instructions: vec![address], stack, ..Sought::default() };
        // Go may have moved the stack since.
        let sought = if self.layout.is_go() { Sought { stack: None, ..sought } } else { sought };
        let mut limit = step.at;
        while let Some(hit) = self.inspector.last_hit(&sought, limit)? {
            let found = self.inspector.go_to(hit.stop.at)?;
            if !self.layout.is_go() || self.layout.is_same_thread(&found, step) {
                return Ok(Some(found));
            }
            limit = found.at;
        }
        Ok(None)
    }

    fn snapshot_at(&mut self, at: Moment) -> Result<(Step, StackSnapshot), EngineError> {
        use Register::{R12, R13, R14, R15, RBP, RBX, RSP};
        let step = self.inspector.go_to(at)?;
        let [rsp, rbp, rbx, r12, r13, r14, r15] = [RSP, RBP, RBX, R12, R13, R14, R15].map(|it| step.get(it));
        let bytes = self.inspector.read(rsp, STACK_BYTES)?;
        let words = bytes.as_chunks().0.iter().map(|&word| u64::from_le_bytes(word)).collect();
        let snapshot = StackSnapshot { registers: [step.at.ip, rsp, rbp, rbx, r12, r13, r14, r15], words };
        Ok((step, snapshot))
    }

    /// The value of `slot` before `step`, if it has at most eight bytes.
    pub(crate) fn value(&mut self, step: &Step, slot: Slot) -> Result<Option<u64>, EngineError> {
        if slot.register.is_gpr64() || slot.size > 8 {
            return Ok(step.value(slot));
        }
        self.inspector.go_to(step.at)?;
        if slot.is_memory() {
            return Ok(word(&self.inspector.read(slot.start, slot.size as usize)?));
        }
        let bytes = self.inspector.vector(slot.register)?.unwrap_or_default();
        Ok(bytes.get(slot.start as usize..slot.range().end as usize).and_then(word))
    }

    pub(crate) fn number(&mut self, step: &Step, slot: Slot, is_float: bool) -> Result<Option<Number>, EngineError> {
        Ok(self.value(step, slot)?.map(|bits| Number::new(bits, slot.size, is_float)))
    }

    /// What gave the memory of `slot` the value that it has before `step`.
    pub(crate) fn memory_writer(&mut self, step: &Step, slot: Slot) -> Result<Writer, EngineError> {
        if let Some(writer) = self.logged_store(step, slot)? {
            return Ok(writer);
        }
        let functions = if self.layout.may_be_heap(step, slot.start) { self.layout.heap_functions } else { None };
        let sought =
            Sought { writes: Some(slot.range()), heap: functions.map(|it| (slot.start, it)), ..Sought::default() };
        let mut limit = step.at;
        while let Some(hit) = self.inspector.last_hit(&sought, limit)? {
            if let Some(call) = self.as_heap_call(hit)? {
                return Ok(Writer::Heap(call));
            }
            self.written_by = hit.stop.at;
            let Some(store) = self.step_before(hit.stop.thread, hit.stop.at)? else { return Ok(Writer::Unknown) };
            // The allocator saves its caller's registers like any function.
            let saves = store.instruction.mnemonic() == Mnemonic::Push
                && self.layout.is_in_stepped_libc(store.at.ip)
                && self.layout.is_on_stack(&store, slot.start);
            if !saves && let Some(store) = self.allocator_call(&store)? {
                // The allocator keeps its lists in blocks that were freed earlier.
                let freed = self.heap_call(slot.start, step.at, 0)?.filter(HeapCall::frees);
                return Ok(freed.map_or(Writer::Outside(store), Writer::Heap));
            }
            limit = store.at;
            let Some(store) = buffered::visible_store(self, &store, step, slot)? else { continue };
            if !self.is_failed_exchange(&store)? {
                return Ok(store.written(slot).map_or(Writer::Outside(store), |part| Writer::Instruction(store, part)));
            }
        }
        Ok(Writer::Nothing)
    }

    /// The last call of the allocator before `step` that has written `slot`.
    pub(crate) fn allocator_write(&mut self, step: &Step, slot: Slot) -> Result<Option<Step>, EngineError> {
        let sought = Sought { writes: Some(slot.range()), ..Sought::default() };
        let Some(hit) = self.inspector.last_hit(&sought, step.at)? else { return Ok(None) };
        self.step_before(hit.stop.thread, hit.stop.at)?.map_or(Ok(None), |store| self.allocator_call(&store))
    }

    /// The entry of the allocator's function that `step` is a part of. Below the syscall level a whole call is one step.
    pub(crate) fn allocator_call(&mut self, step: &Step) -> Result<Option<Step>, EngineError> {
        if self.layout.heap_function(step.at.ip).is_some() {
            return Ok(Some(*step));
        }
        let (Some(functions), true) = (self.layout.heap_functions, self.layout.is_in_stepped_libc(step.at.ip)) else {
            return Ok(None);
        };
        // The function may have jumped to another, and so have no frame.
        let returns = self.stack_at(step.at)?.1.addresses;
        let Some(&outside) = returns.iter().find(|&&address| !self.layout.is_in_stepped_libc(address - 1)) else {
            return Ok(None);
        };
        let Some(call) = self.last_call(step, outside)? else { return Ok(None) };
        let sought = Sought {
            instructions: functions.into_iter().filter(|&it| it != 0).collect(),
            since: call.at.clock,
            ..Sought::default()
        };
        let mut later = *step;
        while let Some(entry) = self.last_execution_with(&later, sought.clone())?.filter(|it| it.at > call.at) {
            let stack = entry.get(Register::RSP);
            let returns_to = self.value(&entry, Slot::memory(stack, 8))?;
            if stack >= step.get(Register::RSP) && returns_to.is_some_and(|address| returns.contains(&address)) {
                return Ok(Some(entry));
            }
            later = entry;
        }
        Ok(None)
    }

    /// Whether the thread of `step` has begun, or has had an event, since the moment `since`.
    pub(crate) fn has_synchronised(&mut self, step: &Step, since: Moment) -> Result<bool, EngineError> {
        self.inspector.go_to(since)?;
        let events = self.inspector.events(step.thread)?;
        self.inspector.go_to(step.at)?;
        Ok(self.inspector.events(step.thread)? != events
            || events == 0 && self.step_before(step.thread, since)?.is_none())
    }

    fn is_failed_exchange(&mut self, step: &Step) -> Result<bool, EngineError> {
        match step.operand(0) {
            Some(target) if step.instruction.mnemonic() == Mnemonic::Cmpxchg => {
                Ok(self.value(step, target)? != step.value(Slot { size: target.size, ..Slot::of(Register::RAX) }))
            }
            _ => Ok(false),
        }
    }

    /// Finds the store to `slot` in the log, if nothing but the logged steps has run since.
    fn logged_store(&mut self, load: &Step, slot: Slot) -> Result<Option<Writer>, EngineError> {
        if self.step_before(load.thread, load.at)?.is_none() {
            return Ok(None);
        }
        let mut next = load;
        for step in self.log[..self.log.partition_point(|step| step.at < load.at)].iter().rev() {
            let may_allocate =
                step.calls_outside(next) || step.returns_outside(next) || self.layout.is_in_stepped_libc(step.at.ip);
            if step.at.clock <= load.alone_since || may_allocate {
                break;
            }
            if let Some(part) = step.written(slot) {
                return Ok(
                    (step.instruction.mnemonic() != Mnemonic::Cmpxchg).then_some(Writer::Instruction(*step, part))
                );
            }
            next = step;
        }
        Ok(None)
    }

    /// The last call before `limit` and since the clock value `since` that allocated or freed the block around `address`.
    pub(crate) fn heap_call(
        &mut self,
        address: u64,
        limit: Moment,
        since: u64,
    ) -> Result<Option<HeapCall>, EngineError> {
        let Some(functions) = self.layout.heap_functions else { return Ok(None) };
        let sought = Sought { heap: Some((address, functions)), since, ..Sought::default() };
        self.inspector.last_hit(&sought, limit)?.map_or(Ok(None), |hit| self.as_heap_call(hit))
    }

    fn as_heap_call(&mut self, Hit { stop, block }: Hit) -> Result<Option<HeapCall>, EngineError> {
        if stop.reason != Reason::Watch(HEAP_WATCH) {
            return Ok(None);
        }
        let at = match stop.access {
            Some(at) => at,
            None => self.step_before(stop.thread, stop.at)?.ok_or(EngineError::Unrepeatable)?.at,
        };
        let [start, size, moved_from] = block;
        Ok(Some(HeapCall { at, block: Slot::memory(start, size), moved_from }))
    }
}

/// The number in one to eight bytes.
pub(crate) fn word(bytes: &[u8]) -> Option<u64> {
    (1..=8).contains(&bytes.len()).then(|| bytes.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte)))
}
