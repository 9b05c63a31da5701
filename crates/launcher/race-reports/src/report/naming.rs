//! Symbolizes a raw report. There is one function for each type of the raw model.

use super::{Access, Block, Lock, Object, Options, Origin, Race, Sync, Thread};
use crate::classify::{Class, Classifier, LoadUse};
use crate::raw::{
    AccessKind, NO_THREAD, RaceKind, RawAccess, RawBlock, RawLock, RawOrigin, RawRace, RawReport, RawSync, RawThread,
};
use relive_debuginfo::frames::{is_system, user_frame};
use relive_debuginfo::names::{Frame, Local, Symbols, Typed};
use relive_debuginfo::stacks::RawStack;

/// Symbolizes all threads. The creation stack of a thread in another image is symbolized with that image's modules.
pub(super) fn threads(namers: &[Namer<'_>]) -> Vec<Thread> {
    let Some((all, images)) = namers.split_first() else { return Vec::new() };
    let thread = |raw: &RawThread| {
        let in_image = |image: &Namer<'_>| {
            let in_image = image.raw.threads.iter().find(|in_image| in_image.number == raw.number)?;
            Some(image.calls(&in_image.created))
        };
        let created = images.iter().find_map(in_image);
        let thread = all.thread(raw);
        created.map_or(thread.clone(), |created| Thread { created, ..thread })
    };
    all.raw.threads.iter().map(thread).collect()
}

/// Symbolizes the raw report of one image.
pub(super) struct Namer<'a> {
    raw: &'a RawReport,
    classifier: Classifier<'a>,
}

impl<'a> Namer<'a> {
    pub(super) fn new(raw: &'a RawReport, options: &'a Options) -> Self {
        Self { raw, classifier: Classifier::of_whole(&raw.modules, options) }
    }

    fn symbols(&self) -> &Symbols {
        &self.classifier.symbols
    }

    pub(super) fn advice(&self) -> Vec<String> {
        self.symbols().advice()
    }

    pub(super) fn races(&self) -> impl Iterator<Item = Race> {
        self.raw.races.iter().map(|race| self.race(race))
    }

    fn thread(&self, raw: &RawThread) -> Thread {
        Thread {
            number: raw.number,
            name: raw.name.clone(),
            label: raw.label.clone(),
            creator: known(raw.creator),
            created: self.calls(&raw.created),
        }
    }

    fn race(&self, raw: &RawRace) -> Race {
        let object = self.object(raw);
        let mut accesses = [&raw.accesses[0], &raw.accesses[1]].map(|access| self.access(access));
        // Other objects are variables, whose types are already known.
        let mut typed = Typed::default();
        // gcc passes the shared scalars of a parallel region in a struct without a name, on the stack.
        let is_passed =
            matches!(object, Object::Stack { local: None, .. }) && accesses.iter().all(Access::is_in_region);
        if is_passed || matches!(object, Object::Heap(_) | Object::Unknown) {
            let types = [0, 1].map(|which| {
                // For an access made by a call, `pc` is the return address, and the instruction there accesses
                // something else.
                let access = raw.accesses[which].stack.exact.contains(&0).then_some(&mut accesses[which])?;
                let within = raw.address.checked_sub(access.address).filter(|within| *within < access.size)?;
                let typed = self.symbols().by_type(access.pc, access.size, within)?;
                access.typed_atomic = raw.kind == RaceKind::Data && typed.is_atomic;
                Some(typed)
            });
            typed = types.into_iter().flatten().next().unwrap_or_default();
        }
        Race {
            kind: raw.kind,
            certainty: raw.certainty,
            address: raw.address,
            bytes: raw.bytes,
            lines: raw.racing_lines(),
            object,
            member: if is_passed { typed.path.strip_prefix('.').map(str::to_owned) } else { typed.member },
            scalar: typed.scalar,
            count: raw.count,
            lacking: raw.lacking.clone(),
            is_on_variable: raw.is_on_variable,
            has_two_writes: accesses.iter().all(|access| access.kind == AccessKind::Write),
            accesses,
            completion: raw.completion.as_ref().map(|origin| self.origin(origin)),
            ..Race::default()
        }
    }

    fn access(&self, raw: &RawAccess) -> Access {
        let mut stack = self.symbols().stack(&raw.stack);
        // At the syscall level `free` is seen at its entry. Without that frame, a `race_top` rule means the same at each level.
        if raw.kind == AccessKind::Free
            && let [top, _, ..] = &stack[..]
            && top.function_offset == Some(0)
            && is_system(top)
        {
            stack.remove(0);
        }
        let pc = raw.stack.addresses.first().copied().unwrap_or(0);
        let is_move = matches!(raw.kind, AccessKind::Read | AccessKind::Write) && raw.stack.exact.contains(&0);
        let class = if is_move {
            self.classifier.classify(self.classifier.exchange_of(pc).unwrap_or(pc))
        } else {
            Class::Plain
        };
        let is_open_load = raw.kind == AccessKind::Read && (class.lacks().is_some() || class.lacks_lines());
        Access {
            thread: raw.thread,
            event: raw.event,
            pc,
            count_since_event: raw.count_since_event,
            kind: raw.kind,
            typed_atomic: false,
            class,
            load_use: if is_open_load { self.classifier.load_use(pc) } else { LoadUse::Data },
            is_cpp: is_move && self.classifier.is_cpp(pc),
            lacks_source: user_frame(&stack).and_then(|frame| self.classifier.source_line(frame)).is_none(),
            address: raw.address,
            size: raw.size,
            value: raw.value,
            content: raw.content.clone(),
            setting: raw.setting,
            stack,
            locks: raw.locks.iter().map(|lock| self.lock(lock)).collect(),
            before: raw.before.as_ref().map(|sync| self.sync(sync)),
            after: raw.after.as_ref().map(|sync| self.sync(sync)),
        }
    }

