//! Helpers for all tests: engines with the tool, a recording sink, and results as sets of byte addresses.

use crate::process::{Code, Distance, TestHost, attach, engine_in, memory};
use relive_accesses::{
    Accesses, BmiLevel, Kind, Later, LineMetadata, LockedBytes, Segment, Sink, Tables, TrackedCall, TrackedFunction,
    WatchedAccess,
};
use relive_dbi::{Context, Engine, Thread};
use relive_happens_before::Line;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

/// The addresses of the bytes that were read, written and accessed by locked instructions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bytes {
    /// Bytes that were read but not written.
    pub(crate) read: BTreeSet<u64>,
    pub(crate) written: BTreeSet<u64>,
    pub(crate) locked: BTreeSet<u64>,
}

impl Bytes {
    pub(crate) fn add_line(&mut self, line: Line) {
        assert_eq!(line.read & line.written, 0, "{line:x?}");
        for bit in 0..64 {
            let byte = line.number * 64 + bit;
            if line.read >> bit & 1 != 0 {
                self.read.insert(byte);
            }
            if line.written >> bit & 1 != 0 {
                self.written.insert(byte);
            }
        }
    }

    /// Removes the written bytes from `read`, after several lines or accesses have been merged.
    pub(crate) fn settled(mut self) -> Self {
        self.read = self.read.difference(&self.written).copied().collect();
        self
    }

    pub(crate) fn add_locked(&mut self, found: LockedBytes) {
        self.locked.extend(found.address..found.address + u64::from(found.bytes));
    }

    /// Keeps only the bytes for which `wanted` is true.
    pub(crate) fn only(mut self, wanted: impl Fn(u64) -> bool) -> Self {
        for set in [&mut self.read, &mut self.written, &mut self.locked] {
            set.retain(|byte| wanted(*byte));
        }
        self
    }

    /// Describes the differences for an assertion message. The result is empty if there are none.
    pub(crate) fn difference(&self, other: &Self) -> String {
        let mut text = String::new();
        for (name, ours, theirs) in [
            ("read", &self.read, &other.read),
            ("written", &self.written, &other.written),
            ("locked", &self.locked, &other.locked),
        ] {
            let (more, less): (Vec<_>, Vec<_>) = (ours.difference(theirs).collect(), theirs.difference(ours).collect());
            if !more.is_empty() || !less.is_empty() {
                let _ = write!(text, "{name}: {more:x?} extra, {less:x?} missing; ");
            }
        }
        text
    }
}

/// A sink that records every notification.
#[derive(Default)]
pub(crate) struct RecordingSink {
    pub(crate) early: Mutex<(usize, Vec<Line>, Vec<LockedBytes>)>,
    pub(crate) watched: Mutex<Vec<(Context, WatchedAccess)>>,
    /// Accesses to this many leading bytes of a watched line may pass after their first report.
    pub(crate) passing: u64,
    /// The answer for those bytes, instead of `Pass`.
    pub(crate) answer: Option<Later>,
    /// Code that is not instrumented.
    pub(crate) unseen: std::ops::Range<u64>,
    /// Whether to claim that the process is single-threaded.
    pub(crate) single_threaded: AtomicBool,
    /// A library, its tracked functions, and the reports of their calls.
    pub(crate) library: std::ops::Range<u64>,
    pub(crate) functions: Vec<(u64, TrackedFunction)>,
    pub(crate) returned: Mutex<Vec<TrackedCall>>,
    pub(crate) abandoned: AtomicUsize,
}

impl Sink for RecordingSink {
    fn observes(&self, ip: u64) -> bool {
        !self.unseen.contains(&ip)
    }

    fn line_metadata(&self) -> Option<LineMetadata> {
        // Nothing is mapped there, which is harmless because the address is only prefetched.
        Some(LineMetadata { start: 1 << 40, bytes: 1 << 20 })
    }

    fn is_single_threaded(&self) -> bool {
        self.single_threaded.load(Ordering::Relaxed)
    }

    fn tracked_function(&self, ip: u64) -> Option<TrackedFunction> {
        self.functions.iter().find(|function| function.0 == ip).map(|function| function.1)
    }

    fn may_return(&self, ip: u64) -> bool {
        self.library.contains(&ip)
    }

    fn library(&self) -> std::ops::Range<u64> {
        self.library.clone()
    }

