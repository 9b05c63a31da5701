//! Tells the race detector which accesses to a synchronisation variable may race with each other.
//!
//! Every access to a variable of an atomic type is atomic, whatever its instruction looks like. But built-in functions and
//! OpenMP also work on plain variables, and a plain load of such a variable races with their writes.

use super::loads::{is_move, operand};
use super::moves::is_in_frame;
use super::{Class, Classifier, Reason, Shape, shape, takes_order};
use iced_x86::{FlowControl, Instruction, Mnemonic, Register};
use relive_debuginfo::frames::short;
use relive_debuginfo::names::{Frame, Language};
use relive_sources::{Moves, Sides, is_library};
use relive_trace::races::queries::Traits;

/// The most instructions between the load that begins a loop of compare-and-swap and its `cmpxchg`.
const LOOP_STEPS_MAX: usize = 48;

impl Classifier<'_> {
    /// The traits of the instruction at `address`.
    pub fn traits(&self, address: u64) -> Traits {
        let Some((instruction, _)) = self.decode(address) else { return Traits::UNKNOWN_LOAD };
        let class = self.classify(address);
        match (shape(&instruction), class) {
            (Shape::Load | Shape::Other, Class::Plain) => match self.is_plain_load(address, &instruction) {
                Some(true) => Traits::PLAIN_LOAD,
                Some(false) => Traits::NONE,
                None => Traits::UNKNOWN_LOAD,
            },
            (Shape::Load, Class::Undecided { is_atomic: false, reason }) if reason != Reason::Macro => {
                Traits::UNKNOWN_LOAD
            }
            (Shape::Locked | Shape::Store | Shape::Update, class) if class.is_atomic() => {
                let only_stores = instruction.mnemonic() == Mnemonic::Xchg && self.is_store(address) == Some(true);
                let is_on_plain_type = self.is_on_plain_type(address, &instruction) == Some(true);
                let sides = self.sides(address);
                Traits::ONLY_STORES.only_if(only_stores)
                    | Traits::ON_PLAIN_TYPE.only_if(is_on_plain_type)
                    | Traits::ONLY_ACQUIRES.only_if(sides == Some(Sides::Acquire))
                    | Traits::ONLY_RELEASES.only_if(sides == Some(Sides::Release))
            }
            _ => Traits::NONE,
        }
    }

    /// Whether a load that has no atomic operation at its own position is plain; `None` if that is not known.
    fn is_plain_load(&self, address: u64, instruction: &Instruction) -> Option<bool> {
        let frames = self.symbols.positions(address);
        let unit = self.symbols.unit(address)?;
        let Some(frame) = frames.iter().find(|frame| !is_library(frame)) else { return Some(false) };
        match unit.language {
            // Safe Rust cannot mix the two kinds of access.
            Language::Rust => return Some(false),
            Language::Other => return None,
            Language::C | Language::Cpp | Language::Fortran => {}
        }
        let (_, binary) = self.decode(address)?;
        let whole_line = Frame { column: None, ..frame.clone() };
        let operation = self.options.sources.operation(binary, &unit, &whole_line).ok()?;
        let atomics = self.options.sources.atomics_of(binary, &unit).ok()?;
        // LLVM folds an atomic load into the instruction that uses its value, which has another position.
        let may_be_folded = !unit.is_from_gcc && !is_move(instruction) && (atomics.has_loads || atomics.has_types);
        let may_be_atomic = may_be_folded
            || operation.is_some_and(|it| it.moves != Moves::Neither)
            || atomics.has_macro_at(frame.file.as_deref()?, frame.line?);
        (!may_be_atomic).then_some(true)
    }

    /// Whether an atomic write changes a variable that has no atomic type.
    fn is_on_plain_type(&self, address: u64, instruction: &Instruction) -> Option<bool> {
        let frames = self.symbols.positions(address);
        let unit = self.symbols.unit(address)?;
        if is_library(&frames[0]) {
            return Some(frames.iter().any(|it| it.function.as_deref().is_some_and(|it| it.contains("atomic_ref<"))));
        }
        Some(match unit.language {
            Language::Cpp | Language::Fortran => true,
            Language::C => {
                let has_types = self.options.sources.atomics_of(self.decode(address)?.1, &unit).ok()?.has_types;
                !has_types || !self.has_atomic_type(address, instruction)?
            }
            Language::Rust | Language::Other => false,
        })
    }

    /// What the memory order of an atomic instruction promises. A fence in its unit may add the other side.
    fn sides(&self, address: u64) -> Option<Sides> {
        let frames = self.symbols.positions(address);
        let own = frames.iter().position(|frame| !is_library(frame))?;
        if own > 0 && !takes_order(&frames[own - 1]) {
            return None;
        }
        let (unit, (_, binary)) = (self.symbols.unit(address)?, self.decode(address)?);
        let sides = self.options.sources.operation(binary, &unit, &frames[own]).ok()??.sides;
        (sides == Sides::Both || !self.options.sources.has_fence(binary, &unit).ok()?).then_some(sides)
    }

    /// Whether an `xchg` is a sequentially consistent store, which reads nothing.
    fn is_store(&self, address: u64) -> Option<bool> {
        let frames = self.symbols.positions(address);
        if is_library(&frames[0]) {
            let function = short(frames[0].function.as_deref()?);
            return Some(function.ends_with("::store()") || function.ends_with("::atomic_store()"));
        }
        let (_, binary) = self.decode(address)?;
        let operation = self.options.sources.operation(binary, &*self.symbols.unit(address)?, &frames[0]).ok()??;
        Some(operation.moves == Moves::Stores)
    }

    /// If the load at `address` fetches the expected value for a compare-and-swap on a plain variable: the address of that
    /// `cmpxchg`. Compilers make such loops for `omp atomic`, and the load is part of the operation.
    pub fn exchange_of(&self, address: u64) -> Option<u64> {
        let (load, _) = self.decode(address).filter(|(it, _)| shape(it) == Shape::Load && is_move(it))?;
        let bias = address.wrapping_sub(load.ip());
        // Unoptimised code computes the address anew. There the last load of the statement is the one.
        // Optimised code may put it into another register. There the load is the one whose value gets into `rax`.
        let target = load.op0_register().full_register();
        let mut pending = vec![(load.next_ip(), !is_in_frame(&load), target == Register::RAX)];
        for _ in 0..LOOP_STEPS_MAX {
            let (ip, is_last_load, is_expected) = pending.pop()?;
            let Some((next, _)) = self.decode(ip.wrapping_add(bias)) else { continue };
            let is_load = shape(&next) == Shape::Load && !is_in_frame(&next);
            if shape(&next) == Shape::Locked {
                let exchange = ip.wrapping_add(bias);
                let is_moved =
                    is_expected && !is_in_frame(&load) && has_plain_address(&next) && !has_plain_address(&load);
                let is_same = operand(&next) == operand(&load)
                    || is_moved
                    || is_last_load && self.has_same_line(address, exchange);
                if next.mnemonic() == Mnemonic::Cmpxchg && is_same {
                    // An atomic load of its own has its own order.
                    let is_part =
                        !self.classify(address).is_atomic() || self.classify(address) == self.classify(exchange);
                    return (is_part && self.traits(exchange).has(Traits::ON_PLAIN_TYPE)).then_some(exchange);
                }
            } else if !is_load || operand(&next) != operand(&load) {
                let is_expected = match next.op0_register().full_register() {
                    Register::RAX if is_move(&next) => next.op1_register().full_register() == target,
                    _ => is_expected && next.flow_control() != FlowControl::Call,
                };
                for successor in successors(&next) {
                    pending.insert(0, (successor, is_last_load && !is_load, is_expected));
                }
            }
        }
        None
    }

    fn has_same_line(&self, one: u64, other: u64) -> bool {
        let [one, other] = [one, other].map(|address| self.symbols.positions(address).swap_remove(0));
        one.line.is_some() && (one.line, one.file) == (other.line, other.file)
    }
}

/// Whether the address of the instruction's operand is a register and nothing else.
fn has_plain_address(instruction: &Instruction) -> bool {
    matches!(operand(instruction), (_, Register::None, 0, _))
}

fn successors(instruction: &Instruction) -> Vec<u64> {
    match instruction.flow_control() {
        FlowControl::Next | FlowControl::Call => vec![instruction.next_ip()],
        FlowControl::ConditionalBranch => vec![instruction.next_ip(), instruction.near_branch_target()],
        FlowControl::UnconditionalBranch => vec![instruction.near_branch_target()],
        _ => Vec::new(),
    }
}
