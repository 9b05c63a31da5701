//! Visits the moments of a chain in their order, and gives each link its stack, locks, variable and value.

use super::follow::{RawChain, RawLink, RawOperation};
use super::layout::Layout;
use super::number::{Number, float_type};
use super::past::{Past, word};
use super::report::{Action, Chain, Computation, End, Link, Operand, Site};
use relive_analyses::logical::Reader;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_checkpoints::operands::operation::Kind;
use relive_checkpoints::position;
use relive_debuginfo::frames;
use relive_debuginfo::names::{Frame, Scalar, ScalarKind, Symbols, base_name};
use relive_debuginfo::stacks::RawStack;
use relive_languages::{JAVA_LIBRARY, Language};
use relive_race_reports::Options;
use relive_race_reports::classify::Classifier;
use relive_trace::control::debugger::Moment;
use relive_trace::recording::Recording;
use std::path::Path;

pub(crate) struct Namer<'a> {
    recording: &'a Recording,
    classifier: Classifier<'a>,
    reader: Option<Reader<'a>>,
}

/// A link with what its moment shows.
struct Visited {
    link: Link,
    scalar: Option<Scalar>,
    /// The bytes that it reads.
    contents: Vec<u8>,
}

/// The index of the innermost frame of the user's code. A stub of the linker has no line, and `_start` is not the user's.
fn users_index(stack: &[Frame]) -> Option<usize> {
    let is_own = |frame: &Frame| !frames::is_system(frame) && frame.function.as_deref() != Some("_start");
    stack.iter().position(|frame| is_own(frame) && frame.line.is_some()).or_else(|| stack.iter().position(is_own))
}

impl<'a> Namer<'a> {
    pub(crate) fn new(
        recording: &'a Recording,
        layout: &Layout,
        options: &'a Options,
        reader: Option<Reader<'a>>,
    ) -> Self {
        Self { recording, classifier: Classifier::new(&layout.code, options), reader }
    }

    pub(crate) fn symbols(&self) -> &Symbols {
        &self.classifier.symbols
    }

    /// gcc may split a function and inline the second part again, which then seems to be called from the first line.
    fn frames_at(&self, address: u64) -> Vec<Frame> {
        let mut frames = self.symbols().positions(address);
        if frames.windows(2).any(|pair| pair[0].function == pair[1].function) {
            frames = self.symbols().frames(address, false);
            frames.dedup_by(|outer, inner| {
                let is_split =
                    outer.function == inner.function && outer.line == inner.declared && outer.line != inner.line;
                inner.inlined &= !is_split || outer.inlined;
                is_split
            });
        }
        frames
    }

    /// The frames of `stack`, and for each the index of its address.
    fn frames(&self, stack: &RawStack) -> (Vec<Frame>, Vec<usize>) {
        let of_address = |(index, &address): (usize, &u64)| {
            let frames = self.frames_at(address - u64::from(!stack.exact.contains(&index)));
            frames.into_iter().map(move |frame| (frame, index))
        };
        stack.addresses.iter().enumerate().flat_map(of_address).unzip()
    }

    /// The index in `stack` of the innermost address in the user's code.
    pub(crate) fn users_frame(&self, stack: &RawStack) -> Option<usize> {
        let (frames, indices) = self.frames(stack);
        users_index(&frames).map(|index| indices[index])
    }

    /// The same for the code of a Go test, which the toolchain knows by the names of its files.
    pub(crate) fn test_frame(&self, stack: &RawStack) -> Option<usize> {
        let (frames, indices) = self.frames(stack);
        frames
            .iter()
            .position(|it| it.file.as_ref().is_some_and(|file| file.ends_with("_test.go")))
            .map(|it| indices[it])
    }

    /// Whether the instruction at `address` is the user's, or inlined into the user's code.
    pub(crate) fn is_users(&self, address: u64) -> bool {
        users_index(&self.symbols().positions(address)).is_some()
    }

    /// The user's file and line that have the instruction at `address`.
    pub(crate) fn line(&self, address: u64) -> Option<(String, u32)> {
        let mut frames = self.symbols().positions(address);
        let frame = frames.swap_remove(users_index(&frames)?);
        frame.file.zip(frame.line)
    }

