//! Applies the edges of atomic instructions as they run: a store to a variable releases, and a load acquires.
//!
//! The detection pass may miss an edge, which only makes the identification pass look at more bytes. It logs an atomic
//! access as a read, which races with a plain store and with a free, but not with another atomic access. `mixed.rs` finds
//! its races with plain loads.
//!
//! In a serial replay no other thread stores during a run. A repeated load therefore has nothing new to acquire and
//! passes its inline check, provided that the log is drained at the end of each run.

use super::{Detector, Suspects};
use crate::atomics::{self, Atomics, LAST_LOAD, LastLoad};
use crate::openmp::Direction;
use crate::spinning::signal_progress;
use crate::{Pass, access_tool, single_threaded};
use core::ops::Range;
use relive_accesses::Kind;
use relive_accesses::atomics::AtomicAccess;
use relive_happens_before::{Line, split_lines};
use relive_rt::state::control;
use relive_rt::state::thread::{self, Thread};
use relive_trace::control::flag;
use relive_trace::races::queries::{Meaning, Traits};
use relive_trace::races::word;

fn bytes_of(access: &AtomicAccess) -> Range<u64> {
    access.address..access.address.saturating_add(access.bytes.into())
}

/// Whether the access copies a vector. Compilers do that with any two neighbouring members, and no hand-made lock relies on it.
fn is_vector_copy(atomics: &Atomics, access: &AtomicAccess) -> bool {
    access.bytes == 16
        && access.kind != Kind::Locked
        && atomics.instructions.about(access.ip).meaning != Meaning::Ordering
}

/// Whether each load gets the value of the last store that the detector has seen. In a parallel or a driven replay another
/// thread may yet load an earlier one, or have loaded it and not acquired yet.
fn knows_values(thread: &Thread) -> bool {
    thread.serial.is_on() && !control::has_flag(flag::DRIVEN)
}

impl Detector {
    /// Handles an access of `thread` that may synchronise, before it executes.
    #[inline]
    pub(crate) fn atomic(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess) {
        let (me, range) = (thread.index.get(), bytes_of(access));
        let _entry = self.entry_lock.enter(me);
        if access.is_declared && atomics.variables.define(&range) && self.pass == Pass::Detect {
            self.defined(thread, &range);
        }
        if single_threaded::has_one_thread() || self.openmp.is_inside(me) {
            return;
        }
        if !access.is_declared && (!atomics.variables.overlaps(&range) || is_vector_copy(atomics, access)) {
            return self.log(access, access.kind);
        }
        if self.pass == Pass::Identify {
            atomics::acquire_pending(me, &self.clocks);
        }
        let traits = atomics.instructions.about(access.ip).traits;
        if traits.has(Traits::ON_PLAIN_TYPE) {
            self.define_mixed(me, &range);
        } else if access.kind == Kind::Read && self.mixed.overlaps(&range) && atomics.is_plain_load(access.ip, &range) {
            return self.log_plain_read(atomics, thread, access);
        } else if access.kind == Kind::Read && traits.has(Traits::UNKNOWN_LOAD) {
            atomics.unknown_loads.note(access.address, access.bytes);
        }
        let meaning = atomics.meaning_for(me, access.ip, &range);
        let kind = if traits.has(Traits::ONLY_STORES) { Kind::Write } else { access.kind };
        let orders = meaning != Meaning::Relaxed;
        let direction = Direction { acquires: orders && kind != Kind::Write, releases: orders && kind != Kind::Read };
        self.synchronise_chunk(me, access.address, direction, || match kind {
            Kind::Write if !orders => self.store_relaxed(atomics, thread, access),
            _ if !orders => self.log_read(atomics, thread, access),
            _ if access_tool::is_of_cxx_runtime(access.ip) => self.count_reference(atomics, thread, access),
            Kind::Read => self.load(atomics, thread, access),
            Kind::Write => self.store(atomics, thread, access, meaning),
            Kind::Locked => self.update(atomics, thread, access, traits),
        });
    }

    /// A read-modify-write passes on what the variable has released, whatever its own order is.
    fn update(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess, traits: Traits) {
        let me = thread.index.get();
        let is_exact = knows_values(thread) && !atomics.is_futex_word(&bytes_of(access));
        self.log_as_read(me, access, true);
        self.submit_before_release(thread, access);
        atomics.variables.each(&bytes_of(access), |variable| {
            if is_exact && traits.has(Traits::ONLY_ACQUIRES) {
                self.clocks.acquire_in_place(me, variable.start);
            } else if is_exact && traits.has(Traits::ONLY_RELEASES) {
                self.clocks.release(me, variable.start);
            } else {
                self.clocks.acquire_release(me, variable.start);
            }
        });
        if is_exact && traits.has(Traits::ONLY_ACQUIRES) {
            // No release stands between this segment and the next.
            self.repeated_releases.lock().clear();
        }
        if self.pass == Pass::Identify && !thread.serial.is_on() {
            self.load(atomics, thread, access);
        }
    }

