//! The commands about time and locks, which gdb sends with `monitor`. `commands.gdb` gives them shorter names.
//!
//! gdb assumes that `monitor` leaves the process alone. So a command that moves it takes effect at the next `continue`.

use super::DebugError;
use super::target::Debuggee;
use gdbstub::common::Tid;
use gdbstub::target::ext::monitor_cmd::{ConsoleOutput, MonitorCmd};
use gdbstub::target::ext::thread_extra_info::ThreadExtraInfo;
use relive_checkpoints::position;
use relive_checkpoints::timeline::{Arrival, Place};
use relive_debuginfo::locate::whole_modules;
use relive_debuginfo::names::Symbols;
use relive_order::Kind;
use relive_processes::maps;
use relive_session::replay::divergence::symbolize::Symbolizer;
use relive_trace::control::debugger::Claim;
use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;

const HELP: &str = "\
when               show the event at which the replay is
goto PLACE         at the next continue, go to PLACE: start, end, EVENT, THREAD EVENT, POSITION, or a checkpoint's name
checkpoint [NAME]  give this point a name, or list the names
locks              show which thread holds or waits for which lock
stores             show the stores that each thread has made, and that the others cannot see yet
catch-up           at the next continue, let the other threads run until they would have to wait for this one
";

/// What the next `continue` does instead of continuing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Visit(Place),
    CatchUp,
    /// Nothing, because the command was refused.
    Stay,
}

fn object_name(claim: &Claim, symbols: &Symbols) -> String {
    let kind = match Kind::from_code(claim.kind as u8) {
        Some(Kind::ReadLock) => "read lock",
        Some(Kind::WriteLock) => "write lock",
        Some(Kind::SpinLock) => "spin lock",
        Some(Kind::Wake) => "condition variable",
        Some(Kind::SemWait) => "semaphore",
        Some(Kind::Depart) => "barrier",
        _ => "mutex",
    };
    let variable = symbols.global(claim.object).and_then(|global| global.name);
    format!("{kind} {:#x}{}", claim.object, variable.map_or_default(|name| format!(" <{name}>")))
}

fn symbols_of(tid: u32) -> Symbols {
    Symbols::new(&whole_modules(&maps::code_of(tid), &[]), &[], &[])
}

