//! Runs patched code, and checks that each instruction executes between its two calls with registers and flags intact.

use super::{
    PatchCounts, Site, Traps, at, copy_of, find, instruction_pc, is_ordered, join, operand, original, stub_for_trap,
};
use crate::analysis::functions::CodeAnalysis;
use crate::rewrite::saved_regs::SavedRegisters;
use std::sync::Mutex;

/// The instruction and operand address of each enter call, and zeros for each leave call.
static CALLS: Mutex<Vec<[usize; 2]>> = Mutex::new(Vec::new());

unsafe extern "C" fn enter(saved: *mut SavedRegisters) {
    // SAFETY: the routine passes its saved registers.
    let saved = unsafe { &*saved };
    CALLS.lock().unwrap().push([instruction_pc(saved), operand(saved)]);
}

unsafe extern "C" fn leave(_: *mut SavedRegisters) {
    CALLS.lock().unwrap().push([0; 2]);
}

/// [`super::patch_sites`], whose calls must not overlap although tests run in parallel.
unsafe fn patch_sites(at: usize, code: &[u8], sites: &[Site], traps: Traps, hooks: super::Hooks) -> PatchCounts {
    static ONE: Mutex<()> = Mutex::new(());
    let _one = ONE.lock().unwrap();
    // SAFETY: guaranteed by the caller.
    unsafe { super::patch_sites(at, code, sites, traps, hooks) }
}

/// Copies `code` to a new page and patches it. Returns the page and the counts.
fn patched(code: &[u8], sites: &[Site], traps: bool) -> (usize, PatchCounts) {
    let page =
        relive_sys::linux::syscall::mmap(4096, relive_sys::linux::syscall::MAP_PRIVATE_ANONYMOUS, -1, 0) as usize;
    // SAFETY: the page is new, larger than the code, and not running yet.
    unsafe {
        core::ptr::copy_nonoverlapping(code.as_ptr(), page as *mut u8, code.len());
        let shown = core::slice::from_raw_parts(page as *const u8, 4096).to_vec();
        let patched = patch_sites(
            page,
            &shown,
            sites,
            if traps { Traps::Always } else { Traps::IfNeeded },
            super::Hooks::Full([enter, leave]),
        );
        (page, patched)
    }
}

fn site(offset: u32, length: u8, window: [u8; 2]) -> Site {
    Site { offset, length, window, other_window: [0; 2], covered: false, spins: false, hop: 0 }
}

/// Runs `run` and returns the calls that it caused. Tests take turns, because they share the log.
fn calls<T>(run: impl FnOnce() -> T) -> (T, Vec<[usize; 2]>) {
    static ONE: Mutex<()> = Mutex::new(());
    let _one = ONE.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    CALLS.lock().unwrap().clear();
    let result = run();
    (result, core::mem::take(&mut *CALLS.lock().unwrap()))
}

#[test]
fn neighbours_are_relocated_and_flags_are_preserved() {
    // `cmp esi, 7; xchg eax, [rdi]; mov ecx, [rdi + 8]; jb 1f; add eax, ecx; ret; 1: neg eax; ret`, with eax = 5
    // before.
    const CODE: [u8; 25] = [
        0xB8, 5, 0, 0, 0, 0x83, 0xFE, 7, 0x87, 0x07, 0x8B, 0x4F, 0x08, 0x72, 0x03, 0x01, 0xC8, 0xC3, 0xF7, 0xD8, 0xC3,
        0x90, 0x90, 0x90, 0x90,
    ];
    let mut sites = [site(8, 2, [0, 7]), site(10, 3, [0, 5])];
    join(&mut sites);
    assert!(sites[1].covered);
    let (code, done) = patched(&CODE, &sites, false);
    assert_eq!((done.jumps, done.traps, done.breakpoints), (2, 0, 0));
    // SAFETY: the code is a function with this signature, which changes only the four words.
    let run: extern "C" fn(*mut u32, u32) -> u32 = unsafe { core::mem::transmute(code) };
    for (second, expected) in [(9, 30 + 100), (3, 0u32.wrapping_sub(30))] {
        let mut words = [30u32, 0, 100, 0];
        let at = words.as_mut_ptr();
        let (result, calls) = calls(|| run(at, second));
        assert_eq!((result, words[0]), (expected, 5));
        assert_eq!(calls, [[code + 8, at.addr()], [0; 2], [code + 10, at.addr() + 8], [0; 2]]);
    }
    // Addresses in the stubs map to the original instructions, and back.
    let copy = copy_of(code + 10).expect("the jump overwrote the second instruction");
    assert_eq!((original(copy), is_ordered(copy)), (Some(code + 10), true));
    assert_eq!(copy_of(code + 13).and_then(original), Some(code + 13), "a relocated neighbour");
    assert_eq!(copy_of(code + 8), None, "the jump begins there");
    assert_eq!(stub_for_trap(code + 8), None, "no trap");
}

