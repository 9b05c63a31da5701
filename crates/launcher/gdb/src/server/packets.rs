//! The parts of the remote protocol that the `gdbstub` crate lacks: conditions, `$_siginfo`, thread-local variables, passed
//! signals, thread names and forks.

use super::signals::Passed;
use super::target::Debuggee;
use super::thread_local::Query;
use relive_trace::control::debugger::Reason;
use std::sync::atomic::Ordering::Relaxed;

const FEATURES: &str = ";ConditionalBreakpoints+;qXfer:siginfo:read+;QPassSignals+";
pub(super) const ERROR: &[u8] = b"E01";

/// What a client's requests have shown about it.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a separate ability of the client")]
pub(super) struct Client {
    /// It has read the target description. A gdb without XML expects the registers of a processor without AVX.
    pub(super) has_description: bool,
    pub(super) parses_xml: bool,
    /// It expects the id of the process before that of a thread.
    pub(super) is_multiprocess: bool,
    pub(super) passed: Passed,
    pub(super) is_lldb: bool,
    /// The only thread that it wants to run backwards, if it has named one.
    pub(super) resumed_thread: Option<u64>,
}

pub(super) fn packet(body: &[u8]) -> Vec<u8> {
    let checksum = body.iter().copied().fold(0, u8::wrapping_add);
    [b"$", body, format!("#{checksum:02x}").as_bytes()].concat()
}

/// Adds `features` if `sent` is the reply to `qSupported`.
pub(super) fn with_extensions(sent: Vec<u8>, features: &str) -> Vec<u8> {
    let (acknowledgement, rest) = sent.split_at(usize::from(sent.starts_with(b"+")));
    match rest {
        [b'$', body @ .., b'#', _, _] if body.starts_with(b"PacketSize=") => {
            [acknowledgement, &packet(&[body, features.as_bytes()].concat())].concat()
        }
        _ => sent,
    }
}

/// Adds `event` to the stop reply with which `sent` ends.
pub(super) fn with_event(sent: &[u8], event: &str) -> Vec<u8> {
    let start = sent.iter().rposition(|&byte| byte == b'$').unwrap_or(0);
    match sent.split_at(start) {
        (earlier, [b'$', body @ .., b'#', _, _]) => [earlier, &packet(&[body, event.as_bytes()].concat())].concat(),
        _ => sent.to_vec(),
    }
}

/// The reply that makes lldb read the list of libraries. lldb shows the user any `SIGTRAP`, but goes on after `SIGALRM`.
pub(super) fn quiet_library_stop(sent: Vec<u8>) -> Vec<u8> {
    match &sent[..] {
        [b'$', b'T', b'0', b'5', rest @ .., b'#', _, _] if rest.ends_with(b"library:;") => {
            packet(&[b"T0e", rest].concat())
        }
        _ => sent,
    }
}

pub(super) fn number(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// The address and the conditions of a packet such as `Z0,401000,1;X3,220027X3,220127`.
fn conditional_breakpoint(body: &str) -> Option<(u64, Vec<Vec<u8>>)> {
    let (place, conditions) = body.strip_prefix("Z0,").or(body.strip_prefix("Z1,"))?.split_once(";X")?;
    let code = |text: &str| -> Option<Vec<u8>> {
        let digits = text.split_once(',')?.1.trim_end_matches(';');
        (0..digits.len()).step_by(2).map(|at| Some(number(digits.get(at..at + 2)?)? as u8)).collect()
    };
    Some((number(place.split(',').next()?)?, conditions.split('X').map(code).collect::<Option<_>>()?))
}

/// The reply to a `qXfer` packet. `part` is an offset into `all`, and a length.
pub(super) fn transferred(all: &[u8], part: &str) -> Option<Vec<u8>> {
    const ESCAPE: u8 = b'}';
    let (offset, length) = part.split_once(',')?;
    let rest = all.get(number(offset)? as usize..)?;
    let length = number(length)? as usize;
    let mut reply = vec![if length < rest.len() { b'm' } else { b'l' }];
    for &byte in rest.iter().take(length) {
        if b"#$*}".contains(&byte) {
            reply.extend([ESCAPE, byte ^ 0x20]);
        } else {
            reply.push(byte);
        }
    }
    Some(reply)
}

impl Debuggee<'_> {
    /// What the reply to `qSupported` offers beyond `gdbstub`.
    pub(super) fn features(&self) -> String {
        // A gdb without XML would stop asking for the threads' events.
        let threads = if self.client.parses_xml { ";qXfer:threads:read+" } else { "" };
        [FEATURES, threads, self.forks.features()].concat()
    }

    /// The reply to the packet with this body, unless that is left to `gdbstub`.
    pub(super) fn answer_extension(&mut self, body: &str) -> Option<Vec<u8>> {
        self.client.parses_xml |= body.starts_with("qSupported") && body.contains("xmlRegisters=");
        self.client.has_description |= self.client.parses_xml && body.starts_with("qXfer:features:read");
        self.client.is_lldb |= body == "qHostInfo";
        if body.starts_with("qSupported") && body.contains("multiprocess+") {
            self.client.is_multiprocess = true;
        }
        if let Some(thread) = body.strip_prefix("Hc").and_then(|id| id.rsplit('.').next()) {
            self.client.resumed_thread = number(thread).filter(|&tid| tid != 0);
        }
        // In a job, the other processes that gdb knows are ranks.
        if self.rank.is_none()
            && let Some(reply) = self.forks.answer(body)
        {
            return Some(reply.to_vec());
        }
        let reply = if let Some(query) = Query::parse(body) {
            self.thread_local(&query).map(|address| format!("{address:x}").into_bytes())
        } else if let Some((address, conditions)) = conditional_breakpoint(body) {
            self.set_breakpoint(address, conditions).then(|| b"OK".to_vec())
        } else if let Some(list) = body.strip_prefix("QPassSignals:") {
            self.client.passed.set(list).map(|()| b"OK".to_vec())
        } else if let Some(part) = body.strip_prefix("qXfer:threads:read::") {
            transferred(format!("<threads>{}</threads>", self.thread_list()).as_bytes(), part)
        } else {
            self.siginfo(body.strip_prefix("qXfer:siginfo:read::")?)
        };
        Some(reply.unwrap_or(ERROR.to_vec()))
    }

    fn siginfo(&self, part: &str) -> Option<Vec<u8>> {
        let (Reason::Signal(_) | Reason::Handler(_)) = self.timeline.now.stop()?.reason else { return None };
        let mut info = [0; 128];
        self.image()?.0.read(self.timeline.link()?.siginfo.load(Relaxed), &mut info);
        transferred(&info, part)
    }
}

#[cfg(test)]
mod tests {
    use super::conditional_breakpoint;

    #[test]
    fn a_breakpoint_may_have_several_conditions() {
        assert_eq!(conditional_breakpoint("Z0,1f,1;X1,27X2,0e27"), Some((31, vec![vec![0x27], vec![0x0E, 0x27]])));
        for other in ["Z0,1f,1", "Z2,1f,1;X1,27", "Z0,1f,1;X1,2", "Z0,,1;X1,27", "Z0,1,1;X1,2é7"] {
            assert_eq!(conditional_breakpoint(other), None, "{other}");
        }
    }
}