    /// A load of a relaxed store's value acquires nothing. In C++11 it still does if the same thread has released, and
    /// the detector grants that to any thread which has acquired the release.
    fn store_relaxed(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess) {
        let (me, range) = (thread.index.get(), bytes_of(access));
        atomics.variables.each(&range, |variable| {
            if knows_values(thread) && variable == range && self.clocks.has_news(me, variable.start) {
                self.clocks.forget(variable.start);
            }
        });
        self.log_read(atomics, thread, access);
    }

    fn defined(&self, thread: &Thread, variable: &Range<u64>) {
        if let Some(suspects) = &self.suspects {
            suspects.defined(variable);
        }
        // In a parallel replay a load can overtake the definition, so the next pass must know the variable beforehand.
        if !thread.serial.is_on() && !single_threaded::has_one_thread() {
            self.gather(|found| self.variable(word::VARIABLE, variable, found));
        }
    }

    #[inline]
    fn log(&self, access: &AtomicAccess, kind: Kind) {
        if self.pass == Pass::Detect {
            access_tool::with_access_log(|segment| segment.log_atomic(access, kind));
        }
    }

    fn has_news(&self, atomics: &Atomics, me: u32, access: &AtomicAccess) -> bool {
        let mut has_news = false;
        atomics.variables.each(&bytes_of(access), |variable| has_news |= self.clocks.has_news(me, variable.start));
        has_news
    }

    /// Logs an atomic access. Its shadow bits are set only if a later load of these bytes `may_repeat` unseen.
    #[inline]
    fn log_as_read(&self, me: u32, access: &AtomicAccess, may_repeat: bool) {
        if self.pass == Pass::Detect && self.mixed.overlaps(&bytes_of(access)) {
            self.log_mixed(me, access, &bytes_of(access), may_repeat);
        } else {
            self.log_unmixed(me, access, may_repeat);
        }
    }

    #[inline]
    fn log_unmixed(&self, me: u32, access: &AtomicAccess, may_repeat: bool) {
        if self.pass == Pass::Identify {
            return signal_progress();
        }
        if may_repeat {
            return self.log(access, Kind::Read);
        }
        self.touched_range(me, &bytes_of(access));
        for (number, read) in split_lines(bytes_of(access)) {
            self.clocks.with_current(me, |clock| self.check_lines(clock, &[Line { number, read, written: 0 }], None));
        }
    }

    /// Whether a later load of the access's bytes in this run could acquire nothing.
    fn may_repeat(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess) -> bool {
        self.pass == Pass::Detect && thread.serial.is_on() && !self.has_news(atomics, thread.index.get(), access)
    }

    /// Logs an atomic access that has acquired nothing.
    fn log_read(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess) {
        // An instruction that is always passed to the detector gains nothing from shadow bits.
        let is_always_passed = access.is_declared && self.mixed.overlaps(&bytes_of(access));
        let may_repeat = !is_always_passed && self.may_repeat(atomics, thread, access);
        self.log_as_read(thread.index.get(), access, may_repeat);
    }

    /// Logs a plain load of a mixed variable.
    fn log_plain_read(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess) {
        LAST_LOAD.of(thread).set(LastLoad { ip: access.ip, start: access.address, ..LastLoad::default() });
        self.log_unmixed(thread.index.get(), access, self.may_repeat(atomics, thread, access));
    }

    fn load(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess) {
        let me = thread.index.get();
        let pending_bytes = if self.pass == Pass::Identify { access.bytes.into() } else { 0 };
        let load = LastLoad { ip: access.ip, start: access.address, pending_bytes, ..LastLoad::default() };
        LAST_LOAD.of(thread).set(load);
        if self.pass == Pass::Identify {
            signal_progress();
            return access_tool::end_skipping();
        }
        atomics.variables.each(&bytes_of(access), |variable| {
            let ended = self.clocks.acquire(me, variable.start);
            if ended.is_some() {
                LAST_LOAD.of(thread).set(LastLoad { has_acquired: true, ..load });
                // A load may race with the plain update that it acquires, so it also belongs to the segment that ends.
                if atomics.updated.lock().contains_key(&access.address) {
                    self.log_as_read(me, access, true);
                }
            }
            self.ended(ended);
        });
        self.log_as_read(me, access, thread.serial.is_on());
    }

