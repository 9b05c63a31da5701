//! The commands about ranks and messages, which gdb sends with `monitor`. `job.gdb` gives them shorter names.

use super::Job;
use crate::DebugError;
use crate::server::monitor;
use relive_checkpoints::timeline::Place;
use relive_debuginfo::frames;
use relive_processes::private_folder;
use relive_session::replay::divergence::symbolize::Symbolizer;
use relive_timeline::messages::{Order, Origin};

/// The most messages that a list shows.
const LISTED_MAX: usize = 200;

impl Job<'_> {
    /// The lines that answer `command`, unless that is left to the selected rank.
    pub(super) fn answer(&mut self, command: &str) -> Result<Option<Vec<String>>, DebugError> {
        let words: Vec<&str> = command.split_whitespace().collect();
        Ok(Some(match words[..] {
            ["select", inferior] => {
                let rank = inferior.parse::<u32>().ok().and_then(|number| number.checked_sub(1));
                self.routes.selected =
                    rank.filter(|rank| self.ranks.contains_key(rank)).unwrap_or(self.routes.selected);
                Vec::new()
            }
            ["ranks"] => self.positions(),
            ["messages"] => self.in_flight(),
            ["goto-send", ref address @ ..] => {
                let found = self.find_send(address.first().and_then(|word| word.parse().ok()));
                private_folder::write(self.script, found.as_deref().unwrap_or_default())?;
                found.err().iter().flat_map(|why| why.lines()).map(|line| format!("relive: {line}")).collect()
            }
            ["goto-step", step] if let Ok(step @ 1..) = step.parse() => {
                self.rank(self.routes.selected).debuggee.order = Some(monitor::Order::Visit(Place::MpiStep(step)));
                Vec::new()
            }
            ["catch-up"] => {
                self.rank(self.routes.selected).debuggee.order = Some(monitor::Order::Stay);
                vec!["relive: other threads could receive what has not been sent; for catch-up, debug one rank with --rank N".to_owned()]
            }
            _ => return Ok(None),
        }))
    }

    fn all_steps(&self) -> Vec<u64> {
        (0..self.server.messages.ranks).map(|rank| self.steps(rank)).collect()
    }

    fn positions(&self) -> Vec<String> {
        let messages = self.server.messages;
        let steps = self.all_steps();
        let mut last = vec![None; steps.len()];
        for (index, call) in messages.calls.iter().enumerate() {
            if call.begin.is_some_and(|begin| begin <= steps[call.rank as usize]) {
                last[call.rank as usize] = Some(index);
            }
        }
        let line = |(rank, last): (u32, Option<usize>)| {
            let steps = steps[rank as usize];
            let place = match last {
                None => "before its first MPI call".to_owned(),
                Some(call) if messages.calls[call].end.is_none_or(|end| end > steps) => {
                    format!("in {}", messages.describe(call))
                }
                Some(call) if steps == Order::END => format!("at its end, after {}", messages.describe(call)),
                Some(call) => format!("after {}", messages.describe(call)),
            };
            let mark = if rank == self.routes.selected { '*' } else { ' ' };
            format!("{mark} rank {rank}{}: {place}", if self.is_live(rank) { "" } else { " (not started)" })
        };
        (0..).zip(last).map(line).collect()
    }

    fn in_flight(&self) -> Vec<String> {
        let messages = self.server.messages;
        let steps = self.all_steps();
        let mut sent: Vec<_> =
            messages.in_flight(&steps).filter_map(|message| Some((message.send?.started, message))).collect();
        sent.sort_by_key(|&(call, _)| call);
        let mut lines = vec![format!("messages in flight: {}", sent.len())];
        for &(call, message) in sent.iter().take(LISTED_MAX) {
            let fate = if message.receive.is_some_and(|side| side.completed.is_some()) {
                ""
            } else {
                "; it is never received"
            };
            lines.push(format!(
                "  rank {} to rank {}, tag {}, from {}{fate}",
                message.from,
                message.to,
                message.tag,
                messages.describe(call)
            ));
        }
        if sent.len() > LISTED_MAX {
            lines.push(format!("  and {} more", sent.len() - LISTED_MAX));
        }
        lines
    }

    /// Whether `rank` has halted on the line of `call`.
    fn is_on_line_of(&self, rank: u32, call: usize) -> Option<bool> {
        let debuggee = &self.ranks[&rank].debuggee;
        let here =
            Symbolizer::of(debuggee.live_tid()?).call_site(debuggee.registers_of(debuggee.focus)?.place().pc + 1)?;
        let line = frames::short_location(self.server.messages.place(call)?);
        Some(here.split([' ', '/']).any(|word| word == line))
    }

    /// What the selected rank receives in its present or its last receive, or in that into `address`.
    fn received(&self, address: Option<u64>) -> Result<Vec<Origin>, String> {
        let messages = self.server.messages;
        let rank = self.routes.selected;
        let steps = self.steps(rank);
        let undone = self.undone_write.filter(|&(of, _)| of == rank).map(|(_, address)| address);
        let is_here = |index: usize| match messages.calls[index].begin {
            Some(begin) if begin - 1 == steps => undone.is_some() || self.is_on_line_of(rank, index) == Some(true),
            begin => begin.is_some_and(|begin| begin <= steps),
        };
        let mut origins = messages.origins(|index| messages.calls[index].rank == rank && is_here(index));
        if let Some(address) = address.or(undone) {
            let buffers = self.server.traces.buffers(rank)?;
            let last = origins.iter().rev().find_map(|origin| messages.narrowed(origin, &buffers, address));
            return Ok(vec![
                last.ok_or(format!("relive knows of no receive into {address:#x} so far in rank {rank}"))?,
            ]);
        }
        origins.retain(|origin| !matches!(messages.calls[origin.call].name, "Pack" | "Unpack"));
        let last = origins.last().ok_or(format!("rank {rank} has received nothing so far"))?.call;
        origins.retain(|origin| origin.call == last);
        Ok(origins)
    }

    /// The commands with which gdb goes to the send.
    fn find_send(&self, address: Option<u64>) -> Result<String, String> {
        let messages = self.server.messages;
        let origins = self.received(address)?;
        let origin = &origins[0];
        let sources: Vec<_> = origins.iter().flat_map(|origin| &origin.sources).collect();
        let [source] = sources[..] else {
            let advice = if origin.is_reduction { "`relive why` lists their values" } else { "use goto-send VARIABLE" };
            let mut lines =
                vec![format!("{} gets data from {} calls; {advice}", messages.describe(origin.call), sources.len())];
            let sends = sources.iter().take(LISTED_MAX).filter_map(|it| Some((it.rank, it.side?.started)));
            lines.extend(sends.map(|(rank, call)| format!("  rank {rank}: {}", messages.describe(call))));
            return Err(lines.join("\n"));
        };
        let rank = source.rank;
        let step = source.side.and_then(|side| messages.calls[side.started].begin);
        let step = step.ok_or(format!("the recording of rank {rank} ends before that send"))?;
        let mut script = vec![format!("pipe rank {rank} | cat >/dev/null\nmonitor goto-step {step}\ncontinue\n")];
        if address.is_some() || self.undone_write.is_some() {
            let buffers = self.server.traces.buffers(rank)?;
            if let Some(sent) = messages.sent_address(origin, source, |_| Some(&buffers)) {
                script
                    .push(format!("set $sent = {sent:#x}\necho relive: the value is sent from $sent = {sent:#x}\\n\n"));
            }
        }
        Ok(script.concat())
    }
}