#[test]
fn operands_are_found_in_static_memory_and_beyond_the_red_zone() {
    // `mov [rsp - 8], rdi; lock inc dword ptr [rip + 32]; lock add [rsp - 8], 3; mov rax, [rsp - 8]; ret`, followed by
    // the counter.
    let mut code = vec![
        0x48, 0x89, 0x7C, 0x24, 0xF8, 0xF0, 0xFF, 0x05, 32, 0, 0, 0, 0xF0, 0x48, 0x83, 0x44, 0x24, 0xF8, 3, 0x48, 0x8B,
        0x44, 0x24, 0xF8, 0xC3,
    ];
    code.resize(64, 0x90);
    let sites = [site(5, 7, [0, 7]), site(12, 7, [0, 7])];
    let (code, done) = patched(&code, &sites, false);
    assert_eq!(done.jumps, 2);
    // SAFETY: the page holds a function of one argument. It is made writable for the counter after the code.
    let (result, calls) = unsafe {
        crate::syscalls::protect(code, code + 4096, true);
        let run: extern "C" fn(u64) -> u64 = core::mem::transmute(code);
        calls(|| run(39))
    };
    assert_eq!(result, 42);
    assert_eq!([calls[0], calls[1]], [[code + 5, code + 12 + 32], [0; 2]]);
    assert_eq!(calls[2][0], code + 12);
}

#[test]
fn under_a_debugger_all_are_traps() {
    let code = [0xF0, 0x48, 0x0F, 0xC1, 0x07, 0xC3, 0x90, 0x90];
    let (at, done) = patched(&code, &[site(0, 5, [0, 5])], true);
    assert_eq!((done.jumps, done.traps), (0, 1));
    assert!(stub_for_trap(at).is_some_and(|piece| original(piece) == Some(at)));
    // A debugger's breakpoint is left alone.
    let mut broken = code;
    broken[0] = 0xCC;
    let (at, _) = patched(&broken, &[], true);
    let shown = [&code[..], &[0; 4088]].concat();
    // SAFETY: the page was just mapped, and no thread runs it.
    let done =
        unsafe { patch_sites(at, &shown, &[site(0, 5, [0, 5])], Traps::Always, super::Hooks::Full([enter, leave])) };
    assert_eq!((done.jumps, done.traps, done.breakpoints), (0, 0, 1));
}

#[test]
fn no_site_is_found_outside_known_functions() {
    // These bytes are not an ELF file, so no function is known and no site is found.
    let code = [0x8B, 0x07, 0xC3, 0x90];
    let mut known = CodeAnalysis::in_bytes(&code);
    find(&code, 0, &mut known, |_| panic!("no instruction is atomic"));
    at(&code, 0, &mut known, [0, 400].into_iter(), |_| panic!("no function is known"));
}

#[test]
fn a_preceding_branch_is_relocated() {
    // `test esi, esi; jne 1f; add dword [rdi], 1; 1: mov eax, 5; ret`
    const CODE: [u8; 13] = [0x85, 0xF6, 0x75, 0x03, 0x83, 0x07, 0x01, 0xB8, 5, 0, 0, 0, 0xC3];
    let (code, done) = patched(&CODE, &[site(4, 3, [2, 3])], false);
    assert_eq!((done.jumps, done.traps, done.breakpoints), (1, 0, 0));
    // SAFETY: the code is a function with this signature, which changes only the word.
    let run: extern "C" fn(*mut u32, u32) -> u32 = unsafe { core::mem::transmute(code) };
    for (is_passed, sum) in [(1, 7), (0, 8)] {
        let mut word = 7;
        let (result, calls) = calls(|| run(&raw mut word, is_passed));
        assert_eq!((result, word), (5, sum));
        let entered = [[code + 4, (&raw const word).addr()], [0; 2]];
        assert_eq!(calls, if is_passed == 0 { &entered[..] } else { &[] });
    }
    assert_eq!(copy_of(code + 4).and_then(original), Some(code + 4));
}

#[test]
fn traps_are_found_below_code_that_is_gone() {
    // `xchg eax, [rdi]; ret`
    const CODE: [u8; 3] = [0x87, 0x07, 0xC3];
    let area =
        relive_sys::linux::syscall::mmap(2 * 4096, relive_sys::linux::syscall::MAP_PRIVATE_ANONYMOUS, -1, 0) as usize;
    let [gone, below] = [area + 4096, area].map(|page| {
        let shown = [&CODE[..], &[0; 4096 - CODE.len()]].concat();
        // SAFETY: the page is new, as large as the code, and not running.
        unsafe {
            core::ptr::copy_nonoverlapping(shown.as_ptr(), page as *mut u8, shown.len());
            assert_eq!(
                patch_sites(page, &shown, &[site(0, 2, [0, 0])], Traps::Always, super::Hooks::Full([enter, leave]))
                    .traps,
                1
            );
        }
        page
    });
    super::forget(&(gone..gone + 4096));
    assert_eq!(stub_for_trap(gone), None);
    assert!(stub_for_trap(below).is_some());
    // As when the dynamic linker maps a library's data over the end of its first mapping.
    super::forget(&(below + 2048..below + 3072));
    assert!(stub_for_trap(below).is_some());
}
