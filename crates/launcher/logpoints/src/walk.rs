//! Replays the process from `--from` to `--to`, and makes the rows of each halt.

mod breakpoints;

use crate::list::List;
use crate::points::Points;
use crate::printed::{self, Matcher};
use crate::program::{Program, is_source};
use crate::row::Event;
use crate::watches::Watched;
use crate::{LogError, go_to_position};
use breakpoints::Open;
use relive_checkpoints::inspector::Inspector;
use relive_checkpoints::machine::Halted;
use relive_checkpoints::pass::Traps;
use relive_checkpoints::threads::Thread;
use relive_trace::control::debugger::{Moment, Reason, Stop};

/// What takes system calls is checked once in this many halts.
const POLL_HALTS: u64 = 1 << 8;
/// A trace does not show where a running thread was killed. The list ends this many halts after the last record.
const UNRECORDED_HALTS_MAX: u64 = 100_000;

pub(crate) struct Walk<'w, 'p, 'l> {
    program: &'w mut Program<'p>,
    list: &'w mut List<'l>,
    traps: Traps,
    points: Points,
    open: Open,
    watched: Vec<Watched>,
    matcher: Matcher<'p>,
}

/// The first moment after `at`.
fn after(at: Moment) -> Moment {
    Moment { ip: at.ip.saturating_add(1), ..at }
}

impl<'w, 'p, 'l> Walk<'w, 'p, 'l> {
    pub(crate) fn new(
        program: &'w mut Program<'p>,
        list: &'w mut List<'l>,
        watched: Vec<Watched>,
        lists_flushes: bool,
    ) -> Self {
        let traps = Traps { signals: u64::MAX, ..if lists_flushes { printed::traps() } else { Traps::NONE } };
        let matcher = Matcher::new(&program.query.printed, &program.replayer.recording().manifest);
        Self { program, list, traps, points: Points::default(), open: Open::default(), watched, matcher }
    }

    pub(crate) fn run(mut self, inspector: &mut Inspector<'_>) -> Result<(), LogError> {
        let query = self.program.query;
        if let Some(from) = query.from {
            go_to_position(inspector, from)?;
        }
        let end = query.to.map_or(Moment::NEVER, after);
        let mut next = Some(Stop { reason: Reason::Library, ..inspector.present_stop()? });
        let mut halts = 0u64;
        let mut unrecorded_halts = 0;
        while let Some(stop) = next {
            self.arrive(inspector, stop)?;
            halts += 1;
            if halts.is_multiple_of(POLL_HALTS) {
                inspector.check_interrupt()?;
                unrecorded_halts += if query.to.is_none() && inspector.is_past_last_record() { POLL_HALTS } else { 0 };
            }
            if stop.at >= end || unrecorded_halts > UNRECORDED_HALTS_MAX {
                break;
            }
            let change = self.update_watches(inspector, stop.at)?;
            next = inspector.next_stop(&self.traps, change.min(end))?;
        }
        self.points.check_all_found(self.program)?;
        if unrecorded_halts > 0 {
            let note = "the program was killed while it ran, and the trace does not show where; so the list may end too early or too late";
            self.list.note(note.to_owned());
        }
        if self.points.has_optimised_line {
            self.list.note(
                "the optimiser may have moved or merged a line, which then has too few or too many rows".to_owned(),
            );
        }
        for name in &self.points.inlined {
            self.list.note(format!(
                "the inlined calls of {name} have no return, and the compiler may have merged, removed or repeated some"
            ));
        }
        Ok(())
    }

    fn arrive(&mut self, inspector: &mut Inspector<'_>, stop: Stop) -> Result<(), LogError> {
        if stop.reason == Reason::Syscall {
            for found in self.matcher.at_system_call(inspector, stop.at)? {
                self.list.push(printed::flush_row(self.program, inspector, &found)?)?;
            }
            self.matcher.notes.drain(..).for_each(|note| self.list.note(note));
            return Ok(());
        }
        let thread = inspector.running_thread()?;
        match stop.reason {
            Reason::Handler(_) => self.open.interrupt(&thread),
            Reason::Watch(index) => self.at_write(inspector, &thread, stop, index as usize)?,
            Reason::Library => {
                self.program.refresh(inspector)?;
                self.points.update(self.program, &mut self.traps)?;
            }
            _ => {}
        }
        // The process gives one reason for a halt, so a breakpoint may be behind any other.
        if stop.at.is_in_kernel() { Ok(()) } else { self.at_instruction(inspector, &thread, stop.at) }
    }

    /// Watches what lives at the moment `now`. Returns the moment at which that changes.
    fn update_watches(&mut self, inspector: &mut Inspector<'_>, now: Moment) -> Result<Moment, LogError> {
        self.traps.watches.clear();
        for watched in &mut self.watched {
            if !watched.life.contains(&now) {
                watched.contents = None;
                continue;
            }
            if watched.contents.is_none() {
                watched.contents = Some(watched.read(inspector.memory()?));
            }
            self.traps.watches.push(watched.watch());
        }
        let changes = self.watched.iter().flat_map(|watched| [watched.life.start, watched.life.end]);
        Ok(changes.filter(|&change| change > now).min().unwrap_or(Moment::NEVER))
    }

    /// The thread has written to the watch with this `index`, and perhaps to others.
    fn at_write(
        &mut self,
        inspector: &mut Inspector<'_>,
        thread: &Thread,
        stop: Stop,
        index: usize,
    ) -> Result<(), LogError> {
        let machine =
            Halted { modules: &self.program.thread_locals, memory: inspector.memory()?, thread, frame_rule: None };
        let live = self.watched.iter_mut().filter(|watched| watched.contents.is_some()).enumerate();
        let changes: Vec<_> = live.flat_map(|(own, watched)| watched.changes(&machine, own == index)).collect();
        if changes.is_empty() {
            return Ok(());
        }
        let own =
            stop.access.and_then(|store| self.program.symbols.frames(store.ip, false).into_iter().find(is_source));
        let place = match own {
            Some(own) => own,
            None => self.place_before(inspector, thread)?,
        };
        self.list.push(self.program.row(
            inspector,
            thread,
            stop.access.unwrap_or(stop.at),
            place,
            Event::Write(changes),
        )?)
    }
}
