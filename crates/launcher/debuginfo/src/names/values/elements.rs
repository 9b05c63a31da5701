//! Finds the elements of arrays, strings and slices. Their bounds may be known only at run time.

use super::location::{Location, Program};
use super::object::Object;
use super::select::{member, size_of, type_of};
use super::{Absent, Context, Machine};
use crate::names::dwarf::{Entries, Entry};
use crate::names::variables::DEPTH_MAX;
use gimli::AttributeValue;

/// The strings and slices of Go, Rust and libstdc++: how the type's name begins, and the members that have the address and
/// the number of the elements.
const SLICES: [(&str, &str, &str); 7] = [
    ("string", "str", "len"),
    ("", "array", "len"),
    ("", "data_ptr", "length"),
    ("Vec<", "buf", "len"),
    ("String", "vec.buf", "vec.len"),
    ("basic_string<", "_M_dataplus._M_p", "_M_string_length"),
    ("basic_string_view<", "_M_str", "_M_len"),
];

/// A bound, a count or a stride.
#[derive(Clone, Debug)]
enum Bound {
    Constant(i64),
    Computed(Program),
    Variable { location: Location, size: u64 },
}

#[derive(Clone, Debug, Default)]
struct Dimension {
    lower: Option<Bound>,
    upper: Option<Bound>,
    count: Option<Bound>,
    stride: Option<Bound>,
}

#[derive(Clone, Debug)]
enum Layout {
    /// `data` leads from a descriptor to the elements. Fortran counts from 1, and its first subscript varies fastest.
    Array {
        data: Option<Program>,
        dimensions: Vec<Dimension>,
        is_fortran: bool,
    },
    /// The offsets of a pointer and a count.
    Slice {
        pointer: u64,
        count: u64,
    },
    /// The offsets of two pointers.
    Span {
        start: u64,
        end: u64,
    },
    Pointer,
}

/// How the values of one type hold their elements.
#[derive(Clone, Debug)]
pub(super) struct Elements {
    layout: Layout,
    element_size: u64,
}

/// One dimension of one value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Axis {
    pub(super) lower: i64,
    pub(super) count: Option<u64>,
    pub(super) stride: u64,
}

impl Bound {
    fn of<'a>(context: &Context<'_, 'a>, entry: &Entry<'a>, name: gimli::DwAt) -> Option<Self> {
        let lost = Self::Variable { location: Location::Absent(Absent::OptimisedOut), size: 8 };
        if let Some(variable) = context.entries.reference(entry, name) {
            let size = type_of(context.entries, &variable).map_or(8, |of| size_of(context.entries, &of));
            return Some(Self::Variable { location: Location::of(context, &variable), size });
        }
        Some(match entry.value(name)? {
            AttributeValue::Sdata(number) => Self::Constant(number),
            value if let Some(number) = value.udata_value() => Self::Constant(number.cast_signed()),
            _ => Program::of(context, entry, name).map_or(lost, Self::Computed),
        })
    }

    fn value(&self, object: &Object, machine: &dyn Machine) -> Result<i64, Absent> {
        match self {
            Self::Constant(number) => Ok(*number),
            Self::Computed(program) => program.number(machine, object.address()).map(u64::cast_signed),
            Self::Variable { location, size } => location.object(machine)?.signed(*size, machine),
        }
    }
}

/// The offset and the type of a nested member, such as `vec.len`.
fn nested<'a>(entries: &Entries<'a>, of: &Entry<'a>, names: &str) -> Option<(u64, Entry<'a>)> {
    names.split('.').try_fold((0u64, of.clone()), |(offset, of), name| {
        let found = member(entries, &of, name)?;
        Some((offset.checked_add(found.offset)?, found.of))
    })
}

/// The offset and the type of the first pointer in `of`. Rust wraps that of a `Vec` in ever other ways.
fn first_pointer<'a>(entries: &Entries<'a>, of: &Entry<'a>, depth: usize) -> Option<(u64, Entry<'a>)> {
    if of.tag()? == gimli::DW_TAG_pointer_type {
        return Some((0, of.clone()));
    }
    super::select::members(entries, of).into_iter().find_map(|member| {
        let (offset, pointer) = first_pointer(entries, &member.of, depth.checked_sub(1)?)?;
        Some((member.offset.checked_add(offset)?, pointer))
    })
}

fn of_structure<'a>(entries: &Entries<'a>, of: &Entry<'a>) -> Option<(Layout, Entry<'a>)> {
    let name = entries.name(of)?;
    if name.starts_with("vector<") {
        let (start, pointer) = nested(entries, of, "_M_impl._M_start")?;
        let (end, _) = nested(entries, of, "_M_impl._M_finish")?;
        return Some((Layout::Span { start, end }, type_of(entries, &pointer)?));
    }
    // The user's own structures may have members of these names, but their names have no such signs.
    let is_built_in = name.starts_with(['&', '*', '[']) || name.starts_with("alloc::boxed::Box<");
    let mut known =
        SLICES.iter().filter(|(prefix, ..)| if prefix.is_empty() { is_built_in } else { name.starts_with(prefix) });
    known.find_map(|&(prefix, pointer, count)| {
        let is_of_go = of.language() == Some(gimli::DW_LANG_Go);
        if prefix == "string" && !(is_of_go && name == prefix) {
            return None;
        }
        let (outer, holder) = nested(entries, of, pointer)?;
        let (inner, pointer) = first_pointer(entries, &holder, DEPTH_MAX / 8)?;
        let parameter = of.children().into_iter().find(|it| it.tag() == Some(gimli::DW_TAG_template_type_parameter));
        let element = type_of(entries, &parameter.unwrap_or(pointer))?;
        Some((Layout::Slice { pointer: outer.checked_add(inner)?, count: nested(entries, of, count)?.0 }, element))
    })
}

