//! Resolves `#!` scripts as the kernel does: the interpreter runs, with the script as an argument.

use crate::arguments::Passed;
use crate::load::{self, Program};
use crate::scratch::Scratch;
use crate::{fail, files, handover, saved_files};
use core::ffi::{CStr, c_char};
use relive_patch::handover::Handover;
use relive_sys::image::elf::{HEAD_BYTES, script};
use relive_sys::linux::constants::PATH_MAX;
use relive_sys::linux::syscall;

/// The maximum number of nested scripts, where an interpreter is itself a script.
const DEPTH: usize = 5;

/// Opens a file and reads its first bytes. Exits with a message if it can't be opened.
pub(crate) fn open<'a>(path: &CStr, scratch: &mut Scratch, handover: &mut Handover) -> (u32, &'a [u8]) {
    let fd = files::open(path, handover);
    if fd < 0 {
        fail(path, "it can't be opened", fd);
    }
    // SAFETY: the memory is fresh and has this size.
    let head = unsafe { core::slice::from_raw_parts_mut(scratch.take(HEAD_BYTES), HEAD_BYTES) };
    let mut got = 0;
    while got < head.len() {
        match syscall::read(fd as u32, &mut head[got..]) {
            more @ 1.. => got += more as usize,
            _ => break,
        }
    }
    (fd as u32, &head[..got])
}

/// Follows `#!` lines and maps the executable at the end of the chain.
pub(crate) fn follow(passed: &mut Passed, scratch: &mut Scratch, handover: &mut Handover) -> Program {
    let mut file = passed.file;
    for depth in 0..=DEPTH {
        let (fd, head) = open(file, scratch, handover);
        let Some((interpreter, argument)) = script(head) else {
            let mut path = [0; PATH_MAX];
            handover::keep_file(files::known(file, fd, &mut path));
            let program = load::program(file, fd, head, scratch, handover);
            syscall::close(fd);
            return program;
        };
        saved_files::script(file, fd, head);
        syscall::close(fd);
        let interpreter = terminated(interpreter, scratch);
        // The name by which the script was found: the starter's argument, or the previous script's `#!` line.
        let name = if depth == 0 { passed.name } else { file };
        put_in_front(passed, [Some(interpreter), argument.map(|text| terminated(text, scratch)), Some(name)], scratch);
        file = interpreter;
    }
    fail(passed.file, "too many interpreters in a row", 0)
}

fn terminated(text: &[u8], scratch: &mut Scratch) -> &'static CStr {
    let copy = scratch.take(text.len() + 1);
    // SAFETY: the memory is zeroed and has room for the text and a NUL.
    unsafe {
        core::ptr::copy_nonoverlapping(text.as_ptr(), copy, text.len());
        CStr::from_ptr(copy.cast())
    }
}

/// Replaces `argv[0]` with `words`.
fn put_in_front(passed: &mut Passed, words: [Option<&'static CStr>; 3], scratch: &mut Scratch) {
    let rest = passed.arguments.get(1..).unwrap_or(&[]);
    let room = words.len() + rest.len();
    // SAFETY: the memory is fresh and has this size.
    let list = unsafe { core::slice::from_raw_parts_mut(scratch.take(room * 8).cast::<*const c_char>(), room) };
    let mut count = 0;
    for word in words.into_iter().flatten().map(CStr::as_ptr).chain(rest.iter().copied()) {
        list[count] = word;
        count += 1;
    }
    passed.arguments = &list[..count];
}
