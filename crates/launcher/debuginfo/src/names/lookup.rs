//! Finds a variable by its name, for `relive why --value` and `relive log --writes`.
//!
//! The frames of a stack are searched from the inside out, and then the globals of each module.

use super::dwarf::Entry;
use super::values::scope::{Scope, Viewpoint, scopes_of};
use super::values::{Absent, Context, Expression, Machine, Path, RBP, RSP};
use super::{Scalar, Symbols, demangle, locals};
use crate::frames::is_system;
use crate::stacks::RawStack;
use gimli::Operation;
use std::collections::BTreeSet;
use std::ops::Range;

/// The most location views of one instruction that are tried.
const VIEWS_MAX: u64 = 16;

/// Where a variable is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// At this address.
    Memory(u64),
    /// In the register of the innermost frame that has this DWARF number.
    Register(u16),
}

/// A variable, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Where it is.
    pub storage: Storage,
    /// Its size in bytes.
    pub size: u64,
    /// Its type, if that is a scalar.
    pub scalar: Option<Scalar>,
}

/// Why a name stands for no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// Nothing has that name.
    #[error("no global, and no local of the failing thread, has that name; build with -g, or give an address")]
    Unknown,
    /// The program has no names of variables.
    #[error("the Go program has no symbols; build it with `go build` or `go test -c`, and without -ldflags=-s")]
    StrippedGo,
    /// The variable has no location there.
    #[error("the variable is optimised out there; build with -O0, or name another one")]
    OptimisedOut,
    /// The debug information only says how to compute the variable, whose value is this.
    #[error("it is {0} there, but lies in no register and no memory; name what it is computed from")]
    NoStorage(String),
    /// This rest of the name does not fit the type before it.
    #[error("it has no part `{0}`; use .member, ->member and [NUMBER] as its type allows")]
    NoPart(String),
    /// A pointer or a subscript on the way leads nowhere.
    #[error("it has no value there: {0}")]
    NoValue(Absent),
}

impl From<Absent> for LookupError {
    fn from(why: Absent) -> Self {
        match why {
            Absent::OptimisedOut => Self::OptimisedOut,
            Absent::NoElement(index) => Self::NoPart(format!("[{index}]")),
            other => Self::NoValue(other),
        }
    }
}

/// A value, and how it was found.
#[derive(Clone, Debug)]
pub struct Located {
    /// Where it is.
    pub found: Found,
    /// Its expression, which has its type.
    pub expression: Expression,
}

/// One frame of a stack. Only the innermost one has all its registers.
#[derive(Clone, Copy)]
struct StackFrame<'a> {
    innermost: &'a dyn Machine,
    is_innermost: bool,
    stack_pointer: u64,
    frame_pointer: Option<u64>,
    frame_address: Option<u64>,
}

impl Machine for StackFrame<'_> {
    fn register(&self, number: u16) -> Option<u128> {
        let value = match number {
            RSP => self.stack_pointer,
            RBP if let Some(value) = self.frame_pointer => value,
            _ if self.is_innermost => return self.innermost.register(number),
            _ => return None,
        };
        Some(value.into())
    }

    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        self.innermost.read(address, into)
    }

    fn frame_address(&self) -> Option<u64> {
        self.frame_address
    }

    fn thread_local_block(&self, bias: u64) -> Option<u64> {
        self.innermost.thread_local_block(bias)
    }
}

/// Has no registers and no memory, so it evaluates only what is the same at all times.
pub(super) struct NoProcess;

impl Machine for NoProcess {
    fn register(&self, _: u16) -> Option<u128> {
        None
    }

    fn read(&self, _: u64, _: &mut [u8]) -> usize {
        0
    }

    fn frame_address(&self) -> Option<u64> {
        None
    }

    fn thread_local_block(&self, _: u64) -> Option<u64> {
        None
    }
}

fn located(expression: Result<Expression, LookupError>, machine: &dyn Machine) -> Result<Located, LookupError> {
    let expression = expression?;
    Ok(Located { found: expression.locate(machine)?, expression })
}

/// Whether `name` is `qualified`, or its last components. Go separates those by slashes and a dot.
pub(super) fn is_called(qualified: &str, name: &str) -> bool {
    let is_scope = |scope: &str| scope.is_empty() || scope.ends_with("::") || scope.ends_with('/') || scope == "main.";
    qualified.strip_suffix(name).is_some_and(is_scope)
}

