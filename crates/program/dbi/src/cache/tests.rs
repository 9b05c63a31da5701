//! Tests of the cache that translate random and hand-written bytes. The translated code is never executed, because it
//! could do anything.

use super::{Cache, EntryPoint, Memory, Sources, data_bytes};
use crate::decode::Flow;
use crate::error::Error;
use crate::host::Host;
use crate::inserter::Inserter;
use crate::layout::Rights;
use crate::register::Gpr;
use crate::spill_area::{Area, Context};
use crate::tool::{Plain, Site, Tool, Treatment};
use crate::translate::Prologue;
use iced_x86::{Decoder, DecoderOptions, Instruction};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use std::cell::RefCell;
use std::ptr::NonNull;

const CODE_BYTES: usize = 1 << 20;

struct Bytes {
    start: u64,
    bytes: Vec<u8>,
}

impl Host for Bytes {
    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        let from = address.checked_sub(self.start).and_then(|at| self.bytes.get(at as usize..)).unwrap_or_default();
        let count = from.len().min(into.len());
        into[..count].copy_from_slice(&from[..count]);
        count
    }

    unsafe fn read_directly(&self, address: u64, into: &mut [u8]) -> usize {
        self.read(address, into)
    }

    fn is_outside(&self, address: u64) -> bool {
        address.is_multiple_of(3)
    }
}

/// A tool that inserts as much code as it can and reports every trap as an event.
struct Everything;

impl Tool for Everything {
    fn instrument(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        insert.clobber_flags();
        for access in site.accesses() {
            let Some(register) = insert.scratch() else { break };
            assert_ne!(register, Gpr::RSP);
            insert.address(&access, register);
        }
        while let Some(register) = insert.scratch() {
            insert.code().constant(register, site.ip());
        }
    }

    fn treatment(&self, site: &Site<'_>) -> Treatment {
        if site.flow() == Flow::Trap { Treatment::Event } else { Treatment::Copy }
    }
}

fn memory() -> Memory {
    let words =
        |bytes: usize| NonNull::new(Box::leak(vec![0u64; bytes / 8 + 8].into_boxed_slice()).as_mut_ptr()).unwrap();
    // Blocks begin at multiples of sixteen.
    let code = words(CODE_BYTES + 16).cast::<u8>();
    // SAFETY: sixteen bytes more were allocated.
    let code = unsafe { code.add(code.as_ptr().align_offset(16)) };
    let data_bytes = data_bytes(CODE_BYTES);
    Memory { code, code_bytes: CODE_BYTES, data: words(data_bytes).cast(), data_bytes }
}

fn new_cache() -> Cache {
    let host = Bytes { start: 0, bytes: Vec::new() };
    // SAFETY: the memory is never freed.
    let mut cache = unsafe { Cache::new(memory(), &host, &Plain) }.expect("a cache");
    cache.prepare(&host);
    cache
}

/// Translates the host's bytes as the target of an indirect branch.
fn look_up(cache: &mut Cache, host: Bytes, tool: &impl Tool) -> Result<EntryPoint, Error> {
    let start = host.start;
    cache.look_up(&Sources { host, tool, is_whole_process: false }, start, Prologue::Pad, false)
}

/// Decodes the last block. Also returns the number of bytes that are not valid instructions.
fn body(cache: &Cache) -> (Vec<Instruction>, usize) {
    let fragment = cache.fragments.last().expect("a block");
    let start = cache.space.address() + u64::from(fragment.code);
    // SAFETY: the block's code is in the cache's memory, and nothing writes to it meanwhile.
    let code = unsafe { std::slice::from_raw_parts(start as *const u8, fragment.length.into()) };
    let all = Decoder::with_ip(64, code, start, DecoderOptions::NONE).into_iter();
    let valid: Vec<Instruction> = all.take_while(|i| !i.is_invalid()).collect();
    let left = code.len() - valid.iter().map(Instruction::len).sum::<usize>();
    (valid, left)
}

