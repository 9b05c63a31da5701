//! `relive record --for-hunt`: makes the runs that a hunt asks for, one after the other.

use crate::recorder::args::RecordArgs;
use crate::recorder::{job, record_run};
use anyhow::{Context, Result};
use relive_hunt::{Request, Requests};
use relive_processes::leftovers::end_process;
use relive_session::record::Memory;
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

/// Returns the exit status of the last run, or 0 if the hunt has ended first.
pub(super) fn run(options: &RecordArgs) -> Result<u8> {
    let mut requests = take_socket().context("take the hunt's socket")?;
    let memory = Memory::default();
    let mut is_first = true;
    while let Some(request) = requests.receive().context("read the hunt's request")? {
        redirect(&request).context("open the files for the output of a run")?;
        let options = RecordArgs {
            output: Some(request.trace.clone().into()),
            chaos: options.chaos.for_run(&request),
            ..options.clone()
        };
        // Each rank of a job has a launcher of its own.
        if is_first && let Some(status) = job::run(&options)? {
            return Ok(status);
        }
        is_first = false;
        let recorded = record_run(&options, Path::new(&request.trace), &memory)?;
        if requests.is_interrupted() {
            return Ok(recorded.outcome.exit_status());
        }
        // A server of this run would meet the next one.
        recorded.cut_off.iter().for_each(|process| end_process(process.pid));
        if recorded.incomplete.is_some() || recorded.may_have_left_processes {
            return Ok(recorded.outcome.exit_status());
        }
        requests.report_done();
    }
    Ok(0)
}

/// Moves the socket out of the programs' way. They read no standard input.
fn take_socket() -> io::Result<Requests> {
    let socket = io::stdin().as_fd().try_clone_to_owned()?;
    dup2_stdin(File::open("/dev/null")?)?;
    Ok(Requests::new(socket))
}

fn redirect(request: &Request) -> io::Result<()> {
    let [stdout, stderr] = request.output.each_ref().map(|path| File::options().write(true).open(path));
    dup2_stderr(stderr?)?;
    Ok(dup2_stdout(stdout?)?)
}
