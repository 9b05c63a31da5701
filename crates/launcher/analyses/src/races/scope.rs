//! The variants of the race analysis that a hunt uses.

use relive_debuginfo::frames::VirtualMachine;
use relive_processes::program_names::Kind;
use relive_session::replay::Replayer;
use relive_store::process_tree::{self, Origin};
use relive_store::saved_files;
use relive_trace::control::flag;

/// Leaves runners and compilers out of the analysis, unless the trace has nothing else: then such a tool is under test.
#[must_use]
pub fn without_tools(mut replayer: Replayer) -> Replayer {
    let mut images = process_tree::members(replayer.recording(), replayer.folder());
    // A fork child is analysed if its parent is.
    images.retain(|image| !matches!(image.origin, Origin::Fork(_)));
    let tools: Vec<u32> =
        images.iter().filter(|image| Kind::Tool.includes(&image.name())).map(|image| image.index).collect();
    if tools.len() < images.len() {
        replayer.instrument_mut().unanalysed = tools;
    }
    replayer
}

/// Takes no order from locks. The results are only candidates, which another recording must confirm.
#[must_use]
pub fn without_lock_order(mut replayer: Replayer) -> Replayer {
    replayer.instrument_mut().flags |= flag::IGNORES_LOCKS;
    replayer
}

/// The language of a virtual machine among the programs and libraries of the trace, if there is one.
pub fn interpreted_language(replayer: &Replayer) -> Option<&'static str> {
    let binaries = saved_files::binaries(replayer.folder(), replayer.recording());
    binaries.iter().find_map(|(path, _)| VirtualMachine::language_of(path))
}
