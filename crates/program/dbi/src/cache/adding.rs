//! Adds a block to the cache: reads and decodes the program's code, translates it, and registers the result.

use super::{Cache, EntryPoint, Exit, Fragment, NONE, Wanted};
use crate::decode::{Block, Flow, SOURCE_BYTES};
use crate::error::Error;
use crate::host::Host;
use crate::layout::CodeKind;
use crate::register::GprSet;
use crate::schedule::{RESTORER, Role};
use crate::stubs::{self, PerTable};
use crate::tool::Tool;
use crate::translate::{BLOCK_BYTES, ExitKind, Outputs, Parameters, Translated, translate};

/// The number of blocks from which on a program counts as large.
pub(super) const MANY_BLOCKS: u32 = 20_000;

/// What the cache needs from the engine to translate.
pub(crate) struct Sources<'a, H, T> {
    pub(crate) host: H,
    pub(crate) tool: &'a T,
    /// Whether system calls are intercepted.
    pub(crate) is_whole_process: bool,
}

impl Cache {
    /// Returns a block of only the instruction at `start`, and translates it if necessary.
    pub(crate) fn step(
        &mut self,
        sources: &Sources<'_, impl Host, impl Tool>,
        start: u64,
    ) -> Result<EntryPoint, Error> {
        let found = self.index.all(start, &self.fragments).find(|&number| self.fragments[number as usize].is_step);
        let number = match found {
            Some(number) => number,
            None => self.translate(sources, Wanted::body(start, false), true)?,
        };
        Ok(self.entry_point(number))
    }

    /// Translates the wanted variant, or a single step. Returns its number.
    pub(super) fn translate(
        &mut self,
        sources: &Sources<'_, impl Host, impl Tool>,
        wanted: Wanted,
        is_step: bool,
    ) -> Result<u32, Error> {
        if !is_step
            && self.adopt_library(&sources.host, wanted.start)
            && let Some(number) = self.variant(wanted)
        {
            return Ok(number);
        }
        assert!(!self.is_translating, "one block is translated at a time");
        self.is_translating = true;
        // SAFETY: the arena is never unmapped, and the flag shows that there is no other reference to the block.
        let block = unsafe { self.decoded.as_mut() };
        let kind = self.decode(&sources.host, block, wanted.start, is_step);
        self.prefetch_successors(block);
        let number = kind.and_then(|kind| self.add(sources, block, kind, wanted, is_step));
        self.is_translating = false;
        number
    }

    /// Prepares the look-ups that link the block's exits, and that of the code to which its call returns.
    fn prefetch_successors(&self, block: &Block) {
        self.index.prefetch(block.end());
        for index in block.indices(false) {
            if let Flow::Conditional(target) | Flow::Jump(target) | Flow::Call(target) = block.flows()[index] {
                self.index.prefetch(target);
            }
        }
    }

    /// Decodes the block at `start`. Returns whether its code can change, and ends the block where the answer differs.
    fn decode(&mut self, host: &impl Host, block: &mut Block, start: u64, is_step: bool) -> Result<CodeKind, Error> {
        let nothing = Error::NotExecutable { ip: start };
        let (mut kind, until) = self.layout.code_kind(start).ok_or(nothing)?;
        let stays_readable = start.saturating_add(SOURCE_BYTES as u64) <= until && self.layout.stays_readable(kind);
        block.decode(start, |into| self.readable.read(host, start, into, stays_readable))?;
        block.jump_over_trap(|address| host.scheduler()?.after_trap(address));
        if is_step {
            block.keep_first();
        }
        if block.end() > until && !block.cut(until) {
            // The first instruction spans two mappings.
            self.layout.code_kind(until).ok_or(nothing)?;
            kind = CodeKind::Shared;
        }
        if kind.needs_check() {
            block.end_where_code_may_change(&mut self.factory);
        }
        Ok(kind)
    }

