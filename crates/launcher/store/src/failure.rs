//! Finds the process of a tree in which a failure began, for `relive hunt` and `relive why`.
//!
//! The search starts at the first process, and descends to a child for as long as that child's failure explains its
//! parent's. A trace does not say why a parent failed, so [`blamed`] has rules of thumb. Nothing is replayed.

use crate::process_tree::{self, Member, Origin};
use relive_processes::launch::supervise::Outcome;
use relive_processes::program_names::Kind;
use relive_trace::layout::fatal::{FatalSignal, is_crash_signal};
use relive_trace::manifest::{self, Hang};
use relive_trace::recording::{Process, Recording};
use rustix::process::Signal;
use std::cmp::Reverse;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

const SIGABRT: i32 = Signal::ABORT.as_raw();
const SIGPIPE: i32 = Signal::PIPE.as_raw();

/// The process in which a failure began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedProcess {
    /// The number that `--process` takes. It is that of the last program that the process ran.
    pub number: u32,
    /// The file of that program, if the trace identifies it.
    pub program: Option<PathBuf>,
    /// Its arguments, with the program's name first. A trace has only those of the first program and its forks.
    /// Only a replay finds the others.
    pub arguments: Option<Vec<OsString>>,
    /// How it ended. `None` if it still ran or waited when the run was ended from outside.
    pub outcome: Option<Outcome>,
}

/// Returns the process in which the failure of the recording in `folder` began. `None` if the run did not fail.
pub fn failed_process(recording: &Recording, folder: &Path) -> Option<FailedProcess> {
    let tree = Tree { recording, members: process_tree::members(recording, folder) };
    let mut at = tree.node(0)?;
    match at.outcome {
        Some(Outcome::Exited(0)) => return None,
        // The run has gone on after the trace was saved, so nothing says that it hung.
        None if recording.manifest.outcome.is_none() => at = tree.last_crashed().unwrap_or_else(|| tree.hung(at)),
        None => at = tree.hung(at),
        Some(_) => {
            while let Some(child) = blamed(&at, &tree.children(&at)) {
                at = child.clone();
            }
        }
    }
    Some(tree.describe(&at))
}

/// The number of the youngest process that has crashed, whatever the program has made of that.
pub fn crashed_process(recording: &Recording, folder: &Path) -> Option<u32> {
    Tree { recording, members: process_tree::members(recording, folder) }.last_crashed().map(|node| node.image)
}

/// Describes the process of image `number` in the same way, whether or not it failed.
pub fn describe_process(recording: &Recording, folder: &Path, number: u32) -> Option<FailedProcess> {
    let tree = Tree { recording, members: process_tree::members(recording, folder) };
    tree.node(number).map(|node| tree.describe(&node))
}

/// Every process image, with the description of its process.
pub fn describe_all(recording: &Recording, folder: &Path) -> Vec<(Member, FailedProcess)> {
    let tree = Tree { recording, members: process_tree::members(recording, folder) };
    tree.members.iter().filter_map(|image| Some((image.clone(), tree.describe(&tree.node(image.index)?)))).collect()
}

/// A process.
#[derive(Clone, Debug, Default)]
struct Node {
    /// Its last image, and the name of that program.
    image: u32,
    name: String,
    outcome: Option<Outcome>,
    /// Its parent created no thread or process after it.
    is_last: bool,
}

impl Node {
    fn has_crashed(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Killed(signal)) if is_crash_signal(signal.cast_unsigned()))
    }

    fn has_failed(&self) -> bool {
        match self.outcome {
            None | Some(Outcome::Exited(0) | Outcome::Killed(SIGPIPE)) => false,
            Some(Outcome::Exited(_)) => !Kind::Probe.includes(&self.name),
            Some(Outcome::Killed(_)) => true,
        }
    }

    fn status(&self) -> Option<u8> {
        self.outcome.map(Outcome::exit_status)
    }
}

/// The child whose failure explains that of `parent`. `children` are in the order of their creation.
fn blamed<'a>(parent: &Node, children: &'a [Node]) -> Option<&'a Node> {
    let mut failed = children.iter().rev().filter(|child| child.has_failed());
    let crashed = failed.clone().find(|child| child.has_crashed());
    if parent.has_crashed() {
        // A wrapper raises its child's signal again, and a test asserts that its child has succeeded.
        let has_aborted = parent.outcome == Some(Outcome::Killed(SIGABRT));
        return crashed.filter(|child| child.is_last && (has_aborted || child.outcome == parent.outcome));
    }
    if Kind::Runner.includes(&parent.name) {
        return crashed.or(failed.next());
    }
    if Kind::Shell.includes(&parent.name) {
        // With `pipefail` a shell passes a broken pipe on too.
        let with_same_status = || {
            children
                .iter()
                .rfind(|child| child.outcome == Some(Outcome::Killed(SIGPIPE)) && child.status() == parent.status())
        };
        return failed
            .find(|child| child.is_last || child.has_crashed() || child.status() == parent.status())
            .or_else(with_same_status);
    }
    // Other programs kill their helpers in the normal course of things.
    // A runtime such as Go's adds threads at any time, so the status of the last child counts as a sign too.
    let is_passed_on =
        |child: &Node| children.last().is_some_and(|last| std::ptr::eq(last, child)) && child.outcome == parent.outcome;
    failed.find(|child| {
        child.has_crashed() || is_passed_on(child) || child.is_last && matches!(child.outcome, Some(Outcome::Exited(_)))
    })
}

