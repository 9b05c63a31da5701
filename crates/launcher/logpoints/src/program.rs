//! The code of the process, and the names of its threads and frames.

use crate::error::Near;
use crate::row::{Event, Row};
use crate::{LogError, Query};
use relive_analyses::logical::{self, Reader};
use relive_checkpoints::auxv::Auxv;
use relive_checkpoints::inspector::Inspector;
use relive_checkpoints::machine::{R14, RSP};
use relive_checkpoints::memory::Memory;
use relive_checkpoints::threads::{PRESERVED, RIP, Thread};
use relive_checkpoints::{EngineError, thread_local};
use relive_debuginfo::frames;
use relive_debuginfo::locate::{Unwinder, whole_modules};
use relive_debuginfo::names::{DEBUG_ROOT, DebugCache, Frame, Symbols};
use relive_debuginfo::stacks::{RawModule, RawStack, StackSnapshot};
use relive_languages::Language;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::Moment;
use std::collections::BTreeSet;
use std::ops::Range;

/// The most words of a stack that are unwound. The caller of a library function is mostly in the nearest ones.
pub(crate) const STACK_WORDS: usize = 1 << 15;
const NEAR_STACK_WORDS: usize = 1 << 7;

pub(crate) struct Program<'a> {
    pub(crate) replayer: &'a Replayer,
    /// The process.
    pub(crate) number: u32,
    pub(crate) query: &'a Query,
    pub(crate) symbols: Symbols,
    pub(crate) unwinder: Unwinder,
    /// The whole modules that are loaded now.
    pub(crate) modules: Vec<RawModule>,
    pub(crate) language: Option<Language>,
    cache: DebugCache,
    /// It is looked for at its first use, when the runtime has started.
    reader: Option<Reader<'a>>,
    lacks_reader: bool,
    auxv: Auxv,
    pub(crate) thread_locals: thread_local::Modules,
}

pub(crate) fn snapshot(memory: &Memory, thread: &Thread, words: usize) -> StackSnapshot {
    let registers = PRESERVED.map(|index| thread.context[index]);
    StackSnapshot { registers, words: memory.words_up_to(thread.context[RSP], words) }
}

/// Whether `frame` is a line of the user or of a dependency.
pub(crate) fn is_source(frame: &Frame) -> bool {
    frame.line.is_some() && !frames::is_system(frame)
}

/// The index of the innermost frame that is nearest to the user's own code.
pub(crate) fn users_index(stack: &[Frame]) -> usize {
    let distance = |frame: &Frame| {
        let is_system = frames::is_system(frame) || frame.function.as_deref() == Some("_start");
        (is_system, is_system || frame.line.is_none(), frames::is_dependency(frame))
    };
    (0..stack.len()).min_by_key(|&index| distance(&stack[index])).unwrap_or(0)
}

impl<'a> Program<'a> {
    pub(crate) fn new(replayer: &'a Replayer, number: u32, query: &'a Query) -> Self {
        Self {
            replayer,
            number,
            query,
            symbols: Symbols::new(&[], &[], &[]),
            unwinder: Unwinder::new(Vec::new()),
            modules: Vec::new(),
            language: None,
            cache: DebugCache::default(),
            reader: None,
            lacks_reader: false,
            auxv: Auxv::default(),
            thread_locals: thread_local::Modules::default(),
        }
    }

    /// Reads the process at its first instruction, and checks the filters of the query.
    pub(crate) fn begin(&mut self, inspector: &mut Inspector<'_>) -> Result<(), LogError> {
        self.auxv = inspector.auxv()?;
        self.refresh(inspector)?;
        if let Some(to) = self.query.to {
            if self.query.from > Some(to) {
                return Err(LogError::EmptyStretch);
            } else if inspector.first_snapshot() > Some(to) {
                return Err(LogError::BeforeSnapshot(to));
            }
        }
        let Some(name) = &self.query.thread else { return Ok(()) };
        let recording = self.replayer.recording();
        let threads = recording.process(self.number).into_iter().flat_map(|process| &process.threads);
        let known: BTreeSet<String> = threads.map(|&thread| recording.name(thread)).collect();
        if self.is_go() && name.trim_start_matches("goroutine ").parse::<u64>().is_ok()
            || known.contains(name.trim_start_matches("thread "))
        {
            return Ok(());
        }
        Err(LogError::NoThread { name: name.clone(), near: Near::among(&known, name) })
    }

