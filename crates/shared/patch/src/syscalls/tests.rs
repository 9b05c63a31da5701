//! Patched system call sites, executed.

use super::find::Sites;
use super::find::tests::{LOADS_NUMBER, STUB, unsure};
use super::{Answer, Handlers, STUB_BYTES, caller, is_syscall, redirect, write_stub};
use relive_sys::linux::syscall::number::GETPID;
use std::cell::Cell;

thread_local! {
    /// Where the last call was made.
    static MADE_AT: Cell<usize> = const { Cell::new(0) };
}

unsafe extern "C" fn negative(number: usize, arguments: *const [usize; 6], result: isize) -> isize {
    // SAFETY: the routine passes the address of six words.
    let first = unsafe { (*arguments)[0] };
    assert_eq!((number, first), (GETPID, 77));
    -result
}

unsafe extern "C" fn sum(number: usize, arguments: *const [usize; 6], back: *const usize) -> Answer {
    // SAFETY: what the routine passes.
    MADE_AT.set(unsafe { caller(back) });
    // SAFETY: the routine passes the address of six words.
    let arguments = unsafe { *arguments };
    let total: usize = arguments[..3].iter().sum();
    match number {
        1 => Answer::done(-7),
        GETPID => Answer::make(negative),
        _ => Answer::done((number * 1000 + total) as isize),
    }
}

unsafe extern "C" fn number_and_last(number: usize, arguments: *const [usize; 6], _: *const usize) -> Answer {
    // SAFETY: the routine passes the address of six words.
    Answer::done((number * 1000 + unsafe { (*arguments)[5] }) as isize)
}

/// Copies and patches a function with one site.
fn redirected(code: &[u8]) -> extern "C" fn(u32, usize, usize) -> usize {
    // SAFETY: each caller passes the code of such a function.
    unsafe { core::mem::transmute(with_redirected_sites(code, 1)) }
}

/// The address of a copy of this machine code, which has `count` sites.
fn with_redirected_sites(code: &[u8], count: usize) -> usize {
    let handlers = Handlers { cancellable: number_and_last, ordinary: sum };
    let page =
        relive_sys::linux::syscall::mmap(4096, relive_sys::linux::syscall::MAP_PRIVATE_ANONYMOUS, -1, 0) as usize;
    // SAFETY: the page is new, larger than the code, and not running yet.
    unsafe {
        core::ptr::copy_nonoverlapping(code.as_ptr(), page as *mut u8, code.len());
        assert_eq!(redirect(page, page + 4096, handlers, |code| Sites::find(code, unsure)), count);
    }
    page
}

/// Writes a stub, and returns the six bytes after its `lea` and its address.
fn stub_bytes(at: &mut [u8; STUB_BYTES], routine: usize) -> ([u8; 6], usize) {
    let address = at.as_ptr().addr();
    // SAFETY: the buffer has the size of a stub.
    unsafe { write_stub(address, &[], address, routine, address) };
    (at[7..13].try_into().unwrap(), address)
}

#[test]
fn a_stub_jumps_directly_if_the_routine_is_in_range() {
    let mut bytes = [0; STUB_BYTES];
    let near = bytes.as_ptr().addr() + (1 << 30);
    let ([jump, distance @ .., _], address) = stub_bytes(&mut bytes, near);
    assert_eq!((jump, address + 12 + i32::from_le_bytes(distance) as usize), (0xE9, near));
    assert_eq!(stub_bytes(&mut bytes, near - (4 << 30)).0, [0xFF, 0x25, 0, 0, 0, 0]);
}

#[test]
fn a_redirected_site_that_returns_does_so() {
    // `mov eax, edi; mov rdi, rsi; syscall; ret; nop dword [rax]`
    const CODE: [u8; 11] = [0x89, 0xF8, 0x48, 0x89, 0xF7, 0x0F, 0x05, 0xC3, 0x0F, 0x1F, 0x00];
    let call = redirected(&CODE);
    assert_eq!(call(9, 500, 3), 10003);
    assert_eq!(call(1, 77, 0) as isize, -7);
    assert_eq!(call(GETPID as u32, 77, 0) as i32, -(std::process::id() as i32), "made by the routine");
    assert!(!is_syscall(call as usize));
    assert_eq!(MADE_AT.get(), call as usize + 5, "the site, not where its function returns to");
}

#[test]
fn a_patched_site_calls_the_handler_and_resumes_after_the_comparison() {
    // `mov eax, edi; mov rdi, rsi; syscall; cmp rax, -4096; ja 1f; ret; 1: mov rax, rsi; ret`
    const CODE: [u8; 21] = [
        0x89, 0xF8, 0x48, 0x89, 0xF7, 0x0F, 0x05, 0x48, 0x3D, 0x00, 0xF0, 0xFF, 0xFF, 0x77, 0x01, 0xC3, 0x48, 0x89,
        0xF0, 0xC3, 0x90,
    ];
    let call = redirected(&CODE);
    assert_eq!(call(9, 500, 3), 10003);
    assert_eq!(call(1, 77, 0), 77, "an error is seen by the comparison");
    assert_eq!(MADE_AT.get(), call as usize + 13, "after the comparison");
}

#[test]
fn the_two_sites_of_glibc_2_41_go_to_their_handlers() {
    type Stub = extern "C" fn(&u32, usize, usize, usize, usize, usize, usize, usize) -> usize;
    type Plain = extern "C" fn(usize, usize, usize, usize, usize, usize, usize) -> usize;
    let start = with_redirected_sites(&[STUB, LOADS_NUMBER].concat(), 2);
    // SAFETY: copies of functions with these signatures.
    let (stub, plain): (Stub, Plain) = unsafe { core::mem::transmute((start, start + STUB.len())) };
    assert_eq!(stub(&0, 9, 1, 2, 3, 4, 5, 6), 9006);
    assert_eq!(plain(100, 20, 3, 0, 0, 0, 7), 7123);
    assert_eq!(MADE_AT.get(), start + STUB.len() + 8, "after the syscall instruction, where unwind tables apply");
}