/// Recovers the program's state at every byte of the last block, three times: first, repeated (memoised), and with the
/// memo table cleared.
fn restored(cache: &mut Cache) -> [Vec<Option<Context>>; 3] {
    // SAFETY: `Area` holds only integers, pointers and a `bool`, for all of which zero is valid.
    let mut area: Area = unsafe { std::mem::MaybeUninit::zeroed().assume_init() };
    area.spills = std::array::from_fn(|word| 100 + word as u64);
    let fragment = cache.fragments.last().expect("a block");
    let offsets = fragment.code..fragment.code + u32::from(fragment.length);
    [false, false, true].map(|anew| {
        if anew {
            cache.recent.clear();
        }
        let of = |at: u32| {
            let mut context = Context { ip: cache.space.address() + u64::from(at), ..Context::default() };
            cache.restore(&mut context, &area).map(|_| context)
        };
        offsets.clone().map(of).collect()
    })
}

#[test]
fn random_bytes_become_valid_code_or_an_error() {
    let cache = RefCell::new(new_cache());
    let translated = RefCell::new(0);
    let bytes = proptest::collection::vec(any::<u8>(), 1..120);
    // Do not shrink: a failed case leaves the cache in a state that would break smaller inputs too.
    let config = Config { cases: 4000, failure_persistence: None, max_shrink_iters: 0, ..Config::default() };
    let check = |(bytes, far): (Vec<u8>, bool)| {
        let mut cache = cache.borrow_mut();
        let start = if far { 0x1000 } else { cache.space.address() + (1 << 28) };
        let host = Bytes { start, bytes };
        let before = (cache.used(), cache.fragments.len(), cache.exits.len(), cache.marks.len());
        match look_up(&mut cache, host, &Everything) {
            Ok(entry) => {
                *translated.borrow_mut() += 1;
                prop_assert!(entry.body > cache.space.address() + u64::from(cache.fragments.last().unwrap().code));
                let (body, left) = body(&cache);
                prop_assert!(body.len() > 1 && left == 0, "{} bytes are not valid code", left);
                let marks = &cache.marks[before.3..];
                prop_assert!(marks.windows(2).all(|m| m[0].offset < m[1].offset), "marks are in order");
                prop_assert!(cache.used() <= CODE_BYTES);
                let [once, again, anew] = restored(&mut cache);
                prop_assert!(once == again && once == anew, "memoised states match computed states");
                prop_assert!(once[0].is_some());
                prop_assert_eq!(cache.flush(&(start..start + 1)), 1);
            }
            Err(Error::CodeFull | Error::DataFull) => {
                let after = (cache.used(), cache.fragments.len(), cache.exits.len(), cache.marks.len());
                prop_assert_eq!(before, after, "a failed translation leaves the cache unchanged");
                // SAFETY: no thread has ever run in this cache.
                unsafe { cache.empty() };
            }
            Err(Error::Refused { ip, .. } | Error::Unreadable { ip } | Error::NotExecutable { ip }) => {
                prop_assert_eq!(ip, start);
            }
            Err(other) => prop_assert!(false, "{}", other),
        }
        Ok(())
    };
    if let Err(why) = TestRunner::new(config).run(&(bytes, any::<bool>()), check) {
        panic!("{why}");
    }
    assert!(*translated.borrow() > 2000 && cache.borrow().emptied > 0, "{translated:?}");
}

#[test]
fn emptying_the_cache_clears_memoised_states() {
    let mut cache = new_cache();
    for start in [0x1000, 0x2000] {
        // mov rax, rbx; ret. Both iterations put the same code at the same cache offsets.
        let host = Bytes { start, bytes: vec![0x48, 0x89, 0xD8, 0xC3] };
        look_up(&mut cache, host, &Plain).expect("there is room");
        let [once, again, anew] = restored(&mut cache);
        assert!(once.iter().flatten().any(|context| context.ip == start));
        assert_eq!([&once, &again], [&anew, &anew]);
        // SAFETY: no thread has ever run in this cache.
        unsafe { cache.empty() };
    }
}