impl Symbols {
    /// Finds what `path` names in the frames of `stack`, or among the globals. `innermost` has the thread's registers.
    ///
    /// # Errors
    /// [`LookupError`] says why there is no such value.
    pub fn locate(&self, path: &Path, stack: &RawStack, innermost: &dyn Machine) -> Result<Located, LookupError> {
        let stack_pointer = innermost.register(RSP).unwrap_or(0) as u64;
        let innermost =
            StackFrame { innermost, is_innermost: true, stack_pointer, frame_pointer: None, frame_address: None };
        let in_frames =
            |is_local| (0..stack.slots.len()).find_map(|it| self.locate_in(path, stack, it, innermost, is_local));
        // A global of the frame's own unit is preferred, and its subscripts may be locals.
        in_frames(true).or_else(|| in_frames(false)).unwrap_or_else(|| located(self.of_globals(path), &innermost))
    }

    /// Finds a global of the program, or a part of one, if that has the same address at all times.
    pub fn locate_fixed(&self, path: &Path) -> Option<Located> {
        let located = located(self.of_globals(path), &NoProcess).ok()?;
        let Storage::Memory(address) = located.found.storage else { return None };
        // libc has many static variables whose names a program gives to its locals.
        (!self.module(address)?.is_of_system()).then_some(located)
    }

    /// The names of the program's globals, without their scopes.
    pub fn global_names(&self) -> BTreeSet<String> {
        let symbols = self.own_modules().filter_map(|module| self.image(module)).flat_map(super::elf::Image::objects);
        symbols
            .filter_map(|symbol| {
                Some(demangle(&symbol.name).rsplit([':', '.']).find(|it| it.parse::<u64>().is_err())?.to_owned())
            })
            .collect()
    }

    fn of_globals(&self, path: &Path) -> Result<Expression, LookupError> {
        self.compile_global(path, &|subscript| self.of_globals(subscript))
    }

    /// Looks for a local of frame `index`, or else for what has that name there.
    fn locate_in(
        &self,
        path: &Path,
        stack: &RawStack,
        index: usize,
        innermost: StackFrame<'_>,
        is_local: bool,
    ) -> Option<Result<Located, LookupError>> {
        let pc = stack.addresses.get(index)?.checked_sub(u64::from(!stack.exact.contains(&index)))?;
        if self.positions(pc).iter().all(is_system) {
            return None;
        }
        let module = self.module(pc)?;
        let debug = self.image(module)?.debug.as_ref()?;
        let bias = module.raw.bias;
        let pc = pc.wrapping_sub(bias);
        let entries = &debug.entries();
        let function = locals::function(&entries.root(debug.unit_of(pc)?)?, pc)?;
        let frame_address = stack.slots[index] + 8;
        let frame = StackFrame {
            is_innermost: index == 0,
            stack_pointer: index.checked_sub(1).map_or(innermost.stack_pointer, |inner| stack.slots[inner] + 8),
            frame_pointer: locals::frame_base(&function, frame_address).filter(|&base| base != frame_address),
            frame_address: Some(frame_address),
            ..innermost
        };
        let scopes = &scopes_of(&function);
        let context = Context { debug, entries, bias, function: Some(function), pc, view: None, spills: Vec::new() };
        let at_view = |view, owner| {
            let viewpoint =
                Viewpoint { context: Context { view, ..context.clone() }, scopes, owner, next_line: u64::MAX };
            Some(located(
                if is_local { viewpoint.compile_local(self, path)? } else { viewpoint.compile(self, path) },
                &frame,
            ))
        };
        let found = at_view(None, None);
        // A statement without code may have been the variable's last one, and may lie outside the code of its block.
        if index == 0 && is_local && matches!(found, None | Some(Err(LookupError::OptimisedOut))) {
            let is_live = |scope: &&Scope<'_>| {
                let is_here = |range: &Range<u64>| (range.start..=range.end).contains(&pc);
                scopes[scope.owner].ranges.iter().any(is_here) && !scope.variables.is_empty()
            };
            let owners: BTreeSet<usize> = scopes.iter().filter(is_live).map(|scope| scope.owner).collect();
            let views = || [None].into_iter().chain((0..VIEWS_MAX).rev().map(Some));
            let mut all =
                owners.iter().rev().flat_map(|&owner| views().filter_map(move |view| at_view(view, Some(owner))));
            return all.find(|it| matches!(it, Ok(_) | Err(LookupError::NoStorage(_)))).or(found);
        }
        Some(match found? {
            Ok(Located { found: Found { storage: Storage::Register(_), .. }, .. }) if index > 0 => {
                Err(LookupError::OptimisedOut)
            }
            other => other,
        })
    }
}

/// The location of a variable at `pc`, if it is a single operation.
pub(super) fn location<'a>(variable: &Entry<'a>, pc: u64) -> Option<Operation<super::dwarf::Slice<'a>>> {
    let all = variable.locations(variable.value(gimli::DW_AT_location)?);
    let (_, expression) = all.into_iter().find(|(range, _)| range.as_ref().is_none_or(|it| it.contains(&pc)))?;
    let mut operations = expression.operations(variable.unit.encoding());
    let first = operations.next().ok()??;
    operations.next().ok()?.is_none().then_some(first)
}