impl Elements {
    /// The elements of the type `of`, and their type.
    pub(super) fn of<'a>(context: &Context<'_, 'a>, of: &Entry<'a>) -> Option<(Self, Entry<'a>)> {
        let entries = context.entries;
        let (layout, element) = match of.tag()? {
            gimli::DW_TAG_pointer_type => (Layout::Pointer, type_of(entries, of)?),
            gimli::DW_TAG_array_type => {
                let ranges = of.children().into_iter().filter(|it| it.tag() == Some(gimli::DW_TAG_subrange_type));
                let dimension = |range| Dimension {
                    lower: Bound::of(context, &range, gimli::DW_AT_lower_bound),
                    upper: Bound::of(context, &range, gimli::DW_AT_upper_bound),
                    count: Bound::of(context, &range, gimli::DW_AT_count),
                    stride: Bound::of(context, &range, gimli::DW_AT_byte_stride),
                };
                let data = Program::of(context, of, gimli::DW_AT_data_location);
                let layout =
                    Layout::Array { data, dimensions: ranges.map(dimension).collect(), is_fortran: of.is_of_fortran() };
                (layout, type_of(entries, of)?)
            }
            _ => of_structure(entries, of)?,
        };
        let elements = Self { layout, element_size: size_of(entries, &element) };
        (elements.rank() > 0 && elements.element_size > 0).then_some((elements, element))
    }

    /// The characters of a Fortran string.
    pub(super) fn of_string<'a>(context: &Context<'_, 'a>, of: &Entry<'a>) -> Self {
        let count = match Bound::of(context, of, gimli::DW_AT_string_length) {
            // This expression gives the place of the length.
            Some(Bound::Computed(place)) => {
                Some(Bound::Variable { location: Location::Computed(place.into()), size: 4 })
            }
            other => other.or_else(|| Bound::of(context, of, gimli::DW_AT_byte_size)),
        };
        let dimensions = vec![Dimension { count, ..Dimension::default() }];
        Self { layout: Layout::Array { data: None, dimensions, is_fortran: true }, element_size: 1 }
    }

    /// The number of subscripts that select an element.
    pub(super) fn rank(&self) -> usize {
        if let Layout::Array { dimensions, .. } = &self.layout { dimensions.len() } else { 1 }
    }

    pub(super) fn is_fortran(&self) -> bool {
        matches!(self.layout, Layout::Array { is_fortran: true, .. })
    }

    /// The size of all elements, if they lie in the value itself and their number is constant.
    pub(super) fn size_in_place(&self) -> Option<u64> {
        let Layout::Array { data: None, .. } = self.layout else { return None };
        let (_, axes) = self.find(&Object::known(&[]), &crate::names::lookup::NoProcess).ok()?;
        axes.iter().try_fold(self.element_size, |size, axis| size.checked_mul(axis.count?))
    }

    /// The first element of `object`, and its dimensions in the order of their subscripts.
    pub(super) fn find(&self, object: &Object, machine: &dyn Machine) -> Result<(Object, Vec<Axis>), Absent> {
        let word = |offset| object.part(offset).number(8, machine);
        let (address, count) = match self.layout {
            Layout::Pointer => (word(0)?, None),
            Layout::Slice { pointer, count } => (word(pointer)?, word(count).ok()),
            Layout::Span { start, end } => {
                let address = word(start)?;
                (address, word(end).ok().map(|end| end.wrapping_sub(address) / self.element_size))
            }
            Layout::Array { ref data, ref dimensions, .. } => {
                let first = data.as_ref().map_or_else(|| Ok(object.clone()), |it| it.run(machine, object.address()))?;
                // An array that is not allocated has no bounds either.
                if first.address() == Some(0) {
                    return Err(Absent::Unmapped(0));
                }
                return Ok((first, self.axes(dimensions, object, machine)?));
            }
        };
        Ok((Object::at(address), vec![Axis { lower: 0, count, stride: self.element_size }]))
    }

    fn axes(&self, dimensions: &[Dimension], object: &Object, machine: &dyn Machine) -> Result<Vec<Axis>, Absent> {
        let value = |bound: &Option<Bound>| bound.as_ref().map(|bound| bound.value(object, machine)).transpose();
        let mut fastest_first: Vec<&Dimension> = dimensions.iter().collect();
        if !self.is_fortran() {
            fastest_first.reverse();
        }
        let mut axes = Vec::new();
        let mut next_stride = Some(self.element_size);
        for dimension in fastest_first {
            let lower = value(&dimension.lower)?.unwrap_or(self.is_fortran().into());
            let upper = value(&dimension.upper).unwrap_or(None);
            let count =
                value(&dimension.count).unwrap_or(None).or(upper.map(|it| it.wrapping_sub(lower).wrapping_add(1)));
            let count = count.map(|count| count.max(0).cast_unsigned());
            let stride =
                value(&dimension.stride)?.map(i64::cast_unsigned).or(next_stride).ok_or(Absent::OptimisedOut)?;
            next_stride = count.map(|count| count.wrapping_mul(stride));
            axes.push(Axis { lower, count, stride });
        }
        if !self.is_fortran() {
            axes.reverse();
        }
        Ok(axes)
    }
}
