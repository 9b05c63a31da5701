//! Reads at which `await` a suspended Rust future is.
//!
//! The debug information describes the future of an `async fn` as an enum with a variant for each `await`. The variant is
//! declared on that line, and its member `__awaitee` is the future that it waits for.

mod unstarted;

use super::dwarf::{Entries, Entry};
use super::{Frame, Symbols, demangle, locals, lookup};
use crate::stacks::RawStack;
use gimli::{AttributeValue, Operation};

/// The most values that are looked at for one future. Memory that is out of date may have cycles.
const VALUES_MAX: usize = 4096;
const DEPTH_MAX: usize = 128;
/// In the vtable of a `dyn Future`, `poll` follows the destructor, the size and the alignment.
const POLL_IN_VTABLE: u64 = 24;

/// Reads a number of so many bytes.
type Read<'a> = &'a dyn Fn(u64, u64) -> Option<u64>;

#[derive(Clone)]
struct Value<'a> {
    of: Entry<'a>,
    address: u64,
}

struct Walk<'e, 'a> {
    entries: &'e Entries<'a>,
    /// The function at an address of the process.
    function_at: &'e dyn Fn(u64) -> Option<Entry<'a>>,
    read: Read<'e>,
    values_left: usize,
    /// The outermost comes first.
    frames: Vec<Frame>,
}

