//! Evaluates DWARF expressions (DWARF 5, sections 2.5 and 2.6), and chooses among those of a location list.

use super::object::{Object, Piece, Place};
use super::{Absent, Context, Machine, RSP};
use crate::names::dwarf::{Entry, Slice};
use gimli::{AttributeValue, Encoding, EvaluationResult as Needs, LittleEndian, Operation, RawLocListEntry as Raw};
use gimli::{Reader, Value, ValueType};
use std::collections::BTreeMap;
use std::ops::Range;

/// A corrupt expression could loop for ever.
const OPERATIONS_MAX: u32 = 1000;

/// Where a variable is before one instruction.
#[derive(Clone, Debug)]
pub(super) enum Location {
    Absent(Absent),
    Fixed(Object),
    Computed(Box<Program>),
}

/// A DWARF expression, with all that it needs from the debug information.
#[derive(Clone, Debug)]
pub(super) struct Program {
    code: Vec<u8>,
    encoding: Encoding,
    bias: u64,
    frame_base: Option<Box<Program>>,
    /// By their offsets in the unit.
    types: BTreeMap<usize, ValueType>,
    /// The entries of `.debug_addr`, by index.
    addresses: BTreeMap<usize, u64>,
    /// The offset of a stack slot that is filled only at the end of the location's range. gcc may give that slot as the
    /// location of an inlined call's argument, although it still has an earlier value.
    unfilled_slot: Option<i64>,
}

impl Location {
    pub(super) fn of<'a>(context: &Context<'_, 'a>, variable: &Entry<'a>) -> Self {
        if let Some(program) = Program::of(context, variable, gimli::DW_AT_location) {
            return Self::Computed(Box::new(program));
        }
        let constant = match context.entries.inherited(variable, gimli::DW_AT_const_value).map(|(_, value)| value) {
            Some(AttributeValue::Block(bytes)) => Some(Object::known(&bytes)),
            Some(AttributeValue::Data16(value)) => Some(Object::known(&value.to_le_bytes())),
            Some(AttributeValue::Sdata(number)) => Some(Object::known(&number.to_le_bytes())),
            other => other.and_then(|value| value.udata_value()).map(|number| Object::known(&number.to_le_bytes())),
        };
        constant.map_or(Self::Absent(Absent::OptimisedOut), Self::Fixed)
    }

    pub(super) fn object(&self, machine: &dyn Machine) -> Result<Object, Absent> {
        match self {
            Self::Absent(why) => Err(*why),
            Self::Fixed(object) => Ok(object.clone()),
            Self::Computed(program) => {
                let object = program.run(machine, None)?;
                if let Some(offset) = program.unfilled_slot
                    && let Some(top) = machine.register(RSP)
                    && object.address() == Some((top as u64).wrapping_add_signed(offset))
                {
                    return Err(Absent::OptimisedOut);
                }
                Ok(object)
            }
        }
    }
}

/// The expression of a location list that gcc has given views. Several statements may begin at one address, and a
/// variable has another value before each. The list's ranges may then be empty, and gimli's plain iterator drops those.
/// Also returns the range.
fn at_view<'a>(
    context: &Context<'_, 'a>,
    entry: &Entry<'a>,
    views: &[u8],
) -> Option<(Range<u64>, gimli::Expression<Slice<'a>>)> {
    let unit = entry.unit_ref();
    let mut views = Slice::new(views, LittleEndian);
    let list = unit.attr_locations_offset(entry.value(gimli::DW_AT_location)?).ok()??;
    let mut list = unit.raw_locations(list).ok()?;
    let mut base = entry.unit.low_pc;
    loop {
        let (code, expression) = match list.next().ok()?? {
            Raw::BaseAddress { addr } => {
                base = addr;
                continue;
            }
            Raw::AddressOrOffsetPair { begin, end, data } | Raw::OffsetPair { begin, end, data } => {
                (base.wrapping_add(begin)..base.wrapping_add(end), data)
            }
            Raw::BaseAddressx { addr } => {
                base = unit.address(addr).ok()?;
                continue;
            }
            Raw::StartxLength { begin, length, data } => {
                let begin = unit.address(begin).ok()?;
                (begin..begin.wrapping_add(length), data)
            }
            Raw::StartxEndx { begin, end, data } => (unit.address(begin).ok()?..unit.address(end).ok()?, data),
            Raw::StartEnd { begin, end, data } => (begin..end, data),
            Raw::StartLength { begin, length, data } => (begin..begin.wrapping_add(length), data),
            Raw::DefaultLocation { .. } => return None,
        };
        let first = (code.start, views.read_uleb128().ok()?);
        let end = (code.end, views.read_uleb128().ok()?);
        if (first..end).contains(&(context.pc, context.view?)) {
            return Some((code, expression));
        }
    }
}

fn value_type(base: &Entry<'_>) -> Option<ValueType> {
    let AttributeValue::Encoding(encoding) = base.value(gimli::DW_AT_encoding)? else { return None };
    ValueType::from_encoding(encoding, base.number(gimli::DW_AT_byte_size)?)
}

