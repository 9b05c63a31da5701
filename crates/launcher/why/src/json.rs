//! The answer of `relive why` as JSON. `docs/why.md` lists the keys.

use super::{Cause, Chain, Computation, Failure, Finding, Link, Site};
use relive_processes::launch::signals;
use relive_processes::launch::supervise::Outcome;
use relive_timeline::frame_json;
use serde_json::{Value, json};

impl Cause {
    /// The answer as one object.
    pub fn json(&self) -> Value {
        let process = &self.process;
        let arguments = process.arguments.as_ref();
        let mut all = json!({
            "process": {
                "number": process.number,
                "program": process.program.as_ref().map(|path| path.to_string_lossy()),
                "arguments": arguments.map(|words| words.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>()),
                "status": if let Some(Outcome::Exited(code)) = process.outcome { Some(code) } else { None },
                "signal": if let Some(Outcome::Killed(it)) = process.outcome { Some(signals::name(it)) } else { None },
            },
            "failure": null,
            "at": null,
            "exception": null,
            "chains": [],
            "locks": self.left,
            "notes": [],
            "debug_command": self.debug_command(),
        });
        match &self.finding {
            Finding::NoFailure { crashed } => {
                all["notes"] = crashed.iter().map(|number| format!("process {number} crashed")).collect();
            }
            Finding::StillRunning(report) => all["locks"] = json!(report),
            Finding::HandledCrash(report) | Finding::Hang(report) => {
                all["failure"] = json!({ "kind": if report.has_deadlock() { "deadlock" } else { "unfinished" } });
                all["locks"] = json!(report);
            }
            Finding::Explained(explanation) => {
                if explanation.failure == Failure::Position {
                    all["at"] = site(&explanation.site);
                } else if process.outcome != Some(Outcome::Exited(0)) {
                    all["failure"] = failure(explanation.failure, &explanation.site);
                }
                if let Some(exception) = &explanation.exception {
                    all["exception"] = super::exception::json(exception, frame_json);
                }
                all["chains"] = explanation.chains.iter().map(|it| chain(self, it)).collect();
                all["notes"] = json!(explanation.notes);
            }
        }
        all
    }
}

fn hexadecimal(address: Option<u64>) -> Value {
    json!(address.map(|address| format!("{address:#x}")))
}

fn failure(failure: Failure, at: &Site) -> Value {
    let (kind, address) = match failure {
        Failure::BadAccess { address, writes: false } => ("bad_read", Some(address)),
        Failure::BadAccess { address, writes: true } => ("bad_write", Some(address)),
        Failure::BadJump { address } => ("bad_jump", Some(address)),
        Failure::DoubleFree { address } => ("double_free", Some(address)),
        Failure::BadFree { address } => ("bad_free", Some(address)),
        Failure::Division { .. } => ("division", None),
        Failure::Trap(_) => ("floating_point", None),
        Failure::StackOverflow => ("stack_overflow", None),
        Failure::CorruptHeap => ("corrupt_heap", None),
        Failure::Abort => ("abort", None),
        Failure::Panic => ("panic", None),
        Failure::FailedTest => ("failed_test", None),
        Failure::Signal => ("signal", None),
        Failure::Position => ("position", None),
        Failure::Exit => ("exit", None),
        Failure::Unfinished => ("unfinished", None),
    };
    let mut all = site(at);
    all["kind"] = json!(kind);
    all["address"] = hexadecimal(address);
    all["trap"] = if let Failure::Trap(trap) = failure { json!(trap) } else { Value::Null };
    all
}

/// The keys of a place.
pub fn site(site: &Site) -> Value {
    json!({
        "rank": site.rank,
        "process": site.process,
        "thread": site.thread,
        "logical_thread": site.logical_thread,
        "position": site.position,
        "place": frame_json(&site.place),
        "source": site.source,
        "stack": site.stack.iter().map(frame_json).collect::<Value>(),
        "locks": site.locks,
    })
}

fn chain(cause: &Cause, chain: &Chain) -> Value {
    let with_computation = |it: &Link| {
        let mut all = link(it);
        all["computation"] = json!(it.computation.as_ref().map(|known| computation(cause, &it.site, known)));
        all
    };
    let links: Value = chain.links.iter().map(with_computation).collect();
    json!({ "subject": chain.subject, "links": links, "end": chain.end, "command": cause.command_after(chain) })
}

fn computation(cause: &Cause, site: &Site, computation: &Computation) -> Value {
    let operands =
        computation.operands.iter().map(|it| json!({ "value": it.value, "command": cause.operand_command(site, it) }));
    let (followed, rule) = computation.followed.unzip();
    let operands: Value = operands.collect();
    json!({ "expression": computation.expression, "operands": operands, "followed": followed, "rule": rule })
}

/// The keys of a link.
pub fn link(link: &Link) -> Value {
    let mut all = site(&link.site);
    all["kind"] = json!(link.action);
    all["address"] = hexadecimal(link.address);
    all["size"] = json!(Some(link.size).filter(|&size| size > 0));
    all["variable"] = json!(link.variable);
    all["value"] = json!(link.value);
    all["mpi_function"] = json!(link.mpi_function.map(|name| format!("MPI_{name}")));
    all["is_part"] = json!(link.is_part);
    all["is_local"] = json!(link.is_local);
    all["call"] = json!(link.call);
    all["races"] = json!(link.races);
    all
}
