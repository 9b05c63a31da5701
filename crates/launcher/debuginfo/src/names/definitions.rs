//! Finds the definition of a type that a unit only declares. A compiler describes a class of C++ only in the unit that has
//! its virtual functions or its constructor.

use super::dwarf::{Entries, Entry};
use std::collections::HashMap;

/// The offset in `.debug_info` of the definition, by that of a declaration.
pub(super) type Definitions = HashMap<usize, usize>;

/// Calls `visit` with each structure, class and union of the unit, and its qualified name.
fn each_class<'a>(entries: &Entries<'a>, root: &Entry<'a>, visit: &mut dyn FnMut(&Entry<'a>, &str)) {
    let mut cursor = root.unit.entries();
    let mut scopes: Vec<(isize, String)> = Vec::new();
    while let Ok(Some(found)) = cursor.next_dfs() {
        let depth = found.depth();
        while scopes.pop_if(|(outer, _)| *outer >= depth).is_some() {}
        let is_class =
            matches!(found.tag(), gimli::DW_TAG_structure_type | gimli::DW_TAG_class_type | gimli::DW_TAG_union_type);
        if !is_class && found.tag() != gimli::DW_TAG_namespace {
            continue;
        }
        let entry = root.sibling(found.offset());
        let name =
            format!("{}::{}", scopes.last().map_or("", |(_, outer)| outer), entries.name(&entry).unwrap_or_default());
        if is_class {
            visit(&entry, &name);
        }
        scopes.push((depth, name));
    }
}

fn collect(entries: &Entries<'_>) -> Definitions {
    let mut declared = Vec::new();
    let mut defined = HashMap::new();
    for root in entries.all_roots() {
        each_class(entries, &root, &mut |entry, name| {
            let Some(size) = entry.number(gimli::DW_AT_byte_size) else {
                return declared.push((entry.section_offset(), name.to_owned()));
            };
            let identity = (size, entry.number(gimli::DW_AT_decl_line));
            let (first, offset) = defined.entry(name.to_owned()).or_insert((identity, entry.section_offset()));
            // In C, two files may give one name to different types.
            if *first != identity {
                *offset = None;
            }
        });
    }
    declared.into_iter().filter_map(|(offset, name)| offset.zip(defined.get(&name)?.1)).collect()
}

/// The definition of the type `of`, or else `of` itself.
pub(super) fn of<'a>(entries: &Entries<'a>, of: &Entry<'a>) -> Entry<'a> {
    let find = || {
        let offset = entries.definitions.get_or_init(|| collect(entries)).get(&of.section_offset()?)?;
        entries.at_section_offset(false, *offset)
    };
    let is_declaration = of.value(gimli::DW_AT_declaration).is_some() && !of.supplementary();
    is_declaration.then(find).flatten().unwrap_or_else(|| of.clone())
}