impl Debuggee<'_> {
    fn events(&self, thread: u32) -> u64 {
        let slot = self.timeline.control_block().and_then(|shared| shared.turns().get(thread as usize));
        slot.map_or(0, |slot| slot.events.load(Relaxed))
    }

    fn recorded_events(&self, thread: u32) -> u64 {
        self.timeline.replayer.recording().thread(thread).map_or(0, |it| it.events)
    }

    pub(super) fn progress(&self, thread: u32) -> String {
        let name = self.timeline.replayer.recording().name(thread);
        format!("thread {name}, event {} of {}", self.events(thread), self.recorded_events(thread))
    }

    fn place(&self, words: &[&str], running: u32) -> Result<Place, String> {
        let recording = self.timeline.replayer.recording();
        let (thread, event) = match *words {
            ["start"] => return Ok(Place::Start),
            ["end"] => return Ok(Place::End),
            [name] if let Some(&(stop, _)) = self.named.get(name) => return Ok(Place::Stop(stop)),
            [text] if let Some(at) = position::parse(text) => return Ok(Place::Moment(at)),
            [event] => (running, event),
            [name, event] => {
                let threads = recording.process_of(running).map_or(&[][..], |process| &process.threads);
                let thread = threads.iter().find(|&&thread| recording.name(thread) == name);
                (*thread.ok_or(format!("this process has no thread {name}; `info threads` shows their names"))?, event)
            }
            _ => return Err("goto takes start, end, EVENT, THREAD EVENT, POSITION, or a checkpoint's name".to_owned()),
        };
        let count = event.parse().map_err(|_| format!("{event} is neither an event's number nor a checkpoint"))?;
        match self.recorded_events(thread) {
            total if count > total => Err(format!("thread {} has only {total} events", recording.name(thread))),
            _ => Ok(Place::Event(thread, count)),
        }
    }

    /// The object that `thread` needs for the event that it has begun.
    fn awaited(&self, thread: u32) -> Option<Claim> {
        let [object, pc, event, kind] = self.view(thread)?.awaited;
        (object != 0 && event == self.events(thread)).then_some(Claim { object, pc, event, thread, kind: kind as u32 })
    }

    fn locks(&self) -> Option<String> {
        let shared = self.timeline.control_block()?;
        let (held, name) = (shared.control().locks.get(), |thread| self.timeline.replayer.recording().name(thread));
        let mut places = Symbolizer::of(self.live_tid()?);
        let symbols = symbols_of(self.live_tid()?);
        let mut at = |claim: &Claim| places.call_site(claim.pc).unwrap_or_else(|| format!("{:#x}", claim.pc));
        let mut text = String::new();
        for claim in held.clone() {
            let _ = writeln!(
                text,
                "thread {} holds {}, taken at {}",
                name(claim.thread),
                object_name(&claim, &symbols),
                at(&claim)
            );
        }
        for claim in self.threads().filter_map(|thread| self.awaited(thread)) {
            let holder = held.clone().find(|it| it.object == claim.object);
            let holder = holder.map_or_default(|it| format!(", which thread {} holds,", name(it.thread)));
            let _ = writeln!(
                text,
                "thread {} waits for {}{holder} at {}",
                name(claim.thread),
                object_name(&claim, &symbols),
                at(&claim)
            );
        }
        if shared.control().locks.dropped.load(Relaxed) > 0 {
            text += "the list is incomplete, because too many locks were held at once\n";
        }
        Some(text).filter(|text| !text.is_empty())
    }

    fn stores(&self) -> Option<String> {
        let buffers = self.memory.as_ref()?.store_buffers(self.timeline.link()?.store_buffers.load(Relaxed));
        let mut places = Symbolizer::of(self.live_tid()?);
        let symbols = symbols_of(self.live_tid()?);
        let mut text = String::new();
        for buffer in buffers.iter().filter(|buffer| buffer.is_pending != 0) {
            let _ = writeln!(
                text,
                "thread {} has buffered, oldest first:",
                self.timeline.replayer.recording().name(buffer.thread as u32)
            );
            for store in buffer.stores() {
                let value = store.contents().iter().rfold("0x".to_owned(), |text, byte| format!("{text}{byte:02x}"));
                let name =
                    symbols.global(store.address).and_then(|global| global.name).map(|name| format!(" <{name}>"));
                let place = places.call_site(store.ip + 1).unwrap_or_else(|| format!("{:#x}", store.ip));
                let _ =
                    writeln!(text, "  {value} for {:#x}{}, stored at {place}", store.address, name.unwrap_or_default());
            }
        }
        Some(text).filter(|text| !text.is_empty())
    }

    fn checkpoint_list(&self) -> String {
        let count = self.timeline.checkpoint_count();
        let bytes = self.timeline.checkpoint_bytes();
        let named = self.named.iter().map(|(name, (_, place))| format!("{name}: {place}\n"));
        named.chain([format!("{count} automatic checkpoints take {} MB\n", bytes.div_ceil(1_000_000))]).collect()
    }

    fn answer(&mut self, words: &[&str]) -> Result<String, String> {
        if let ["step-by", unit] = *words {
            self.steps.are_of_lines = unit == "lines";
            self.steps.clear();
            return Ok(String::new());
        }
        if let ["catch-forks-backwards"] = words {
            self.forks.are_caught_backwards = true;
            return Ok(String::new());
        }
        if let ["goto" | "catch-up", ..] = words {
            self.order = Some(Order::Stay);
        }
        let (Some(stop), Some(_)) = (self.timeline.now.stop(), self.threads().next()) else {
            return Err("the program is not being run".to_owned());
        };
        match *words {
            ["when"] => return Ok(self.progress(stop.thread) + "\n"),
            ["locks"] => return Ok(self.locks().unwrap_or_else(|| "no thread holds or waits for a lock\n".to_owned())),
            ["stores"] => return Ok(self.stores().unwrap_or_else(|| "no thread has buffered stores\n".to_owned())),
            ["checkpoint"] => return Ok(self.checkpoint_list()),
            ["checkpoint", name] if matches!(name, "start" | "end") || name.parse::<u64>().is_ok() => {
                return Err(format!("goto already has a meaning for {name}; choose another name"));
            }
            ["checkpoint", name] => _ = self.named.insert(name.to_owned(), (stop, self.progress(stop.thread))),
            ["goto", ref place @ ..] => self.order = Some(Order::Visit(self.place(place, stop.thread)?)),
            ["catch-up"] if self.timeline.replayer.recording().is_serial() => {
                return Err(
                    "in a serial recording the other threads' next runs follow this one, so none can go on".into()
                );
            }
            ["catch-up"] if let Arrival::End(_) = self.timeline.now => return Err("no thread can go on".into()),
            ["catch-up"] => self.order = Some(Order::CatchUp),
            _ => return Ok(HELP.to_owned()),
        }
        Ok(String::new())
    }
}

impl MonitorCmd for Debuggee<'_> {
    fn handle_monitor_cmd(&mut self, command: &[u8], mut out: ConsoleOutput<'_>) -> Result<(), DebugError> {
        let command = String::from_utf8_lossy(command);
        let answer = self.answer(&command.split_whitespace().collect::<Vec<_>>());
        for line in answer.unwrap_or_else(|why| format!("relive: {why}\n")).split_inclusive('\n') {
            out.write_raw(line.as_bytes());
            out.flush();
        }
        Ok(())
    }
}

impl ThreadExtraInfo for Debuggee<'_> {
    fn thread_extra_info(&self, tid: Tid, into: &mut [u8]) -> Result<usize, DebugError> {
        // Only a client without XML asks for this, and it has no other way to get the name.
        let thread = super::target::index_of(tid);
        let name = self.thread_name(thread).map_or_default(|name| format!("\"{name}\", "));
        Ok(super::target::transfer((name + &self.progress(thread)).as_bytes(), 0, usize::MAX, into))
    }
}
