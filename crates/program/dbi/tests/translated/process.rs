//! Helpers for all tests: memory for code, caches and spill areas, a host, and functions built with iced's assembler.
//!
//! Mappings are never freed, because a test process is short-lived.

use iced_x86::code_asm::{CodeAssembler, eax, ebx, rbx, rcx};
use relive_dbi::{AREA_BYTES, Context, Engine, Error, EventAction, Host, Memory, Plain, Thread, Tool, data_bytes};
use std::ptr::NonNull;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The indices of the general-purpose registers in a signal frame, in the order of [`Context::general`].
pub(crate) const INDEX: [i32; 16] = [
    libc::REG_RAX,
    libc::REG_RCX,
    libc::REG_RDX,
    libc::REG_RBX,
    libc::REG_RSP,
    libc::REG_RBP,
    libc::REG_RSI,
    libc::REG_RDI,
    libc::REG_R8,
    libc::REG_R9,
    libc::REG_R10,
    libc::REG_R11,
    libc::REG_R12,
    libc::REG_R13,
    libc::REG_R14,
    libc::REG_R15,
];

/// The distance of the cache from code created by [`Code::new`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Distance {
    /// Within reach of 32-bit displacements.
    Near,
    /// Out of reach of 32-bit displacements.
    Far,
}

/// Maps anonymous memory. `low` places it in the lowest 2 GiB, where 32-bit absolute addresses reach it.
fn map(bytes: usize, executable: bool, low: bool) -> NonNull<u8> {
    let protection = libc::PROT_READ | libc::PROT_WRITE | if executable { libc::PROT_EXEC } else { 0 };
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | if low { libc::MAP_32BIT } else { 0 };
    // SAFETY: creates a new anonymous mapping at an address that the kernel chooses.
    let found = unsafe { libc::mmap(std::ptr::null_mut(), bytes, protection, flags, -1, 0) };
    assert_ne!(found, libc::MAP_FAILED, "memory for the test");
    NonNull::new(found.cast()).unwrap()
}

/// Allocates zeroed words in the lowest 2 GiB.
pub(crate) fn words(count: usize) -> &'static mut [u64] {
    let start = map(count * 8, false, true).cast::<u64>();
    // SAFETY: the mapping is new, zeroed and never unmapped.
    unsafe { std::slice::from_raw_parts_mut(start.as_ptr(), count) }
}

/// The address of a function in the lowest 2 GiB.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Code(pub(crate) usize);

impl Code {
    /// Assembles a function. The closure receives the function's address.
    pub(crate) fn new(write: impl FnOnce(&mut CodeAssembler, u64)) -> Self {
        let at = map(1 << 16, true, true);
        let code = Self(at.as_ptr().addr());
        code.rewrite(write);
        code
    }

    /// Creates a function from machine code.
    pub(crate) fn of_bytes(bytes: &[u8]) -> Self {
        let code = Self(map(1 << 16, true, true).as_ptr().addr());
        code.put(0, bytes);
        code
    }

    /// Replaces the function with another one at the same address.
    pub(crate) fn rewrite(self, write: impl FnOnce(&mut CodeAssembler, u64)) {
        let mut assembler = CodeAssembler::new(64).unwrap();
        write(&mut assembler, self.0 as u64);
        self.put(0, &assembler.assemble(self.0 as u64).expect("the test's code"));
    }

    /// The address range of the function's mapping.
    pub(crate) fn range(self) -> std::ops::Range<u64> {
        self.0 as u64..self.0 as u64 + (1 << 16)
    }

    /// Overwrites the bytes at `offset`.
    pub(crate) fn put(self, offset: usize, bytes: &[u8]) {
        assert!(offset + bytes.len() <= 1 << 16);
        // SAFETY: the range is inside the function's mapping, and no thread is running there.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), (self.0 as *mut u8).add(offset), bytes.len()) };
    }

    /// Calls the function natively.
    pub(crate) fn call(self, arguments: [u64; 6]) -> u64 {
        // SAFETY: the test built a function with the C calling convention.
        let function: extern "C" fn(u64, u64, u64, u64, u64, u64) -> u64 = unsafe { std::mem::transmute(self.0) };
        let [first, second, third, fourth, fifth, sixth] = arguments;
        function(first, second, third, fourth, fifth, sixth)
    }
}

