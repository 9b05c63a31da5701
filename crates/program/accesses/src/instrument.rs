//! Decides which code is inserted before each instruction, and prepares each thread's memory for it.

use crate::atomics::AtomicAccess;
use crate::check::{self, CheckOptions, CheckedBytes};
use crate::classify::{self, MemoryOperand, memory_operands};
use crate::descriptor::{Class, Descriptor, Kind};
use crate::layout::{
    self, INDEX_MASK, LINE_BITS, LOCKED_LOG, LOCKED_LOG_END, LOG, LOG_END, RECENT_KEYS, RESERVE, ones, tool, word,
};
use crate::plan::{self, Decision};
use crate::routines::{self, rep_stos};
use crate::tables::HASH_MULTIPLIER;
use crate::{Accesses, BmiLevel, PREFETCHED_LINES, Sink, calls, evaluate, filter, masked, segment};
use iced_x86::{MemorySize, OpAccess, OpKind, Register, UsedMemory};
use relive_dbi::{
    Access, CleanCall, DecodedBlock, Flow, Gpr, Inserter, Operand, Reserve, RoutineWriter, Site, Tool, ToolMemory,
};

impl<S: Sink> Accesses<'_, S> {
    fn count(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        let counted = self.counted.iter().position(|&ip| ip == site.ip());
        if let Some((number, register)) = counted.and_then(|number| Some((number, insert.scratch()?))) {
            let code = insert.code();
            code.load(register, tool(word::PASSES + number));
            code.lea(register, Operand::at(register, 1));
            code.store(tool(word::PASSES + number), register);
            insert.give_back(register);
        }
    }

    pub(crate) fn check_options(&self) -> CheckOptions {
        CheckOptions { bits: self.processor.bits, exact: self.exact }
    }

    /// Emits a check for `wanted`, unless it is empty.
    pub(crate) fn check(
        &self,
        ip: u64,
        insert: &mut Inserter<'_, '_>,
        operand: &MemoryOperand<'_>,
        mut wanted: CheckedBytes,
    ) {
        if wanted.span != 0 {
            let gap = wanted.span.trailing_zeros();
            wanted.span >>= gap;
            wanted.offset += gap as i32;
            if self.exact {
                filter::insert(insert, ip, operand, wanted);
            } else {
                check::insert(self.check_options(), insert, operand, wanted, None);
            }
        }
    }

    /// Emits a check for a read of the byte at rdi.
    fn check_argument(&self, ip: u64, insert: &mut Inserter<'_, '_>) {
        let memory =
            UsedMemory::new(Register::DS, Register::RDI, Register::None, 1, 0, MemorySize::UInt8, OpAccess::Read);
        let access = Access::new(&memory).expect("the operand is read");
        let operand = MemoryOperand { access, what: Descriptor::new(Class::Plain, Kind::Read, 1) };
        insert.read(Gpr::RDI);
        self.check(ip, insert, &operand, CheckedBytes { kind: Kind::Read, offset: 0, span: 1, aligned: false });
    }
}