impl<'a> Walk<'_, 'a> {
    fn type_of(&self, entry: &Entry<'a>) -> Option<Entry<'a>> {
        self.entries.reference(&self.entries.inherited(entry, gimli::DW_AT_type)?.0, gimli::DW_AT_type)
    }

    fn part(&self, value: &Value<'a>, member: &Entry<'a>) -> Option<Value<'a>> {
        let address = value.address.checked_add(member.number(gimli::DW_AT_data_member_location)?)?;
        Some(Value { of: self.type_of(member)?, address })
    }

    fn member(&self, value: &Value<'a>, name: &str) -> Option<Value<'a>> {
        let is_meant =
            |it: &Entry<'a>| it.tag() == Some(gimli::DW_TAG_member) && self.entries.name(it).as_deref() == Some(name);
        self.part(value, &value.of.children().into_iter().find(is_meant)?)
    }

    /// The member for the present variant of an enum.
    fn variant(&self, value: &Value<'a>) -> Option<Entry<'a>> {
        let variants = value.of.children().into_iter().find(|it| it.tag() == Some(gimli::DW_TAG_variant_part))?;
        let tag = self.entries.reference(&variants, gimli::DW_AT_discr).and_then(|member| {
            let tag = self.part(value, &member)?;
            (self.read)(tag.address, tag.of.number(gimli::DW_AT_byte_size)?)
        });
        let mut all = variants.children();
        all.retain(|it| it.tag() == Some(gimli::DW_TAG_variant));
        let with = |tag: Option<u64>| all.iter().find(|it| it.number(gimli::DW_AT_discr_value) == tag);
        // The variant whose data has a niche for the others has no number.
        with(tag).or(with(None))?.children().into_iter().next()
    }

    /// What a `Pin` points to.
    fn pinned(&self, pin: &Value<'a>) -> Option<Value<'a>> {
        let pointer = self.member(pin, "pointer").or_else(|| self.member(pin, "__pointer"))?;
        let address = (self.read)(pointer.address, 8)?;
        if pointer.of.tag()? == gimli::DW_TAG_pointer_type {
            return Some(Value { of: self.type_of(&pointer.of)?, address });
        }
        let vtable = (self.read)(self.member(&pointer, "vtable")?.address, 8)?;
        let poll = (self.function_at)((self.read)(vtable.checked_add(POLL_IN_VTABLE)?, 8)?)?;
        let own = poll.children().into_iter().find(|it| it.tag() == Some(gimli::DW_TAG_formal_parameter))?;
        let own = Value { of: self.type_of(&own)?, address };
        let pointer = self.member(&own, "pointer").or_else(|| self.member(&own, "__pointer"))?;
        Some(Value { of: self.type_of(&pointer.of)?, address })
    }

    /// The names of the namespaces around `entry`.
    fn namespaces(&self, entry: &Entry<'a>) -> Option<Vec<String>> {
        let mut names = Vec::new();
        let mut outer = entry.sibling(entry.unit.header.root_offset());
        loop {
            outer = outer.children().into_iter().take_while(|child| child.offset <= entry.offset).last()?;
            if outer.offset == entry.offset {
                return Some(names);
            }
            names.extend(self.entries.name(&outer));
        }
    }

    fn frame(&self, future: &Entry<'a>, variant: &Entry<'a>) -> Option<Frame> {
        let index = match variant.value(gimli::DW_AT_decl_file)? {
            AttributeValue::FileIndex(index) => index,
            other => other.udata_value()?,
        };
        let header = variant.unit.line_program.as_ref()?.header();
        let file = header.file(index)?;
        let text = |value| Some(variant.unit_ref().attr_string(value).ok()?.to_string_lossy().into_owned());
        let parts =
            [variant.unit.comp_dir.map(|it| it.to_string_lossy().into_owned()), file.directory(header).and_then(text)];
        let path: std::path::PathBuf = parts.into_iter().flatten().chain(text(file.path_name())).collect();
        let scope = self.namespaces(future).map(|names| names.into_iter().filter(|name| !name.starts_with('{')));
        Some(Frame {
            function: scope.map(|names| names.collect::<Vec<_>>().join("::")),
            file: Some(path.to_string_lossy().into_owned()),
            line: variant.number(gimli::DW_AT_decl_line)?.try_into().ok(),
            ..Frame::default()
        })
    }

    /// Adds the frames of the first suspended future in `value`. Returns `None` if there is none.
    fn enter(&mut self, value: &Value<'a>, depth: usize) -> Option<()> {
        self.values_left = self.values_left.checked_sub(1)?;
        let depth = depth.checked_sub(1)?;
        if value.of.tag()? != gimli::DW_TAG_structure_type {
            return None;
        }
        let name = self.entries.name(&value.of)?;
        if name.starts_with("Pin<") {
            return self.enter(&self.pinned(value)?, depth);
        }
        let Some(variant) = self.variant(value) else {
            let members = value.of.children().into_iter().filter(|it| it.tag() == Some(gimli::DW_TAG_member));
            return members.into_iter().find_map(|member| self.enter(&self.part(value, &member)?, depth));
        };
        let state = self.part(value, &variant)?;
        if !name.starts_with("{async_") {
            return self.enter(&state, depth);
        }
        if !self.entries.name(&state.of)?.starts_with("Suspend") {
            return None;
        }
        self.frames.extend(self.frame(&value.of, &variant));
        let is_in_macro = self.frames.last().is_some_and(crate::frames::is_dependency);
        // `select!` and `join!` keep their futures in a variable, and await a closure that polls those.
        let mut names = ["__awaitee"].into_iter().chain(is_in_macro.then_some("futures"));
        names.find_map(|name| {
            self.enter(&self.member(&state, name)?, depth)
                .or_else(|| self.enter_referent(&self.member(&state, name)?, depth))
        });
        Some(())
    }

    fn enter_referent(&mut self, reference: &Value<'a>, depth: usize) -> Option<()> {
        let of =
            self.type_of(&reference.of).filter(|_referent| reference.of.tag() == Some(gimli::DW_TAG_pointer_type))?;
        self.enter(&Value { of, address: (self.read)(reference.address, 8)? }, depth)
    }

    /// The parameters and variables of `scope`, and of its blocks.
    fn variables(scope: &Entry<'a>) -> Vec<Entry<'a>> {
        let of_child = |child: Entry<'a>| match child.tag() {
            Some(gimli::DW_TAG_lexical_block) => Self::variables(&child),
            Some(gimli::DW_TAG_variable | gimli::DW_TAG_formal_parameter) => vec![child],
            _ => Vec::new(),
        };
        scope.children().into_iter().flat_map(of_child).collect()
    }

    /// The future and the id of the task at `address`. `poll` has a variable that points to a task of the right type.
    fn core(&self, poll: &Entry<'a>, address: u64) -> Option<Value<'a>> {
        let is_harness = |variable: &Entry<'a>| self.entries.name(variable).as_deref() == Some("harness");
        let harness = Value { of: self.type_of(&Self::variables(poll).into_iter().find(is_harness)?)?, address: 0 };
        let pointer = self.member(&self.member(&harness, "cell")?, "pointer")?;
        self.member(&Value { of: self.type_of(&pointer.of)?, address }, "core")
    }

    /// Walks the task at `address`, and returns its id.
    fn task(&mut self, poll: &Entry<'a>, address: u64) -> Option<u64> {
        let core = self.core(poll, address)?;
        self.enter(&self.member(&core, "stage")?, DEPTH_MAX)?;
        (self.read)(self.member(&core, "task_id")?.address, 8)
    }
}

impl Symbols {
    /// Calls `work` with a walk over the debug information of the module around `address`. Returns its result and the
    /// frames, innermost first.
    fn walk<T>(
        &self,
        address: u64,
        read: Read<'_>,
        work: impl FnOnce(&mut Walk<'_, '_>) -> Option<T>,
    ) -> Option<(T, Vec<Frame>)> {
        let module = self.module(address)?;
        let debug = self.image(module)?.debug.as_ref()?;
        let entries = debug.entries();
        let function_at = |address: u64| {
            let pc = address.wrapping_sub(module.raw.bias);
            locals::function(&entries.root(debug.unit_of(pc)?)?, pc)
        };
        let mut walk =
            Walk { entries: &entries, function_at: &function_at, read, values_left: VALUES_MAX, frames: Vec::new() };
        let result = work(&mut walk)?;
        let placed = |frame| Frame { module: Some(module.raw.path().to_owned()), ..frame };
        Some((result, walk.frames.into_iter().rev().map(placed).collect()))
    }

    /// The addresses of the instances of a generic Rust function in the module around `address`.
    pub fn instances(&self, address: u64, name: &str) -> Vec<u64> {
        let Some((module, image)) = self.module(address).and_then(|it| Some((it, self.image(it)?))) else {
            return Vec::new();
        };
        let last = name.rsplit("::").next().unwrap_or(name);
        let is_instance = |mangled: &str| {
            demangle(mangled).strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with("::<"))
        };
        let instances = image.all_functions().iter().filter(|it| it.name.contains(last) && is_instance(&it.name));
        instances.map(|symbol| symbol.address.wrapping_add(module.raw.bias)).collect()
    }

    /// The id and the frames of the tokio task at `address`, which the function at `poll` polls.
    pub fn task(&self, poll: u64, address: u64, read: Read<'_>) -> Option<(u64, Vec<Frame>)> {
        self.walk(poll, read, |walk| walk.task(&(walk.function_at)(poll)?, address))
    }

    /// The frames of the future for which a `block_on` in `stack` waits. Empty if there is none, or it is optimised out.
    pub fn blocked_on(&self, stack: &RawStack, read: Read<'_>) -> Vec<Frame> {
        let in_frame = |index: usize| {
            let pc = stack.addresses.get(index)?.checked_sub(1)?;
            if !self.positions(pc).last()?.function.as_ref()?.contains("block_on") {
                return None;
            }
            let bias = self.module(pc)?.raw.bias;
            self.walk(pc, read, |walk| {
                let function = (walk.function_at)(pc)?;
                let base = locals::frame_base(&function, stack.slots[index] + 8).unwrap_or(stack.slots[index - 1] + 8);
                Walk::variables(&function).into_iter().find_map(|variable| {
                    let Operation::FrameOffset { offset } = lookup::location(&variable, pc.wrapping_sub(bias))? else {
                        return None;
                    };
                    walk.enter(
                        &Value { of: walk.type_of(&variable)?, address: base.wrapping_add_signed(offset) },
                        DEPTH_MAX,
                    )
                })
            })
        };
        (1..stack.slots.len()).find_map(in_frame).map_or_default(|((), frames)| frames)
    }
}