/// The host for tests. It records the notifications that it receives.
#[derive(Default)]
pub(crate) struct TestHost {
    pub(crate) native: Vec<usize>,
    pub(crate) events: Mutex<Vec<Context>>,
    pub(crate) after: Option<fn(&mut Context) -> EventAction>,
    pub(crate) lost: Mutex<Vec<(u64, Error)>>,
    /// Number of calls of `is_outside`, which the engine makes whenever it looks up or translates an address.
    pub(crate) asked: AtomicUsize,
}

impl Host for TestHost {
    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        relive_dbi::read_own_memory(address, into)
    }

    fn is_outside(&self, address: u64) -> bool {
        self.asked.fetch_add(1, Relaxed);
        self.native.contains(&(address as usize))
    }

    fn event(&self, context: &mut Context) -> EventAction {
        self.events.lock().unwrap().push(*context);
        self.after.map_or(EventAction::Execute, |after| after(context))
    }

    fn lost(&self, ip: u64, why: Error) {
        self.lost.lock().unwrap().push((ip, why));
    }
}

/// Maps the memory for an engine with a cache of `code_bytes` bytes.
pub(crate) fn memory(code_bytes: usize, distance: Distance) -> Memory {
    let code = map(code_bytes, true, distance == Distance::Near);
    let data_bytes = data_bytes(code_bytes);
    Memory { code, code_bytes, data: map(data_bytes, false, false), data_bytes }
}

/// Creates an engine that lives as long as the process.
pub(crate) fn engine_in<T: Tool>(memory: Memory, host: TestHost, tool: T) -> &'static Engine<TestHost, T> {
    // SAFETY: the memory was just mapped for it.
    Box::leak(Box::new(unsafe { Engine::new(memory, host, tool) }.expect("an engine")))
}

pub(crate) fn engine<T: Tool>(distance: Distance, tool: T) -> &'static Engine<TestHost, T> {
    engine_in(memory(8 << 20, distance), TestHost::default(), tool)
}

pub(crate) fn attach<T: Tool>(engine: &'static Engine<TestHost, T>) -> Thread<'static, TestHost, T> {
    let reserve = engine.tool().reserve();
    let memory = map(reserve.before + AREA_BYTES + reserve.after, false, false);
    // SAFETY: the memory is new and unshared, and a test attaches its thread to one engine at a time.
    unsafe { Thread::attach(engine, memory.add(reserve.before)) }.expect("a thread")
}

/// Creates an engine that watches `code` for unannounced changes.
pub(crate) fn watching<T: Tool>(distance: Distance, tool: T, code: Code) -> &'static Engine<TestHost, T> {
    let engine = engine(distance, tool);
    engine.watch(&code.range());
    engine
}

/// Calls a function under translation.
pub(crate) fn call<T: Tool>(thread: &mut Thread<'static, TestHost, T>, code: Code, arguments: [u64; 6]) -> u64 {
    // SAFETY: the test built a function with the C calling convention.
    unsafe { thread.call(code.0, arguments) }
}

/// Runs a function natively, then twice each from a near and a far cache; the second run finds all blocks translated.
/// Asserts that all results are equal and returns the result.
pub(crate) fn run(code: Code, arguments: [u64; 6]) -> u64 {
    let expected = code.call(arguments);
    for distance in [Distance::Near, Distance::Far] {
        let engine = engine(distance, Plain);
        let mut thread = attach(engine);
        for round in 0..2 {
            assert_eq!(call(&mut thread, code, arguments), expected, "{distance:?}, round {round}");
        }
        assert!(engine.usage().blocks > 0, "nothing was translated");
        assert_eq!(*engine.host().lost.lock().unwrap(), [], "something was not translated");
    }
    expected
}

/// Writes `mov eax, value; ret` at `offset` in `code`.
pub(crate) fn returns(code: Code, offset: usize, value: u32) {
    let [a, b, c, d] = value.to_le_bytes();
    code.put(offset, &[0xB8, a, b, c, d, 0xC3]);
}

/// Builds a function that sums the results of `callee`, reached in three ways: by a direct call, an indirect call and a
/// tail jump.
pub(crate) fn calls_thrice(callee: Code) -> Code {
    let tail = Code::new(|a, _| a.jmp(callee.0 as u64).unwrap());
    Code::new(|a, _| {
        a.push(rbx).unwrap();
        a.call(callee.0 as u64).unwrap();
        a.mov(ebx, eax).unwrap();
        a.mov(rcx, callee.0 as u64).unwrap();
        a.call(rcx).unwrap();
        a.add(ebx, eax).unwrap();
        a.call(tail.0 as u64).unwrap();
        a.add(eax, ebx).unwrap();
        a.pop(rbx).unwrap();
        a.ret().unwrap();
    })
}