impl<S: Sink> Tool for Accesses<'_, S> {
    fn analyze_block(&self, block: &mut DecodedBlock<'_>) {
        if !self.exact && !self.sink.is_single_threaded() {
            plan::survey(block, self);
        }
    }

    fn precede(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        if site.is_client_request() || self.sink.is_hooked(site.ip()) {
            // A scratch register might be an argument that the function ignores and the hook needs.
            let what = Descriptor::new(Class::Hook, Kind::Read, 0).pack();
            for (offset, half) in [(0, what as u32), (4, (what >> 32) as u32)] {
                let slot = Operand::area(relive_dbi::tool_offset(word::WHAT) as usize + offset);
                insert.code().store_immediate(slot, half);
            }
            insert.clean_call();
        }
    }

    fn instrument(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        let ip = site.ip();
        self.count(site, insert);
        if self.sink.reads_argument(ip) {
            self.check_argument(ip, insert);
        }
        if !self.sink.is_single_threaded() {
            calls::insert(&self.sink, site, insert);
        }
        if self.sink.is_single_threaded() && !site.is_locked() {
            return;
        }
        let is_observed = self.sink.observes(ip);
        let decision = Decision::of(site.note());
        if (is_observed || site.is_locked() || self.exact)
            && !decision.skips(0)
            && let Some((operand, atomicity)) = self.atomic_operand(site)
        {
            return self.check_atomic(ip, insert, &operand, atomicity);
        }
        if !is_observed || site.flow() == Flow::IndirectJump && !self.sink.observes_jump(ip) {
            return;
        }
        let reads = self.sink.observes_reads(ip);
        for (number, operand) in memory_operands(site).enumerate() {
            let kind = operand.what.kind;
            if kind == Kind::Read && !reads {
                continue;
            }
            match operand.plain_bytes() {
                Some(_) if decision.skips(number) => {}
                Some(bytes) if decision.is_led_by(number) => {
                    let aligned = classify::is_aligned(site.instruction())
                        && (decision.offset, decision.read | decision.written) == (0, ones(bytes));
                    for (kind, span) in [(Kind::Write, decision.written), (Kind::Read, decision.read)] {
                        self.check(ip, insert, &operand, CheckedBytes { kind, offset: decision.offset, span, aligned });
                    }
                }
                Some(bytes) if bytes > 32 && kind != Kind::Locked => {
                    let second = CheckedBytes { kind, offset: 32, span: ones(bytes - 32), aligned: false };
                    self.check(ip, insert, &operand, CheckedBytes { offset: 0, span: ones(32), ..second });
                    self.check(ip, insert, &operand, second);
                }
                Some(bytes) => {
                    let wanted = CheckedBytes { kind, offset: 0, span: ones(bytes), aligned: false };
                    self.check(ip, insert, &operand, wanted);
                    if kind == Kind::Locked && !self.exact && !self.sink.is_single_threaded() {
                        self.check(ip, insert, &operand, CheckedBytes { kind: Kind::Read, ..wanted });
                    }
                }
                // One clean call evaluates all operands of a string instruction.
                None if operand.what.class == Class::String && !classify::is_source(site, &operand) => {}
                None if self.processor.bits != BmiLevel::Plain && masked::supports(operand.what) => {
                    masked::insert(self.processor.bits, insert, &operand);
                }
                None if rep_stos::supports(self.check_options(), operand.what) => {
                    rep_stos::insert(insert, operand.what);
                }
                None => check::insert_clean_call(insert, &operand, byte_mask(site, operand.what.class)),
            }
        }
    }

    fn routines(&self, write: &mut RoutineWriter<'_, '_>) {
        routines::write(write, self.check_options());
    }

    fn reserve(&self) -> Reserve {
        RESERVE
    }

    fn attach(&self, memory: &mut ToolMemory<'_>) {
        let at = |offset: isize| offset as u64;
        let address = memory.address();
        let [special, filter, contested] = self.tables.addresses();
        let metadata = self.sink.line_metadata().filter(|_| !self.exact);
        let words = [
            (word::MASK, INDEX_MASK),
            (word::BYTE_MASK, check::byte_mask(self.processor.bits)),
            (word::LOG_NEXT, address.wrapping_add(at(LOG))),
            (word::LOG_END, address.wrapping_add(at(LOG) + self.log_lines.min(at(LOG_END - LOG) / 8) * 8)),
            (word::LOCKED_NEXT, address.wrapping_add(at(LOCKED_LOG))),
            (word::LOCKED_END, address.wrapping_add(at(LOCKED_LOG_END))),
            (word::VARIABLES, self.sink.variables().unwrap_or(0)),
            (word::SPECIAL, special),
            (word::FILTER, filter),
            (word::SPREAD, HASH_MULTIPLIER),
            (word::CONTESTED, contested),
            (word::RECENT, address.wrapping_add(at(RECENT_KEYS))),
            (word::METADATA, metadata.map_or(0, |metadata| metadata.start)),
            (word::METADATA_MASK, metadata.map_or(0, |metadata| (metadata.bytes - 1) & !ones(LINE_BITS))),
            (word::PREFETCH_END, metadata.map_or(0, |_| address.wrapping_add(at(LOG) + PREFETCHED_LINES * 8))),
        ];
        for (word, value) in words {
            memory.set_word(word, value);
        }
        calls::attach(memory, &self.sink.library());
        segment::forget_plain(memory);
        if self.exact {
            filter::refresh(memory, &self.watched);
        }
        for number in 0..word::SPAN_COUNT {
            memory.set_word(word::SPANS + number, ones(layout::span_bytes(number)));
        }
        for (n, element) in [2, 4, 8].into_iter().enumerate() {
            memory.set_word(word::ELEMENTS + n, u64::MAX / ones(element));
        }
    }

    fn quick_call(&self, memory: &ToolMemory<'_>) {
        self.sink.atomic(&AtomicAccess::of_key(memory.word(word::KEY), memory.word(word::ADDRESS)));
    }

    fn clean_call(&self, call: &mut CleanCall<'_>) {
        evaluate::clean_call(self, call);
    }
}

/// Returns the register whose bytes' sign bits select the accessed bytes, if the instruction has one.
fn byte_mask(site: &Site<'_>, class: Class) -> Option<Register> {
    let instruction = site.instruction();
    let registers = (0..instruction.op_count()).filter(|&n| instruction.op_kind(n) == OpKind::Register);
    // `maskmovdqu` and its variants take the data first and the mask second.
    (class == Class::Span).then(|| registers.map(|n| instruction.op_register(n)).next_back()).flatten()
}