    fn add(
        &mut self,
        sources: &Sources<'_, impl Host, impl Tool>,
        block: &mut Block,
        kind: CodeKind,
        wanted: Wanted,
        is_step: bool,
    ) -> Result<u32, Error> {
        let host = &sources.host;
        let is_left_out = host.kernel().is_none() && block.starts_with(&RESTORER);
        let is_counted = host.scheduler().is_some_and(|scheduler| scheduler.counts(block.start)) && !is_left_out;
        let role = Role::of(is_counted, wanted.is_suspended);
        let new = Fragment {
            role,
            is_step,
            prologue: wanted.prologue_for(role),
            checked: kind.needs_check(),
            // A self-checking block spills registers of its own choice.
            spilled: if kind.needs_check() { GprSet::NONE } else { wanted.spilled },
            view: self.view,
            ..Fragment::new(block.start..block.end(), self.space.next_block())
        };
        if kind != CodeKind::Fixed
            && let Some(number) = self.reuse_version(block, &new)
        {
            return Ok(number);
        }
        let params = Parameters {
            host,
            tool: sources.tool,
            tables: PerTable { plain: self.tables.plain.address(), guarded: self.tables.guarded.address() },
            whole_process: sources.is_whole_process || is_step,
            checked: new.checked,
            reports_checks: kind == CodeKind::Writable && !is_step && host.protector().is_some(),
            fixed: sources.is_whole_process && kind == CodeKind::Fixed,
            spilled: new.spilled,
            role,
            prologue: new.prologue,
            is_step,
        };
        let first_mark = self.marks.len();
        loop {
            // SAFETY: no other room is in use, since the caller holds the cache lock.
            let room = unsafe { self.space.room(self.exits.len()) }?;
            let outputs = Outputs { marks: &mut self.marks, buffers: &mut self.buffers[0], factory: &mut self.factory };
            let done = translate(&params, block, room, self.stubs.routines.addresses(), outputs);
            let done = done.and_then(|done| self.register(block, kind, new, &done));
            if done.is_err() {
                self.marks.truncate(first_mark);
            }
            // A tool may insert more code than fits in one block. Retry with a shorter block rather than report a full
            // cache.
            let has_room = self.space.left(self.exits.len()) >= BLOCK_BYTES;
            if !(has_room && done == Err(Error::CodeFull) && block.shorten()) {
                return done;
            }
        }
    }

    /// Registers a translated block in the cache and links its exits.
    fn register(&mut self, block: &Block, kind: CodeKind, new: Fragment, done: &Translated) -> Result<u32, Error> {
        let first_exit = self.exits.len();
        if self.exits.room() < done.exit_count || self.fragments.room() == 0 {
            return Err(Error::DataFull);
        }
        let bytes = block.bytes(block.start, block.end());
        let source = if kind == CodeKind::Fixed { NONE } else { self.save_source(bytes).ok_or(Error::DataFull)? };
        let new = Fragment {
            end: block.end(),
            length: done.length,
            body: done.body,
            spilled_entry: done.spilled_entry,
            first_exit: first_exit as u32,
            first_mark: (self.marks.len() - usize::from(done.marks)) as u32,
            mark_count: done.marks,
            source,
            ..new
        };
        let number = self.fragments.push(new).expect("there is room for the block");
        if number == MANY_BLOCKS {
            self.use_huge_pages();
        }
        self.space.commit(done.length.into(), done.literal_bytes);
        for &out in &self.buffers[0].exits[..done.exit_count] {
            let exit = Exit { out, fragment: number, to: NONE, next: NONE, taken: 0 };
            let exit = self.exits.push(exit).expect("there is room for the exits");
            // SAFETY: the exit belongs to the new block, to which nothing leads yet.
            let mut stub = unsafe { self.space.stub(exit) };
            match out.kind {
                ExitKind::Native => stub.jump_far(out.target),
                _ => stubs::exit_to_dispatcher(&mut stub, exit),
            }
            assert!(!stub.is_full(), "an exit stub must fit its place");
        }
        self.make_reachable(number);
        self.link_exits(number);
        Ok(number)
    }

    /// Links those exits of block `number` whose targets are in the cache.
    pub(super) fn link_exits(&mut self, number: u32) {
        let mut exit = self.fragments[number as usize].first_exit;
        while let Some(&Exit { out, .. }) = self.exits.get(exit as usize).filter(|it| it.fragment == number) {
            if matches!(out.kind, ExitKind::Block(_))
                && let Some(to) = self.variant(Wanted::by(&out))
            {
                self.link(exit, to);
            }
            exit += 1;
        }
    }
}