    pub(crate) fn site(&self, past: &mut Past<'_>, at: Moment) -> Result<Site, EngineError> {
        let (step, stack) = past.stack_at(at)?;
        self.present_site(past, &step, &stack)
    }

    /// Like [`Self::site`], but with Java's frames too, which take seconds to read.
    pub(crate) fn whole_site(&self, past: &mut Past<'_>, at: Moment) -> Result<Site, EngineError> {
        let site = self.site(past, at)?;
        let reader = self.reader.as_ref().filter(|_| past.layout.language() == Some(Language::Java));
        let threads = reader.and_then(|it| it.present_threads(&mut past.inspector).ok()).unwrap_or_default();
        let own =
            threads.into_iter().find(|it| it.native.as_ref() == Some(&site.logical_thread) && !it.stack.is_empty());
        let Some(own) = own else { return Ok(site) };
        // The JDK's own libraries lie beside the virtual machine, or one folder up.
        let machine = past.layout.code.iter().find(|it| base_name(it.path()) == JAVA_LIBRARY);
        let folder = machine.and_then(|it| Path::new(it.path()).ancestors().nth(2)).unwrap_or(Path::new("/"));
        let native = site.stack.into_iter().take_while(|frame| frame.module.is_some());
        let mut stack: Vec<Frame> = native.collect();
        for frame in &mut stack {
            frame.is_standard |= frame.module.as_ref().is_some_and(|it| Path::new(it).starts_with(folder));
        }
        stack.extend(own.stack);
        let place = stack[users_index(&stack).unwrap_or(0)].clone();
        let source = if place == site.place { site.source } else { frames::source_line(&place) };
        Ok(Site { source, place, stack, logical_thread: own.name, ..site })
    }

    fn present_site(&self, past: &mut Past<'_>, step: &Step, raw: &RawStack) -> Result<Site, EngineError> {
        let thread = self.recording.name(step.thread);
        let (logical_thread, mut stack) = match &self.reader {
            Some(reader) if reader.has_own_frames() => {
                reader.running(&mut past.inspector).map(|it| (it.name, it.stack))?
            }
            _ => (format!("thread {thread}"), self.frames(raw).0),
        };
        for frame in &mut stack {
            frame.function = frames::name_in_source(frame);
        }
        let place = stack.get(users_index(&stack).unwrap_or(0)).cloned().unwrap_or_default();
        let has_unit = place.module.is_some() && !past.layout.is_go();
        let lock_name = |address: u64| match self.variable(raw, address) {
            Some((name, _)) => frames::without_private_members(&name),
            None => format!("{address:#x}"),
        };
        Ok(Site {
            rank: self.recording.manifest.mpi.as_ref().map(|it| it.rank),
            process: self.recording.process_of(step.thread).map_or(0, |it| it.index),
            thread,
            logical_thread,
            position: position::format(step.at),
            source: if has_unit { self.classifier.source_line(&place) } else { frames::source_line(&place) },
            locks: past.inspector.locks(step.thread)?.iter().map(|claim| lock_name(claim.object)).collect(),
            stack,
            place,
        })
    }

    fn variable(&self, stack: &RawStack, address: u64) -> Option<(String, Option<Scalar>)> {
        if let Some(global) = self.symbols().global(address) {
            let unnamed = Frame { module: Some(global.module), offset: global.offset, ..Frame::default() };
            return Some((global.name.unwrap_or_else(|| frames::module_offset(&unnamed)), global.scalar));
        }
        self.symbols().local(stack, address).map(|local| (local.name, local.scalar))
    }