    fn lock(&self, raw: &RawLock) -> Lock {
        let taken = self.calls(&raw.stack);
        Lock { address: raw.address, name: self.variable(raw.address), shared: raw.shared, taken }
    }

    fn sync(&self, raw: &RawSync) -> Sync {
        /// Smaller numbers identify internal libc state, which has no address.
        const FIRST_ADDRESS: u64 = 4096;
        let RawSync { event, operation, object } = raw;
        let object = if *object < FIRST_ADDRESS { 0 } else { *object };
        Sync { event: *event, operation: operation.clone(), object, name: self.variable(object) }
    }

    fn variable(&self, address: u64) -> Option<String> {
        self.symbols().global(address)?.name
    }

    fn calls(&self, stack: &RawStack) -> Vec<Frame> {
        self.symbols().stack(stack)
    }

    fn object(&self, race: &RawRace) -> Object {
        if let Some(block) = &race.block {
            return Object::Heap(self.block(block));
        }
        if let Some(owner) = self.tls_owner(race) {
            let variable = self.symbols().thread_local(owner.thread_pointer, race.address);
            return Object::ThreadLocal { thread: owner.number, variable };
        }
        if let Some(owner) = self.stack_owner(race) {
            return Object::Stack { thread: owner.number, local: self.local(race, owner.number) };
        }
        self.symbols().global(race.address).map_or(Object::Unknown, Object::Global)
    }

    /// The thread whose stack contains the racing bytes. If several threads used that stack in turn, prefers one that
    /// takes part in the race or created one that does.
    fn stack_owner(&self, race: &RawRace) -> Option<&'a RawThread> {
        self.one_of(race, &|thread| (thread.stack[0]..thread.stack[1]).contains(&race.address))
    }

    /// The thread whose static TLS contains the racing bytes. glibc puts it directly below the thread pointer, which
    /// for all threads but the first is at the top of the stack.
    fn tls_owner(&self, race: &RawRace) -> Option<&'a RawThread> {
        /// A generous upper bound on static TLS, which avoids querying all files for each race.
        const STATIC_TLS_BYTES_MAX: u64 = 1 << 16;
        let below = |thread: &RawThread| thread.thread_pointer.checked_sub(race.address).filter(|&below| below > 0);
        self.one_of(race, &|thread| {
            below(thread)
                .is_some_and(|below| below <= STATIC_TLS_BYTES_MAX && below <= self.symbols().static_tls_bytes())
        })
    }

    fn one_of(&self, race: &RawRace, has: &dyn Fn(&RawThread) -> bool) -> Option<&'a RawThread> {
        let party = |number| race.accesses.iter().any(|access| access.thread == number);
        let creator = |number| self.raw.threads.iter().any(|thread| party(thread.number) && thread.creator == number);
        let holders = || self.raw.threads.iter().filter(|thread| has(thread));
        let near = holders().find(|thread| party(thread.number));
        near.or_else(|| holders().find(|thread| creator(thread.number))).or_else(|| holders().next())
    }

    fn origin(&self, raw: &RawOrigin) -> Origin {
        Origin { thread: known(raw.thread), stack: self.calls(&raw.stack) }
    }

    fn block(&self, raw: &RawBlock) -> Block {
        Block {
            start: raw.start,
            size: raw.size,
            allocated: self.origin(&raw.allocated),
            freed: raw.freed.as_ref().map(|freed| self.origin(freed)),
        }
    }

    /// The variable on the stack of `owner`. Its frame is in a known stack of that thread: that of its own access, or
    /// that at its creation of a racing thread, to which it passed the address.
    fn local(&self, race: &RawRace, owner: u32) -> Option<Local> {
        let own = race.accesses.iter().filter(|access| access.thread == owner).map(|access| &access.stack);
        let parties = race.accesses.iter().map(|access| access.thread);
        let parties = parties.filter_map(|number| self.raw.threads.iter().find(|thread| thread.number == number));
        let created = parties.filter(|thread| thread.creator == owner).map(|thread| &thread.created);
        let mut stacks = own.chain(created);
        stacks.find_map(|stack| self.symbols().local(stack, race.address))
    }
}

fn known(thread: u32) -> Option<u32> {
    (thread != NO_THREAD).then_some(thread)
}