fn piece(piece: &gimli::Piece<Slice<'_>>) -> Option<Piece> {
    let bytes = |bits: u64| bits.is_multiple_of(8).then_some(bits / 8);
    let place = match piece.location {
        _ if piece.bit_offset.is_some_and(|offset| offset != 0) => Place::Lost,
        gimli::Location::Address { address } => Place::Memory(address),
        gimli::Location::Register { register } => Place::Register { number: register.0, offset: 0 },
        gimli::Location::Value { value: Value::F32(number) } => Place::Known(number.to_le_bytes().to_vec()),
        gimli::Location::Value { value: Value::F64(number) } => Place::Known(number.to_le_bytes().to_vec()),
        gimli::Location::Value { value } => Place::Known(value.to_u64(u64::MAX).ok()?.to_le_bytes().to_vec()),
        gimli::Location::Bytes { value } => Place::Known(value.to_vec()),
        gimli::Location::Empty | gimli::Location::ImplicitPointer { .. } => Place::Lost,
    };
    Some(Piece { size: piece.size_in_bits.map_or(Some(u64::MAX), bytes)?, place })
}

impl Program {
    /// The expression that the attribute `name` of `entry` has at the point of `context`.
    pub(super) fn of<'a>(context: &Context<'_, 'a>, entry: &Entry<'a>, name: gimli::DwAt) -> Option<Self> {
        let mut unfilled_slot = None;
        let expression = if let (Some(views), Some(_)) = (entry.location_views(), context.view) {
            let (code, expression) = at_view(context, entry, views)?;
            if code.start == context.pc {
                unfilled_slot = context.spills.iter().find(|spill| spill.end == code.end).map(|spill| spill.offset);
            }
            expression
        } else {
            let mut all = entry.locations(entry.value(name)?).into_iter();
            all.find(|(code, _)| code.as_ref().is_none_or(|code| code.contains(&context.pc)))?.1
        };
        let mut program = Self {
            code: expression.0.to_vec(),
            encoding: entry.unit.encoding(),
            bias: context.bias,
            frame_base: None,
            types: BTreeMap::new(),
            addresses: BTreeMap::new(),
            unfilled_slot,
        };
        let mut operations = expression.operations(program.encoding);
        while let Some(operation) = operations.next().ok()? {
            match operation {
                Operation::FrameOffset { .. } if name != gimli::DW_AT_frame_base => {
                    let base = Self::of(context, context.function.as_ref()?, gimli::DW_AT_frame_base)?;
                    program.frame_base = Some(Box::new(base));
                }
                Operation::ConstantIndex { index } => {
                    program.addresses.insert(index.0, context.entries.indexed_constant(&entry.unit, index)?);
                }
                Operation::AddressIndex { index } => {
                    program.addresses.insert(index.0, entry.unit_ref().address(index).ok()?);
                }
                Operation::Deref { base_type, .. }
                | Operation::RegisterOffset { base_type, .. }
                | Operation::TypedLiteral { base_type, .. }
                | Operation::Convert { base_type }
                | Operation::Reinterpret { base_type }
                    if base_type.0 != 0 =>
                {
                    program.types.insert(base_type.0, value_type(&entry.sibling(base_type))?);
                }
                _ => {}
            }
        }
        Some(program)
    }

    /// Its result as a number. `object` is the address of the array's descriptor, for a bound.
    pub(super) fn number(&self, machine: &dyn Machine, object: Option<u64>) -> Result<u64, Absent> {
        let result = self.run(machine, object)?;
        result.address().map_or_else(|| result.number(8, machine), Ok)
    }

    pub(super) fn run(&self, machine: &dyn Machine, object: Option<u64>) -> Result<Object, Absent> {
        const LOST: Absent = Absent::OptimisedOut;
        let mut evaluation = gimli::Expression(Slice::new(&self.code, LittleEndian)).evaluation(self.encoding);
        evaluation.set_max_iterations(OPERATIONS_MAX);
        if let Some(address) = object {
            evaluation.set_object_address(address);
        }
        let type_at = |offset: gimli::UnitOffset| self.types.get(&offset.0).copied().unwrap_or(ValueType::Generic);
        let typed = |bits: u64, offset| match type_at(offset) {
            ValueType::Generic => Ok(Value::Generic(bits)),
            other => Value::parse(other, Slice::new(&bits.to_le_bytes(), LittleEndian)).or(Err(LOST)),
        };
        let mut state = evaluation.evaluate();
        loop {
            state = match state.or(Err(LOST))? {
                Needs::Complete => return Ok(Object(evaluation.as_result().iter().map_while(piece).collect())),
                Needs::RequiresMemory { address, size, base_type, space: None } => {
                    evaluation.resume_with_memory(typed(Object::at(address).number(size.into(), machine)?, base_type)?)
                }
                Needs::RequiresRegister { register, base_type } => {
                    evaluation.resume_with_register(typed(machine.register(register.0).ok_or(LOST)? as u64, base_type)?)
                }
                Needs::RequiresFrameBase => {
                    evaluation.resume_with_frame_base(self.frame_base.as_ref().ok_or(LOST)?.number(machine, None)?)
                }
                Needs::RequiresCallFrameCfa => {
                    evaluation.resume_with_call_frame_cfa(machine.frame_address().ok_or(LOST)?)
                }
                Needs::RequiresTls(offset) => {
                    let block = machine.thread_local_block(self.bias).ok_or(Absent::Unknown)?;
                    evaluation.resume_with_tls(block.wrapping_add(offset))
                }
                Needs::RequiresRelocatedAddress(address) => {
                    evaluation.resume_with_relocated_address(address.wrapping_add(self.bias))
                }
                Needs::RequiresIndexedAddress { index, relocate } => {
                    let address = self.addresses.get(&index.0).ok_or(LOST)?;
                    evaluation.resume_with_indexed_address(address.wrapping_add(if relocate { self.bias } else { 0 }))
                }
                Needs::RequiresBaseType(offset) => evaluation.resume_with_base_type(type_at(offset)),
                _ => return Err(LOST),
            };
        }
    }
}