#[test]
fn a_nearly_full_cache_translates_or_reports_full() {
    let mut cache = new_cache();
    // ret; call; jrcxz; jmp rax; jmp [rip]; and a comparison with a branch.
    let programs: [&[u8]; 6] = [
        &[0xC3],
        &[0xE8, 0, 0, 0, 0],
        &[0xE3, 0],
        &[0xFF, 0xE0],
        &[0xFF, 0x25, 0, 0, 0, 0],
        &[0x48, 0x39, 0xC8, 0x74, 0],
    ];
    let mut outcomes = [0; 2];
    for left in 0..700 {
        for (number, bytes) in programs.into_iter().enumerate() {
            let start = 0x1000 + 0x100 * number as u64;
            cache.space.blocks_end += cache.space.left(0) - left;
            let done = look_up(&mut cache, Bytes { start, bytes: bytes.to_vec() }, &Everything);
            outcomes[usize::from(done.is_ok())] += 1;
            assert!(done.is_ok() || done == Err(Error::CodeFull), "{left} bytes: {done:?}");
            // SAFETY: no thread has ever run in this cache.
            unsafe { cache.empty() };
        }
        cache.space.blocks_end += cache.space.left(0) - left;
        assert!(cache.add_native_pad(0x1000, Prologue::Pad).is_ok() || left < 80, "{left} bytes");
        // SAFETY: as above.
        unsafe { cache.empty() };
    }
    assert!(outcomes[0] > 600 && outcomes[1] > 1200, "{outcomes:?}");
}

#[test]
fn a_saved_block_is_used_again_only_for_the_same_bytes() {
    // mov eax, value; ret
    let code = |value: u8| Bytes { start: 0x1000, bytes: vec![0xB8, value, 0, 0, 0, 0xC3] };
    let mut cache = new_cache();
    let saved = look_up(&mut cache, code(1), &Plain).expect("a block");
    // SAFETY: the name is a C string.
    let fd = unsafe { libc::memfd_create(c"cache".as_ptr(), 0) };
    assert!(!cache.save(&code(1), fd as u32, 100), "the file would be too large");
    assert!(cache.save(&code(1), fd as u32, usize::MAX));
    for (value, blocks) in [(1, 1), (2, 2)] {
        // SAFETY: no thread runs in the cache, which has written the file itself.
        unsafe {
            cache.empty();
            assert!(cache.load(&code(value), fd as u32));
        }
        let found = look_up(&mut cache, code(value), &Plain).expect("a block");
        assert_eq!((found == saved, cache.block_count()), (value == 1, blocks));
    }
    // SAFETY: as above.
    unsafe {
        cache.empty();
        assert_eq!(libc::ftruncate(fd, 100), 0);
        assert!(!cache.load(&code(1), fd as u32));
    }
    assert_eq!(cache.block_count(), 0);
}

#[test]
fn a_saved_block_is_used_again_when_its_library_is_loaded() {
    let code = |value: u8| Bytes { start: 0x1000, bytes: vec![0xB8, value, 0, 0, 0, 0xC3] };
    let mut cache = new_cache();
    let saved = look_up(&mut cache, code(1), &Plain).expect("a block");
    // SAFETY: the name is a C string.
    let fd = unsafe { libc::memfd_create(c"cache".as_ptr(), 0) } as u32;
    assert!(cache.save(&code(1), fd, usize::MAX));
    cache.layout.known = true;
    for (value, blocks) in [(1, 1), (2, 2)] {
        cache.layout.map(&(0x1000..0x2000), Rights::NONE, false);
        // SAFETY: no thread runs in the cache, which has written the file itself.
        unsafe {
            cache.empty();
            assert!(cache.load(&code(value), fd));
        }
        cache.layout.map(&(0x1000..0x2000), Rights::new(true, false, true), false);
        let found = look_up(&mut cache, code(value), &Plain).expect("a block");
        assert_eq!((found == saved, cache.block_count()), (value == 1, blocks));
    }
}
