//! Starts the other processes of a trace that begins at snapshots. Each is a child of its recorded parent, or else of the
//! first process.

use super::{children, single_replay};
use crate::lifecycle;
use crate::state::parent_link::{ParentLink, value_of};
use crate::state::{control, replay_options, thread};
use alloc::ffi::CString;
use alloc::format;
use alloc::vec::Vec;
use core::ffi::{CStr, c_char};
use core::ptr::null;
use relive_patch::handover::Handover;
use relive_sys::linux::syscall::number::{EXECVE, FORK};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::ENV_LINK;
use relive_trace::saved_process::{Item, Items, Process};

/// Starts the restored children of the calling thread, which is the only one of the process `own`.
pub(crate) fn start_children(handover: &Handover, own: &Process) -> Option<()> {
    let plan = control::plan();
    let parent = thread::current().index.get();
    let mut last = None;
    for child_number in 0..plan.thread(parent).children_count as u32 {
        let Some(index) = plan.child(parent, child_number) else { continue };
        let process = plan.process(plan.thread(index).process);
        let mut items = Items(plan.snapshot(process));
        let (true, Some(Item::Process(child))) = (process.main_thread == index, items.next()) else { continue };
        if own.shares_memory && child.shares_memory {
            single_replay::check_attachment();
        }
        if replay_options::is_absent(index) {
            continue;
        }
        let program =
            items.find_map(|item| if let Item::Program(path) = item { CString::new(path).ok() } else { None })?;
        lifecycle::restored::announce_process(index);
        let pid = start(handover, &program, ParentLink { parent, child_number, clock: 0 })?;
        children::remember(process.pid, pid, index);
        last = Some(pid);
    }
    if let Some(pid) = last {
        single_replay::child_created(pid as isize);
    }
    Some(())
}

/// Runs the starter in a new process, and returns its id.
fn start(handover: &Handover, program: &CStr, link: ParentLink) -> Option<u32> {
    // SAFETY: the strings of the handover are terminated, and stay.
    let text = |pointer: *const c_char| unsafe { CStr::from_ptr(pointer) };
    let options = format!("{}{}r\0", text(handover.options).to_str().ok()?, handover.stack);
    let arguments =
        [handover.starter, options.as_ptr().cast(), program.as_ptr(), program.as_ptr(), program.as_ptr(), null()];
    let mut variable = [0; 80];
    link.format(&mut variable);
    let session =
        handover.session.into_iter().filter(|&entry| !entry.is_null() && value_of(text(entry), ENV_LINK).is_none());
    let environment: Vec<_> = session.chain([variable.as_ptr().cast(), null()]).collect();
    // SAFETY: the process has one thread, and both lists end with a null pointer.
    unsafe {
        let pid = syscall6(FORK, 0, 0, 0, 0, 0, 0);
        if pid == 0 {
            syscall6(
                EXECVE,
                handover.starter.addr(),
                arguments.as_ptr().expose_provenance(),
                environment.as_ptr().expose_provenance(),
                0,
                0,
                0,
            );
            syscall::exit_group(125);
        }
        u32::try_from(pid).ok()
    }
}
