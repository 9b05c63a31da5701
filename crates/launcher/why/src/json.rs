//! The answer of `relive why` as JSON. `relive hunt --why` uses its parts too.

mod answer;

use super::{Cause, Failure, Finding};
pub use answer::{Answer, Link, Site};
use answer::{Chain, ChainLink, Computation, Exception, ExceptionKind, FailureKind, HangKind, Operand, Process};
use relive_debuginfo::frames;
use relive_languages::exceptions::{self, Fate};
use relive_processes::launch::signals;
use relive_processes::launch::supervise::Outcome;
use relive_store::failure::FailedProcess;
use relive_timeline::frame_json;

impl Cause {
    /// The answer as one object.
    pub fn json(&self) -> Answer {
        let mut all = Answer {
            process: process(&self.process),
            failure: None,
            at: None,
            exception: None,
            chains: Vec::new(),
            locks: self.left.clone(),
            may_differ: self.doubts.clone(),
            notes: Vec::new(),
            debug_command: self.debug_command(),
        };
        match &self.finding {
            Finding::NoFailure { crashed } => {
                all.notes = crashed.iter().map(|number| format!("process {number} crashed")).collect();
            }
            Finding::StillRunning(report) => all.locks = Some(*report.clone()),
            Finding::HandledCrash(report) | Finding::Hang(report) => {
                let kind = if report.has_deadlock() { HangKind::Deadlock } else { HangKind::Unfinished };
                all.failure = Some(answer::Failure::Hang { kind });
                all.locks = Some(*report.clone());
            }
            Finding::Explained(explanation) => {
                all.at = (explanation.failure == Failure::Position).then(|| site(&explanation.site));
                if self.process.outcome != Some(Outcome::Exited(0)) {
                    all.failure = failure(explanation.failure, &explanation.site);
                }
                all.exception = explanation.exception.as_ref().map(exception);
                all.chains = explanation.chains.iter().map(|it| chain(self, it)).collect();
                all.notes.clone_from(&explanation.notes);
            }
        }
        all
    }
}

fn process(process: &FailedProcess) -> Process {
    let arguments = process.arguments.as_ref();
    Process {
        number: process.number,
        program: process.program.as_ref().map(|path| path.to_string_lossy().into_owned()),
        arguments: arguments.map(|words| words.iter().map(|word| word.to_string_lossy().into_owned()).collect()),
        status: if let Some(Outcome::Exited(code)) = process.outcome { Some(code) } else { None },
        signal: if let Some(Outcome::Killed(it)) = process.outcome { Some(signals::name(it)) } else { None },
    }
}

fn hexadecimal(address: u64) -> String {
    format!("{address:#x}")
}

fn failure(failure: Failure, at: &super::Site) -> Option<answer::Failure> {
    let (kind, address) = match failure {
        Failure::BadAccess { address, writes: false } => (FailureKind::BadRead, Some(address)),
        Failure::BadAccess { address, writes: true } => (FailureKind::BadWrite, Some(address)),
        Failure::BadJump { address } => (FailureKind::BadJump, Some(address)),
        Failure::DoubleFree { address } => (FailureKind::DoubleFree, Some(address)),
        Failure::BadFree { address } => (FailureKind::BadFree, Some(address)),
        Failure::Division { .. } => (FailureKind::Division, None),
        Failure::Trap(_) => (FailureKind::FloatingPoint, None),
        Failure::StackOverflow => (FailureKind::StackOverflow, None),
        Failure::CorruptHeap => (FailureKind::CorruptHeap, None),
        Failure::Abort => (FailureKind::Abort, None),
        Failure::Panic => (FailureKind::Panic, None),
        Failure::FailedTest => (FailureKind::FailedTest, None),
        Failure::Signal => (FailureKind::Signal, None),
        Failure::Exit => (FailureKind::Exit, None),
        Failure::InMpiCall { .. } => (FailureKind::InMpiCall, None),
        Failure::Unfinished => (FailureKind::Unfinished, None),
        Failure::Position => return None,
    };
    let trap = if let Failure::Trap(trap) = failure { Some(trap) } else { None };
    Some(answer::Failure::At { kind, address: address.map(hexadecimal), trap, site: Box::new(site(at)) })
}

fn exception(raised: &exceptions::Exception) -> Exception {
    Exception {
        kind: match raised.fate {
            Fate::Uncaught => ExceptionKind::Uncaught,
            Fate::FailedTest => ExceptionKind::FailedTest,
            Fate::HandledAtExit => ExceptionKind::HandledAtExit,
            Fate::EndedThread => ExceptionKind::EndedThread,
            Fate::Cause => ExceptionKind::Cause,
            Fate::InSameGroup => ExceptionKind::InSameGroup,
            Fate::Printed => ExceptionKind::Printed,
        },
        text: raised.text.clone(),
        place: frames::user_frame(&raised.stack).map(frame_json),
        stack: raised.stack.iter().map(frame_json).collect(),
        related: raised.related.iter().map(exception).collect(),
    }
}

/// The keys of a place.
pub fn site(site: &super::Site) -> Site {
    Site {
        rank: site.rank,
        process: site.process,
        thread: site.thread.clone(),
        logical_thread: site.logical_thread.clone(),
        position: site.position.clone(),
        place: frame_json(&site.place),
        source: site.source.clone(),
        stack: site.stack.iter().map(frame_json).collect(),
        locks: site.locks.clone(),
    }
}

fn chain(cause: &Cause, chain: &super::Chain) -> Chain {
    let with_computation = |it: &super::Link| ChainLink {
        link: link(it),
        computation: it.computation.as_ref().map(|known| computation(cause, &it.site, known)),
    };
    let links = chain.links.iter().map(with_computation).collect();
    Chain { subject: chain.subject, links, end: chain.end, command: cause.command_after(chain) }
}

fn computation(cause: &Cause, site: &super::Site, computation: &super::Computation) -> Computation {
    let operand = |it: &super::Operand| Operand { value: it.value.clone(), command: cause.operand_command(site, it) };
    let operands = computation.operands.iter().map(operand).collect();
    let (followed, rule) = computation.followed.unzip();
    Computation { expression: computation.expression.clone(), operands, followed, rule }
}

/// The keys of a link.
pub fn link(link: &super::Link) -> Link {
    Link {
        kind: link.action,
        address: link.address.map(hexadecimal),
        size: Some(link.size).filter(|&size| size > 0),
        variable: link.variable.clone(),
        value: link.value.clone(),
        mpi_function: link.mpi_function.map(|name| format!("MPI_{name}")),
        is_part: link.is_part,
        is_local: link.is_local,
        call: link.call.clone(),
        races: link.races,
        site: site(&link.site),
    }
}