struct Tree<'a> {
    recording: &'a Recording,
    members: Vec<Member>,
}

impl Tree<'_> {
    fn member(&self, image: u32) -> Option<&Member> {
        self.members.binary_search_by_key(&image, |member| member.index).ok().map(|at| &self.members[at])
    }

    fn node(&self, first_image: u32) -> Option<Node> {
        let image = process_tree::images_from(self.recording, first_image).pop()?;
        let outcome = self.outcome(self.recording.process(image)?);
        Some(Node { image, name: self.member(image)?.name(), outcome, is_last: false })
    }

    fn outcome(&self, process: &Process) -> Option<Outcome> {
        if let Some(crash) = process.fatal_signal.filter(FatalSignal::is_crash) {
            return Some(Outcome::Killed(crash.signal.cast_signed()));
        }
        if !process_tree::is_of_first_process(self.recording, process) {
            return process_tree::outcome(self.recording, process);
        }
        match self.recording.manifest.outcome? {
            manifest::Outcome::Killed(signal) if !is_crash_signal(signal.into()) => None,
            outcome => Some(outcome.into()),
        }
    }

    /// The processes that the last program of `parent` has created.
    fn children(&self, parent: &Node) -> Vec<Node> {
        let is_child = |member: &&Member| member.origin.parent() == Some(parent.image) && member.index > parent.image;
        let members: Vec<&Member> = self.members.iter().filter(is_child).collect();
        let mut children: Vec<Node> = members.iter().filter_map(|member| self.node(member.index)).collect();
        let last_thread = self.recording.process(parent.image).and_then(|process| process.threads.last().copied());
        if let Some((child, member)) = children.last_mut().zip(members.last()) {
            child.is_last = self.recording.process(member.index).map(|process| process.main_thread) > last_thread;
        }
        children
    }

    /// The image that started the program which `image` runs.
    fn before_forks(&self, mut image: u32) -> u32 {
        while let Some(Origin::Fork(parent)) = self.member(image).map(|member| member.origin)
            && parent < image
        {
            image = parent;
        }
        image
    }

    /// Whether the process could deadlock by itself: it had threads, or inherited the locks of a process that had.
    fn has_threads(&self, node: &Node) -> bool {
        let is_threaded = |image| self.recording.process(image).is_some_and(|process| process.threads.len() > 1);
        !Kind::Runner.includes(&node.name) && (is_threaded(node.image) || is_threaded(self.before_forks(node.image)))
    }

    fn last_crashed(&self) -> Option<Node> {
        self.members.iter().rev().filter_map(|member| self.node(member.index)).find(Node::has_crashed)
    }

    /// The process for which a run that was ended from outside was waiting.
    fn hung(&self, node: Node) -> Node {
        let is_deadlock = self.recording.manifest.chaos.as_ref().is_some_and(|it| it.hang == Some(Hang::Deadlock));
        let running = self.children(&node).into_iter().filter(|child| child.outcome.is_none());
        let candidates = running.map(|child| self.hung(child));
        match candidates.max_by_key(|child| (self.has_threads(child), Reverse(child.image))) {
            Some(child) if !is_deadlock || self.has_threads(&child) || !self.has_threads(&node) => child,
            _ => node,
        }
    }

    fn describe(&self, node: &Node) -> FailedProcess {
        let command = || self.recording.manifest.command.iter().map(|word| word.0.clone()).collect();
        FailedProcess {
            number: node.image,
            program: self.member(node.image).and_then(|member| member.program.clone()),
            arguments: (self.before_forks(node.image) == 0).then(command),
            outcome: node.outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Node, blamed};
    use relive_processes::launch::supervise::Outcome::{self, Exited, Killed};

    fn check(parent: (&str, Outcome), children: &[(&str, Outcome)], expected: Option<&str>) {
        let node = |&(name, end): &(&str, Outcome)| Node { name: name.into(), outcome: Some(end), ..Node::default() };
        let mut nodes: Vec<Node> = children.iter().map(node).collect();
        nodes.last_mut().unwrap().is_last = true;
        assert_eq!(blamed(&node(&parent), &nodes).map(|it| it.name.as_str()), expected, "{parent:?} {children:?}");
    }

    #[test]
    fn a_child_is_blamed_if_its_parent_failed_because_of_it() {
        check(("ctest", Exited(8)), &[("a", Exited(1)), ("b", Exited(0))], Some("a"));
        check(("go", Exited(1)), &[("a.test", Exited(2)), ("vet", Exited(0))], Some("a.test"));
        check(("cargo", Exited(101)), &[("rustc", Exited(1)), ("a", Exited(101))], Some("a"));
        check(("sh", Exited(3)), &[("a", Exited(3)), ("b", Exited(1)), ("rm", Exited(0))], Some("a"));
        check(("python3", Exited(1)), &[("a", Killed(11)), ("b", Exited(0))], Some("a"));
        check(("test", Killed(6)), &[("a", Killed(11))], Some("a"));
    }

    #[test]
    fn a_harmless_failure_is_not() {
        check(("python3", Exited(1)), &[("git", Exited(128))], None);
        check(("python3", Exited(1)), &[("a", Exited(1)), ("b", Exited(0))], None);
        check(("python3", Exited(1)), &[("server", Killed(15))], None);
        check(("sh", Exited(2)), &[("a", Exited(1)), ("yes", Killed(13))], None);
        check(("test", Killed(11)), &[("a", Killed(6))], None);
    }
}
