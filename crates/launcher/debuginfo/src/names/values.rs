//! Reads the value that a name such as `entry->key` has in a halted process.
//!
//! The debug information is consulted once, and gives an [`Expression`] for one instruction. That needs only registers and
//! memory, so it is cheap at each execution of the instruction.
//!
//! Reading order: `path` (what the user writes), `scope` (which variable is meant), `location` and `object` (where it
//! is), `select` and `elements` (its parts), `shape` and `show` (its text).

mod elements;
mod location;
mod object;
mod path;
pub(super) mod results;
pub(super) mod scope;
mod select;
mod shape;
mod show;

use super::dwarf::{Debug, Entries, Entry};
use super::lookup::{Found, LookupError};
use super::{Scalar, ScalarKind};
use location::Location;
use object::Object;
pub use path::{Path, split_list};
use select::Operation;
use shape::Shape;
pub use show::{Change, quoted};

/// The DWARF number of the frame pointer.
pub const RBP: u16 = gimli::X86_64::RBP.0;
/// The same for the stack pointer.
pub const RSP: u16 = gimli::X86_64::RSP.0;
/// The same for the first vector register.
pub const XMM0: u16 = gimli::X86_64::XMM0.0;

/// One frame of a halted thread.
pub trait Machine {
    /// The register with this DWARF number.
    fn register(&self, number: u16) -> Option<u128>;

    /// Fills a prefix of `into` from memory, and returns its length.
    fn read(&self, address: u64, into: &mut [u8]) -> usize;

    /// The canonical frame address.
    fn frame_address(&self) -> Option<u64>;

    /// The thread's block of thread-local storage for the module with this load bias.
    fn thread_local_block(&self, bias: u64) -> Option<u64>;
}

/// Why an expression has no value at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Absent {
    /// The debug information has no location for it.
    #[error("optimised out")]
    OptimisedOut,
    /// The program has not passed its declaration.
    #[error("not set yet")]
    NotSet,
    /// The calling convention does not say where it is.
    #[error("unknown")]
    Unknown,
    /// This address is not mapped.
    #[error("no memory at {0:#x}")]
    Unmapped(u64),
    /// This index is outside its array.
    #[error("no element {0}")]
    NoElement(i64),
}

/// A point in the code of one module.
#[derive(Clone)]
pub(super) struct Context<'e, 'a> {
    pub(super) debug: &'a Debug,
    pub(super) entries: &'e Entries<'a>,
    pub(super) bias: u64,
    /// The function whose frame the locations refer to.
    pub(super) function: Option<Entry<'a>>,
    /// The file address.
    pub(super) pc: u64,
    /// gcc's location view: the number of the row among those that the line table has for `pc`. `None` for the last one.
    pub(super) view: Option<u64>,
    /// Those between `pc` and the next branch, as far as they are known.
    pub(super) spills: Vec<Spill>,
}

/// An instruction that copies a register to the stack.
#[derive(Clone, Copy)]
pub(super) struct Spill {
    /// The file address of the next instruction.
    pub(super) end: u64,
    /// The slot's distance from the stack pointer.
    pub(super) offset: i64,
}

/// How to find and show a value before one instruction.
#[derive(Clone, Debug)]
pub struct Expression {
    variable: Location,
    operations: Vec<Operation>,
    shape: Shape,
}

impl Expression {
    /// An expression that never has a value.
    pub fn absent(why: Absent) -> Self {
        Self { variable: Location::Absent(why), operations: Vec::new(), shape: Shape::Opaque(0) }
    }

    /// Memory without a type.
    pub fn untyped(address: u64, size: u64) -> Self {
        Self { variable: Location::Fixed(Object::at(address)), operations: Vec::new(), shape: Shape::Opaque(size) }
    }

    /// A general register without a type.
    pub(super) fn register(number: u16) -> Self {
        Self { variable: Location::Fixed(Object::in_register(number)), operations: Vec::new(), shape: Shape::Opaque(8) }
    }

    fn object(&self, machine: &dyn Machine) -> Result<Object, Absent> {
        let mut object = self.variable.object(machine)?;
        for operation in &self.operations {
            object = operation.apply(&object, machine)?;
        }
        Ok(object)
    }

    fn integer(&self, machine: &dyn Machine) -> Result<i64, Absent> {
        let object = self.object(machine)?;
        match &self.shape {
            Shape::Scalar(Scalar { kind: ScalarKind::Signed, size, .. }) => object.signed(*size, machine),
            shape => object.number(shape.size(), machine).map(u64::cast_signed),
        }
    }

    /// The text of the value, or the reason for its absence in angle brackets.
    pub fn show(&self, machine: &dyn Machine) -> String {
        show::or_reason(self.object(machine).map(|object| self.shape.show(&object, machine)))
    }

    /// Where the value is.
    ///
    /// # Errors
    /// [`LookupError`] if it is not in one piece of memory or in one register.
    pub fn locate(&self, machine: &dyn Machine) -> Result<Found, LookupError> {
        let size = self.shape.size();
        let object = self.object(machine)?;
        let Some(storage) = object.storage(size) else {
            object.wide(size, machine)?;
            return Err(LookupError::NoStorage(self.shape.show(&object, machine)));
        };
        Ok(Found { storage, size, scalar: self.shape.scalar() })
    }

    /// The parts of the value that differ between two copies of its bytes. If none does, the whole value.
    pub fn changes(&self, old: &[u8], new: &[u8], machine: &dyn Machine) -> Vec<Change> {
        show::changes(&self.shape, old, new, machine)
    }
}