    /// The type and member that the instruction of `step` accesses at `address`.
    fn member(&self, step: &Step, address: u64) -> Option<(String, Option<Scalar>)> {
        let access = step.accesses().into_iter().find(|access| access.slot.range().contains(&address))?;
        let typed = self.symbols().by_type(step.at.ip, access.slot.size, address - access.slot.start)?;
        if typed.is_disputed {
            return None;
        }
        // Beyond the end of its type lies either the next element of an array, or the rest of a larger type after a cast.
        let is_relative = step.instruction.memory_base().is_gpr64();
        if is_relative && step.instruction.memory_displacement64().cast_signed() >= typed.object_size.cast_signed() {
            return None;
        }
        let member = typed.member?;
        // Go names the type of a generic function's argument by all of its fields.
        let of_shape = member
            .strip_prefix("go.shape.struct")
            .and_then(|it| it.rsplit_once('}'))
            .map(|(_, path)| format!("struct{path}"));
        Some((of_shape.unwrap_or(member), typed.scalar))
    }

    fn visit(&self, past: &mut Past<'_>, raw: &RawLink) -> Result<Visited, EngineError> {
        let RawLink { action, slot, is_local, .. } = *raw;
        let (step, stack) = past.stack_at(raw.at)?;
        let site = self.present_site(past, &step, &stack)?;
        // Go's runtime moves a stack when that grows.
        let is_local =
            is_local || site.stack.iter().any(|frame| frame.function.as_deref() == Some("runtime.copystack"));
        let mut named = None;
        let mut contents = Vec::new();
        if slot.is_memory() && !matches!(action, Action::Allocated | Action::Freed) {
            named = self.variable(&stack, slot.start);
            if named.is_none() && !is_local && !site.stack.first().is_some_and(frames::is_system_module) {
                named = self.member(&step, slot.start);
            }
            contents = past.inspector.read(slot.start, slot.size as usize)?;
        }
        let (variable, scalar) = named.unzip();
        let scalar = scalar.flatten().filter(|scalar| scalar.offset == 0 && scalar.size == slot.size);
        // A literal that the compiler has put in memory has no name.
        let is_literal = action == Action::Read
            && raw.is_float
            && scalar.is_none()
            && past.layout.is_constant(slot.start)
            && step.instruction.is_ip_rel_memory_operand();
        let action = if is_literal { Action::Set } else { action };
        let address = slot.is_memory().then_some(slot.start);
        Ok(Visited {
            link: Link {
                action,
                site,
                address,
                size: slot.size,
                variable,
                mpi_function: None,
                value: None,
                is_part: false,
                is_local,
                computation: raw.operation.as_ref().map(|it| self.computation(it)),
                call: raw.call.clone(),
                races: false,
            },
            scalar,
            contents,
        })
    }

    /// Describes `raw`. `asked` is the user's name for the value at its start, and that value's type. With an
    /// empty name the type is only a fallback.
    pub(crate) fn chain(
        &self,
        past: &mut Past<'_>,
        raw: &RawChain,
        asked: Option<(&str, Option<Scalar>)>,
    ) -> Result<Chain, EngineError> {
        let mut visited = raw.links.iter().rev().map(|link| self.visit(past, link)).collect::<Result<Vec<_>, _>>()?;
        visited.reverse();
        if let Some((first, (name, scalar))) = visited.first_mut().zip(asked) {
            if name.is_empty() {
                first.scalar = first.scalar.take().or(scalar);
            } else {
                first.link.variable = Some(name.to_owned());
                first.scalar = scalar;
            }
        }
        // The release of a block may lie between a store and its read.
        let mut accesses: Vec<&mut Visited> = visited.iter_mut().filter(|it| it.link.action != Action::Freed).collect();
        for index in 1..accesses.len() {
            if let [read, store] = &mut accesses[index - 1..=index]
                && matches!(store.link.action, Action::Stored | Action::Received)
            {
                share(read, store);
            }
        }
        if let Some(store) = visited.first_mut().filter(|_| raw.end == End::Overrun) {
            // These are the bytes before the store.
            store.contents.clear();
        }
        let received = match raw.links.last().zip(visited.last()) {
            Some((&RawLink { at, slot, after: Some(after), .. }, last)) if past.inspector.is_of_rank() => {
                Some(super::Received {
                    thread: past.inspector.go_to(at)?.thread,
                    steps: [past.inspector.mpi_steps_at(at)?, past.inspector.mpi_steps_at(after)?],
                    address: slot.start,
                    contents: last.contents.clone(),
                    scalar: last.scalar.clone().or(float_type(slot.size).filter(|_| raw.hint.is_float)),
                    hint: raw.hint,
                })
            }
            _ => None,
        };
        let mut links = Vec::new();
        for (Visited { link, scalar, contents }, raw_link) in visited.into_iter().zip(&raw.links) {
            let scalar = scalar.or(float_type(link.size).filter(|_| raw_link.is_float));
            let value = raw_link.value.or(word(&contents));
            let value = value
                .map(|bits| self.text(bits, scalar.as_ref(), link.size, raw.is_pointer && link.computation.is_none()));
            links.push(Link { value, ..link });
        }
        // An interpreter's constants are those of its own bookkeeping, such as its allocator's.
        let is_of_runtime = past.layout.language().is_some_and(Language::is_interpreted)
            && links
                .last()
                .and_then(|link| link.site.stack.first())
                .is_some_and(|frame| frame.is_standard || frames::is_system_module(frame))
            && links.last().is_some_and(|link| link.call.is_none());
        let is_plain = matches!(raw.end, End::Constant | End::Initial | End::Outside);
        let end = if is_of_runtime && is_plain { End::Unknown } else { raw.end };
        Ok(Chain { subject: raw.subject, links, received, end, unwritten: raw.unwritten.map(|slot| (slot, raw.hint)) })
    }