    /// Reports a write of as many bytes as the second argument says at the first argument, and a read of the next byte.
    fn returned(&self, call: &TrackedCall, touch: &mut dyn FnMut(std::ops::Range<u64>, Kind)) {
        self.returned.lock().unwrap().push(*call);
        let [start, bytes, ..] = call.arguments;
        if call.number == 1 && start > 4096 {
            touch(start..start + bytes, Kind::Write);
            touch(start + bytes..start + bytes + 1, Kind::Read);
        }
    }

    fn abandoned(&self, _number: u32) {
        self.abandoned.fetch_add(1, Ordering::Relaxed);
    }

    fn full(&self, segment: &mut Segment<'_, '_, '_, Self>) {
        let mut early = self.early.lock().unwrap();
        early.0 += 1;
        segment.take(|line| early.1.push(line));
        segment.take_locked(|found| early.2.push(found));
    }

    fn watched(&self, context: &Context, access: &WatchedAccess) -> Later {
        self.watched.lock().unwrap().push((*context, *access));
        if access.address & 63 < self.passing { self.answer.unwrap_or(Later::Pass) } else { Later::Report }
    }
}

pub(crate) type Tool = Accesses<'static, RecordingSink>;

/// An engine with the tool, and a thread attached to it.
pub(crate) struct Observed {
    pub(crate) engine: &'static Engine<TestHost, Tool>,
    pub(crate) thread: Thread<'static, TestHost, Tool>,
}

/// Creates an engine with the tool. `bits` overrides the processor's features.
pub(crate) fn engine(
    distance: Distance,
    bits: Option<BmiLevel>,
    sink: RecordingSink,
) -> &'static Engine<TestHost, Tool> {
    let tool = tool(sink);
    let tool = match bits {
        Some(bits) => tool.with(bits),
        None => tool,
    };
    engine_of(distance, tool)
}

/// Creates a tool with its own tables.
pub(crate) fn tool(sink: RecordingSink) -> Tool {
    let watched: Vec<AtomicU64> = (0..64).map(|_| AtomicU64::new(0)).collect();
    Accesses::new(Box::leak(Box::new(Tables::new())), watched.leak(), sink)
}

/// Creates an engine with this tool.
pub(crate) fn engine_of(distance: Distance, tool: Tool) -> &'static Engine<TestHost, Tool> {
    engine_in(memory(4 << 20, distance), TestHost::default(), tool)
}

/// Creates an engine near the code for each level of BMI2 support, and one far from the code.
pub(crate) fn engines() -> Vec<&'static Engine<TestHost, Tool>> {
    assert!(std::arch::is_x86_feature_detected!("bmi2"), "the tests need a processor with BMI2");
    let near = [BmiLevel::Extract, BmiLevel::Shift, BmiLevel::Plain];
    let mut all: Vec<_> = near.map(|bits| engine(Distance::Near, Some(bits), RecordingSink::default())).into();
    all.push(engine(Distance::Far, None, RecordingSink::default()));
    all
}

impl Observed {
    /// Attaches the calling thread, which can be attached to only one engine at a time.
    pub(crate) fn new(engine: &'static Engine<TestHost, Tool>) -> Self {
        Self { engine, thread: attach(engine) }
    }

    pub(crate) fn call(&mut self, code: Code, arguments: [u64; 6]) -> u64 {
        let result = crate::process::call(&mut self.thread, code, arguments);
        assert_eq!(*self.engine.host().lost.lock().unwrap(), [], "something was not translated");
        result
    }

    /// Takes the segment and returns its bytes. Asserts that no line is reported twice.
    pub(crate) fn take(&mut self) -> Bytes {
        let mut bytes = Bytes::default();
        let mut lines = BTreeMap::new();
        let mut memory = self.thread.tool_memory();
        let mut segment = self.engine.tool().segment(&mut memory);
        segment.take(|line| {
            assert!(lines.insert(line.number, line).is_none(), "{line:x?} reported twice");
        });
        segment.take_locked(|found| bytes.add_locked(found));
        assert!(segment.is_empty());
        for line in lines.into_values() {
            bytes.add_line(line);
        }
        bytes
    }

    /// Calls `look` with the thread's segment.
    pub(crate) fn segment<R>(&mut self, look: impl FnOnce(&mut Segment<'_, '_, '_, RecordingSink>) -> R) -> R {
        let mut memory = self.thread.tool_memory();
        look(&mut self.engine.tool().segment(&mut memory))
    }

    /// Calls a function and returns the bytes in `memory` that it touched.
    pub(crate) fn touched(&mut self, code: Code, arguments: [u64; 6], memory: &std::ops::Range<u64>) -> Bytes {
        self.take();
        self.call(code, arguments);
        self.take().only(|byte| memory.contains(&byte))
    }
}
