//! Builds signal frames, and returns from them.
//!
//! A frame has the kernel's layout, but its bytes depend only on the program's registers. The kernel's also show which
//! registers the processor happens to know to be zero, and their size depends on the machine.

pub(super) mod vectors;

use super::actions::{self, Action, AlternateStack};
use super::memory::{Outcome, Plain, load, store};
use super::task::Task;
use super::{RAX, RDI, RDX, RSI, RSP, from_ucontext};
use crate::state::checked_memory;
use relive_dbi::{Context, Fault};
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::constants::{SA_ONSTACK, SA_RESTORER};
use relive_sys::linux::signal::{self, Info};

const RED_ZONE: u64 = 128;
const DIRECTION_FLAG: u64 = 1 << 10;

#[derive(Clone, Copy)]
#[repr(C)]
struct Frame {
    restorer: usize,
    saved: signal::Context,
    info: Info,
}

// SAFETY: the three fields consist of integers, and their sizes are multiples of eight.
unsafe impl Plain for Frame {}

/// Builds the frame for a signal, and takes the thread to the handler.
pub(super) fn enter(
    task: &Task,
    context: &mut Context,
    signal: &Fault,
    Action { handler, flags, restorer, .. }: Action,
) -> Outcome<()> {
    let stack = task.state.stack.get();
    let pointer = context.general[RSP];
    let switches = flags & SA_ONSTACK != 0 && stack.bytes != 0 && !stack.is_in_use(pointer.wrapping_sub(RED_ZONE));
    let top = if switches { stack.base.wrapping_add(stack.bytes) } else { pointer.wrapping_sub(RED_ZONE) };
    let mut image = vectors::Image::EMPTY;
    let bytes = vectors::save(&mut image);
    let vectors = top.wrapping_sub(bytes as u64) & !63;
    let start = (vectors.wrapping_sub(size_of::<Frame>() as u64) & !15).wrapping_sub(8);
    let overflows = (switches || stack.is_in_use(pointer)) && start <= stack.base;
    if overflows || flags & SA_RESTORER == 0 || !checked_memory::write(vectors as usize, &image.0[..bytes]) {
        return Err(EFAULT);
    }
    let mut saved = signal::Context::new(&context.general, context.flags, context.ip, vectors);
    saved.mask = task.state.mask.get();
    saved.set_altstack(stack.describe(0));
    let [error, trap, _, address] = signal.details;
    for (index, word) in (Fault::FIRST_DETAIL..).zip([error, trap, saved.mask, address]) {
        saved.set_register(index, word);
    }
    store(start as usize, &Frame { restorer, saved, info: signal.info })?;
    if stack.disarms {
        task.state.stack.take();
    }
    vectors::reset();
    context.general[RAX] = 0;
    context.general[RSP] = start;
    context.general[RDI] = signal.info.number as u64;
    context.general[RSI] = start + core::mem::offset_of!(Frame, info) as u64;
    context.general[RDX] = start + core::mem::offset_of!(Frame, saved) as u64;
    context.flags &= !(DIRECTION_FLAG | Context::TRAP_FLAG);
    context.ip = handler as u64;
    Ok(())
}

/// Emulates `rt_sigreturn`.
pub(super) fn leave(task: &Task, context: &mut Context) -> Outcome<()> {
    let saved: signal::Context = load(context.general[RSP] as usize)?;
    vectors::restore(saved.vectors_address() as usize)?;
    *context = from_ucontext(saved);
    // The kernel ignores this error too.
    let _ = AlternateStack::change(task, saved.altstack(), context.general[RSP]);
    actions::set_mask(task, saved.mask);
    Ok(())
}
