//! Block variants: translations of the same instructions for different ways of arriving there.
//!
//! Variants differ in their [`Role`], in their [`Prologue`], and in the registers that they expect to be spilled.
//!
//! A loop that contains a branch consists of several blocks. If each block spilled and restored the registers for its
//! checks, that would cost as much as the checks themselves. So a branch leaves the registers spilled and jumps to a
//! variant that expects this. The technique is lazy basic block versioning (Chevalier-Boisvert and Feeley, ECOOP 2015),
//! with spilled registers in place of types.
//!
//! The first arrival at a block determines its first variant, at no extra cost. An exit that matches no variant
//! restores all registers and enters an existing variant through the dispatcher. Once that has cost about as much as a
//! translation, the exit gets a variant of its own. Code that rarely runs is therefore translated only once.
//!
//! The `versions` module is different: its blocks differ in the program's own bytes.

use super::{Cache, EntryPoint, Fragment, Sources};
use crate::error::Error;
use crate::host::Host;
use crate::register::GprSet;
use crate::schedule::{Mode, Role};
use crate::tool::Tool;
use crate::translate::{BlockExit, Prologue};

/// Number of trips through the dispatcher that cost about as much as one translation.
const HOT_EXIT_COUNT: u8 = 16;
/// Once a block has this many variants, further exits are linked to one without spilled registers.
const VARIANTS_MAX: usize = 8;

/// Describes the variant that an arrival needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    pub(crate) start: u64,
    pub(crate) spilled: GprSet,
    /// The prologue, if the code turns out to be counted.
    pub(crate) prologue: Prologue,
    /// Whether counting is suspended in the thread.
    pub(crate) is_suspended: bool,
}

impl Wanted {
    /// What a thread needs that comes from the dispatcher.
    pub(crate) fn body(start: u64, is_suspended: bool) -> Self {
        Self { start, spilled: GprSet::NONE, prologue: Prologue::None, is_suspended }
    }

    /// What an exit needs to be linked to.
    pub(super) fn by(out: &BlockExit) -> Self {
        let prologue = match out.mode {
            Mode::Counting if out.ticks => Prologue::Tick,
            Mode::Unknown if out.ticks => Prologue::GuardedTick,
            _ => Prologue::None,
        };
        Self { start: out.target, spilled: out.handoff.spilled, prologue, is_suspended: out.mode == Mode::Suspended }
    }

    /// The prologue for code that has this role.
    pub(super) fn prologue_for(self, role: Role) -> Prologue {
        match role {
            _ if self.prologue.is_pad() && (role != Role::Suspended || self.prologue.is_guarded()) => self.prologue,
            Role::Counted => self.prologue,
            Role::Suspended if self.prologue.is_guarded() => self.prologue,
            _ => Prologue::None,
        }
    }
}

impl Fragment {
    /// Whether a thread may run the body.
    fn suits(&self, is_suspended: bool) -> bool {
        self.role == Role::Uncounted || is_suspended == (self.role == Role::Suspended)
    }

    /// Whether the block serves the arrival. A guard leads on to the other role if necessary, and a self-checking block
    /// spills registers of its own choice.
    fn serves(&self, wanted: Wanted) -> bool {
        let prologue = wanted.prologue_for(self.role);
        (self.spilled == wanted.spilled || self.checked)
            && (prologue == Prologue::None || prologue == self.prologue)
            && (prologue.is_guarded() || self.suits(wanted.is_suspended))
    }
}

impl Cache {
    /// All variants of the block at `start`.
    fn variants(&self, start: u64) -> impl Iterator<Item = u32> {
        self.index.all(start, &self.fragments).filter(|&number| !self.fragments[number as usize].is_step)
    }

    pub(super) fn variant(&self, wanted: Wanted) -> Option<u32> {
        self.variants(wanted.start).find(|&number| self.fragments[number as usize].serves(wanted))
    }

    /// Any variant whose body a thread may run.
    fn any_variant(&self, start: u64, is_suspended: bool) -> Option<u32> {
        self.variants(start).find(|&number| self.fragments[number as usize].suits(is_suspended))
    }

    /// Returns the wanted variant, and translates it if necessary.
    fn need(&mut self, sources: &Sources<'_, impl Host, impl Tool>, wanted: Wanted) -> Result<u32, Error> {
        match self.variant(wanted) {
            Some(number) => Ok(number),
            None => self.translate(sources, wanted, false),
        }
    }

    /// Returns where a thread continues that comes from the dispatcher.
    pub(crate) fn enter(
        &mut self,
        sources: &Sources<'_, impl Host, impl Tool>,
        start: u64,
        is_suspended: bool,
    ) -> Result<EntryPoint, Error> {
        let number = match self.any_variant(start, is_suspended) {
            Some(number) => number,
            None => self.translate(sources, Wanted::body(start, is_suspended), false)?,
        };
        Ok(self.entry_point(number))
    }

    /// Like [`Self::enter`], with block `number` as the first choice.
    fn enter_at(
        &mut self,
        sources: &Sources<'_, impl Host, impl Tool>,
        number: u32,
        is_suspended: bool,
    ) -> Result<EntryPoint, Error> {
        let fragment = &self.fragments[number as usize];
        if fragment.suits(is_suspended) {
            Ok(self.entry_point(number))
        } else {
            self.enter(sources, fragment.start, is_suspended)
        }
    }

    /// Like [`Self::enter`], after an indirect branch has found no pad. Adds one, with this `prologue`.
    pub(crate) fn look_up(
        &mut self,
        sources: &Sources<'_, impl Host, impl Tool>,
        start: u64,
        prologue: Prologue,
        is_suspended: bool,
    ) -> Result<EntryPoint, Error> {
        let number = self.need(sources, Wanted { prologue, ..Wanted::body(start, is_suspended) })?;
        self.add_pad(number);
        self.enter_at(sources, number, is_suspended)
    }

    /// Like [`Self::enter`], after a thread has left through `exit`. Links the exit, unless it needs a new variant and is
    /// not hot yet.
    pub(crate) fn follow(
        &mut self,
        sources: &Sources<'_, impl Host, impl Tool>,
        exit: u32,
        is_suspended: bool,
    ) -> Result<EntryPoint, Error> {
        let mut wanted = Wanted { is_suspended, ..Wanted::by(&self.exits[exit as usize].out) };
        if let Some(other) = self.any_variant(wanted.start, is_suspended)
            && self.variant(wanted).is_none()
        {
            let taken = &mut self.exits[exit as usize].taken;
            if *taken < HOT_EXIT_COUNT {
                *taken += 1;
                return Ok(self.entry_point(other));
            }
            if self.variants(wanted.start).count() >= VARIANTS_MAX {
                wanted.spilled = GprSet::NONE;
            }
        }
        let number = self.need(sources, wanted)?;
        self.link(exit, number);
        self.enter_at(sources, number, is_suspended)
    }
}