    /// An atomic store replaces what the variable has released. A plain one adds to it, because hand-made locks rely on that.
    fn store(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess, meaning: Meaning) {
        let (me, range) = (thread.index.get(), bytes_of(access));
        let is_update = self.pass == Pass::Detect && !access.is_declared && self.check_update(atomics, thread, access);
        if meaning == Meaning::Plain || is_update {
            self.log(access, Kind::Write);
        } else {
            self.log_as_read(me, access, true);
        }
        self.submit_before_release(thread, access);
        let replaces = access.is_declared && knows_values(thread);
        atomics.variables.each(&range, |variable| {
            if replaces && range.start <= variable.start && variable.end <= range.end {
                self.clocks.store(me, variable.start);
            } else {
                self.clocks.release(me, variable.start);
            }
        });
    }

    /// Returns whether a store completes a plain read-modify-write. If its own load has acquired something, the history
    /// cannot tell whether it races, so the identification pass gets its bytes.
    fn check_update(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess) -> bool {
        let load = Some(LAST_LOAD.of(thread).take()).filter(|load| load.start == access.address);
        if !atomics.instructions.is_update(load.map(|load| load.ip), access.ip) {
            return false;
        }
        atomics.updated.lock().insert(access.address, ());
        // In a parallel replay, other threads may have acted since the load.
        if load.is_some_and(|load| load.has_acquired) || !thread.serial.is_on() {
            self.gather(|found| {
                for (line, bytes) in split_lines(bytes_of(access)) {
                    self.report_bytes(line, bytes, found);
                    self.periods.may_always_race(line, found);
                }
            });
        }
        true
    }

    /// Submits the segment that `access` ends.
    fn submit_before_release(&self, thread: &Thread, access: &AtomicAccess) {
        let me = thread.index.get();
        // A driven replay does not report the ends of its runs, and OpenMP's tasks change within one.
        let knows_runs = thread.serial.is_on() && !control::has_flag(flag::DRIVEN) && !self.openmp.is_used();
        if self.pass == Pass::Identify || !knows_runs {
            return self.submit(me);
        }
        self.submit_with(me, |clock| {
            let first = self.repeated_releases.lock().first_segment(bytes_of(access), clock.epoch());
            if first == clock.epoch() { self.check(clock) } else { self.check(&clock.backdated(first.time())) }
        });
    }

    /// Handles an access of the C++ runtime to a variable, which is a reference count. Each change releases, but only the
    /// last owner acquires. Otherwise all threads that use a stream would be ordered through the counts of its locale.
    ///
    /// An owner may also learn that it is the last by a plain load, as those of a `shared_ptr` and a copy-on-write string do.
    fn count_reference(&self, atomics: &Atomics, thread: &Thread, access: &AtomicAccess) {
        let me = thread.index.get();
        self.submit(me);
        if atomics::reference_count(access.address) <= 1 {
            atomics.variables.each(&bytes_of(access), |variable| self.clocks.acquire_in_place(me, variable.start));
        }
        if access.kind == Kind::Locked {
            self.clocks.release(me, access.address);
        }
        // In a parallel replay, the other owners may leave between now and the instruction.
        if self.pass == Pass::Identify && !thread.serial.is_on() {
            let (ip, start, pending_bytes) = (access.ip, access.address, access.bytes.into());
            LAST_LOAD.of(thread).set(LastLoad { ip, start, pending_bytes, is_count: true, has_acquired: false });
        }
    }

    /// Applies the edges of `membarrier`, if [`Self::run_ends`] has submitted the accesses of the other threads.
    pub(super) fn fence_all_threads(&self, me: u32) {
        if atomics::get().is_some() && !control::has_flag(flag::DRIVEN) {
            self.flush(me);
            self.repeated_releases.lock().clear();
            self.clocks.fence_all(me);
        }
    }

    /// Handles the end of the calling thread's run in a serial replay. Runs natively.
    pub(crate) fn run_ends(&self) {
        let Some(thread) = atomics::get().and(thread::current_if_known()) else { return };
        let me = thread.index.get();
        let _entry = self.entry_lock.enter(me);
        atomics::acquire_pending(me, &self.clocks);
        if access_tool::touched_lines() > 0 {
            self.submit(me);
            // The thread may wait for long, and would hold the low-water mark back.
            self.clocks.publish(me);
        }
        self.suspects.iter().for_each(Suspects::run_ends);
        self.repeated_releases.lock().clear();
        let period_ends = !self.openmp.is_used() && self.periods.run_ends(self.clocks.current(me).epoch());
        if period_ends && self.pass == Pass::Identify {
            access_tool::watch_only(self.periods.lines_of(me));
        }
    }
}