    /// Reads the modules that the process has now.
    pub(crate) fn refresh(&mut self, inspector: &Inspector<'_>) -> Result<(), EngineError> {
        let code = logical::code_of(self.replayer, &inspector.mappings()?);
        if self.unwinder.is_for(&code) {
            return Ok(());
        }
        self.modules = whole_modules(&code, &[]);
        self.symbols = self.symbols_of(&self.modules);
        self.language = self.language.or_else(|| Some(Language::of_modules(&self.modules)?.0));
        self.unwinder = Unwinder::new(code);
        self.reader = None;
        self.lacks_reader = false;
        self.thread_locals = thread_local::Modules::new(self.auxv.clone());
        Ok(())
    }

    pub(crate) fn symbols_of(&self, modules: &[RawModule]) -> Symbols {
        Symbols::with_cache(modules, &[DEBUG_ROOT.into()], &[], &self.cache)
    }

    pub(crate) fn is_go(&self) -> bool {
        self.language == Some(Language::Go)
    }

    pub(crate) fn is_python(&self) -> bool {
        self.language == Some(Language::Python)
    }

    /// The reader of the language's runtime. Without one, the native threads and frames remain.
    pub(crate) fn reader(&mut self, inspector: &mut Inspector<'_>) -> Option<&Reader<'a>> {
        if self.reader.is_none() && !self.lacks_reader {
            self.reader = Reader::find(self.replayer, inspector).ok().flatten();
            self.lacks_reader = self.reader.is_none();
        }
        self.reader.as_ref()
    }

    /// The stack of the goroutine that runs on `thread`.
    pub(crate) fn goroutine_stack(&self, memory: &Memory, thread: &Thread) -> Option<Range<u64>> {
        let [low, high] = if self.is_go() { memory.words(thread.context[R14])? } else { return None };
        Some(low..high).filter(|stack| stack.contains(&thread.context[RSP]))
    }

    fn goroutine(&mut self, inspector: &mut Inspector<'_>, thread: &Thread) -> Option<String> {
        self.goroutine_stack(inspector.memory().ok()?, thread)?;
        let offset = self.reader(inspector)?.goroutine_id_offset()?;
        let [id] = inspector.memory().ok()?.words(thread.context[R14].checked_add(offset)?)?;
        (id != 0).then(|| format!("goroutine {id}"))
    }

    pub(crate) fn unwind(&self, memory: &Memory, thread: &Thread) -> RawStack {
        self.unwinder.stack(&snapshot(memory, thread, STACK_WORDS))
    }

    /// All frames of the running `thread`, those of Python too.
    pub(crate) fn stack(&mut self, inspector: &mut Inspector<'_>, thread: &Thread) -> Result<Vec<Frame>, EngineError> {
        if self.is_python()
            && let Some(reader) = self.reader(inspector)
        {
            return Ok(reader.running(inspector)?.stack);
        }
        Ok(self.symbols.stack(&self.unwind(inspector.memory()?, thread)))
    }

    /// The line to show for the instruction of `thread`: its own, or in a system library that of the call.
    pub(crate) fn place(&mut self, inspector: &mut Inspector<'_>, thread: &Thread) -> Result<Frame, EngineError> {
        // A watch alone does not halt when a library is loaded.
        if self.unwinder.module(thread.context[RIP]).is_none() {
            self.refresh(inspector)?;
        }
        if let Some(own) = self.symbols.frames(thread.context[RIP], false).into_iter().find(is_source)
            && !self.unwinder.is_in_runtime(thread.context[RIP])
        {
            return Ok(own);
        }
        let near = self.symbols.stack(&self.unwinder.stack(&snapshot(inspector.memory()?, thread, NEAR_STACK_WORDS)));
        if let Some(caller) = near.into_iter().find(is_source) {
            return Ok(caller);
        }
        let stack = self.stack(inspector, thread)?;
        Ok(stack.get(users_index(&stack)).cloned().unwrap_or_default())
    }

    /// A row of the running `thread`.
    pub(crate) fn row(
        &mut self,
        inspector: &mut Inspector<'_>,
        thread: &Thread,
        at: Moment,
        mut place: Frame,
        event: Event,
    ) -> Result<Row, EngineError> {
        let name = self.replayer.recording().name(thread.index);
        let logical_thread = self.goroutine(inspector, thread).unwrap_or_else(|| format!("thread {name}"));
        let mut stack = if self.query.stack { self.stack(inspector, thread)? } else { Vec::new() };
        // The interpreter's own functions would bury those of Python.
        stack.retain(|frame| !(self.is_python() && frame.is_standard && frame.module.is_some()));
        stack.iter_mut().chain([&mut place]).for_each(|frame| frame.function = frames::name_in_source(frame));
        Ok(Row { at, thread: name, logical_thread, place, stack, event })
    }
}
