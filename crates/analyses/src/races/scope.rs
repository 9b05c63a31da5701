//! The variants of the race analysis that a hunt uses.

use relive_session::replay::Replayer;
use relive_store::process_tree::{self, Origin};
use relive_trace::control::flag;

/// Test runners, build tools, compilers and linkers.
const TOOLS: &str = "ar as bash c++ cargo cargo-nextest cc cc1 cc1plus ccache clang clang++ cmake collect2 ctest dash f951 \
                     g++ gcc gfortran gmake javac ld lld lto1 make mold ninja rust-lld rustc rustdoc rustup sccache sh";

/// Recognises names such as `x86_64-linux-gnu-gcc-12` and `ld.gold` too.
fn is_tool(name: &str) -> bool {
    let name = name.rsplit("-gnu-").next().unwrap_or(name);
    let name = match name.rsplit_once('-') {
        Some((stem, version)) if version.parse::<u8>().is_ok() => stem,
        _ => name,
    };
    name.starts_with("ld.") || TOOLS.split(' ').any(|tool| tool == name)
}

/// Leaves runners and compilers out of the analysis, unless the trace has nothing else: then such a tool is under test.
#[must_use]
pub fn without_tools(mut replayer: Replayer) -> Replayer {
    let mut images = process_tree::members(replayer.recording(), replayer.folder());
    // A fork child is analysed if its parent is.
    images.retain(|image| !matches!(image.origin, Origin::Fork(_)));
    let tools: Vec<u32> = images.iter().filter(|image| is_tool(&image.name())).map(|image| image.index).collect();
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

#[cfg(test)]
mod tests {
    #[test]
    fn tools_are_recognised_with_a_target_and_a_version() {
        assert!(["cargo", "x86_64-linux-gnu-gcc-12", "ld.gold", "cc1"].into_iter().all(super::is_tool));
        assert!(!["cargo-3fa9c0de12345678", "make_test", "python3.11", ""].into_iter().any(super::is_tool));
    }
}