    fn computation(&self, raw: &RawOperation) -> Computation {
        let operand = |&(slot, number): &(Slot, Number)| Operand {
            value: self.text(number.bits, float_type(slot.size).filter(|_| number.is_float).as_ref(), slot.size, false),
            selector: super::value::selector(slot, number.is_float),
        };
        let operands: Vec<Operand> = raw.operands.iter().map(operand).collect();
        let plain = raw.kind.expression(&operands.iter().map(|it| it.value.as_str()).collect::<Vec<_>>());
        let expression = match raw.scaling {
            (1, 0) => plain,
            (1, offset) => format!("{plain} + {offset}"),
            (scale, 0) => format!("{plain} * {scale}"),
            (scale, offset) => format!("{plain} * {scale} + {offset}"),
        };
        Computation {
            expression,
            is_comparison: raw.kind == Kind::Comparison,
            operands,
            followed: raw.choice.map(|it| (it.index, it.rule)),
        }
    }

    fn text(&self, bits: u64, scalar: Option<&Scalar>, size: u64, is_pointer: bool) -> String {
        /// A word without a type is shown as a number if it is smaller than this.
        const NUMBER_MAX: u64 = 1 << 32;
        let is_address = match scalar {
            Some(scalar) => scalar.kind == ScalarKind::Pointer,
            None if size == 8 && is_pointer && self.symbols().global(bits).is_some() => true,
            None => size == 8 && (is_pointer && bits == 0 || bits.cast_signed().unsigned_abs() >= NUMBER_MAX),
        };
        if !is_address {
            return scalar.unwrap_or(&Scalar { kind: ScalarKind::Signed, size, offset: 0 }).text(bits);
        }
        match self.symbols().global(bits).and_then(|global| global.whole().map(str::to_owned)) {
            Some(name) => format!("{bits:#x} <{name}>"),
            None if bits == 0 => "NULL".to_owned(),
            None => format!("{bits:#x}"),
        }
    }
}

/// Gives a store the bytes that the later read has seen, and each of them the name that only the other one has.
fn share(read: &mut Visited, store: &mut Visited) {
    let offset = store.link.address.zip(read.link.address).and_then(|(part, whole)| part.checked_sub(whole));
    let part = offset.and_then(|offset| read.contents.get(offset as usize..)?.get(..store.link.size as usize));
    store.contents = part.unwrap_or_default().to_vec();
    store.link.is_part = store.link.size < read.link.size && store.link.action == Action::Stored;
    if read.link.size == store.link.size {
        let (from, to) = if read.link.variable.is_some() { (read, store) } else { (store, read) };
        if to.link.variable.is_none() {
            to.link.variable.clone_from(&from.link.variable);
            to.scalar = from.scalar.clone().or(to.scalar.take());
        }
    }
}
