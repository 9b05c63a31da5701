//! The sites at which a function is entered and left.

use super::flow::{Copies, Flow, Mark, Role};
use super::function::{Function, Source, qualified_name, rows_of};
use super::{Site, keep_nearest, stripped_go};
use crate::frames;
use crate::names::dwarf::Entry;
use crate::names::values::scope::is_named;
use crate::names::values::{Expression, Path, results};
use crate::names::{Frame, Module, Symbols, current_path, demangle, elf};
use gimli::X86_64;
use object::{Object, ObjectSymbol, SymbolKind};
use std::collections::{BTreeSet, HashMap};

/// One copy of a function's code.
#[derive(Clone, Debug)]
pub struct Callee {
    /// Where a call has its arguments.
    pub entry: Site,
    /// The addresses of the `ret` instructions. An inlined call has none.
    pub returns: Vec<u64>,
    /// The results there, and at the return address.
    pub results: Vec<(String, Expression)>,
    /// A call may also end without one of `returns`, by a tail call.
    pub may_jump_out: bool,
    /// A loop may lead to `entry` again within one call.
    pub loops_to_entry: bool,
}

/// A function in the dynamic symbols of a module.
#[derive(Clone, Copy, Debug)]
pub struct Export {
    /// Its address in the process.
    pub address: u64,
    /// It is one of relive's interceptors.
    pub is_of_runtime: bool,
    /// The address is that of a resolver, which chooses the function for this processor.
    pub is_indirect: bool,
}

/// The scopes and the name of a function, without its generic arguments. The receiver of a method is a scope.
fn components(name: &str) -> Vec<String> {
    let name = &frames::rust_path(name).unwrap_or_else(|| name.to_owned());
    // Rust's `<Type as Trait>::method`.
    let of_trait = name.strip_prefix('<').and_then(|rest| rest.rsplit_once(">::"));
    let name = match of_trait {
        Some((receiver, method)) => format!("{}::{method}", receiver.split(" as ").next().unwrap_or(receiver)),
        None => name.to_owned(),
    };
    // Go's type arguments, and the ABI tags of C++.
    let name = match (name.split_once('['), name.rsplit_once(']')) {
        (Some((before, _)), Some((_, after))) if !before.ends_with("operator") => format!("{before}{after}"),
        _ => name,
    };
    let short = frames::short(&name);
    let parts = short.strip_suffix("()").unwrap_or(&short).split([':', '.', '/']).filter(|part| !part.is_empty());
    parts.map(|part| part.strip_prefix("(*").map_or(part, |it| it.trim_end_matches(')')).to_owned()).collect()
}

/// The function that the user has named.
pub(super) struct Name(Vec<String>);

impl Name {
    /// Whether `text`, which may be mangled, is worth a closer look.
    fn occurs_in(&self, text: &str) -> bool {
        self.0.last().is_some_and(|last| text.contains(last.as_str()))
    }

    pub(super) fn is(&self, qualified: &str) -> bool {
        self.occurs_in(qualified) && components(qualified).ends_with(&self.0)
    }

    fn is_entry<'a>(&self, source: &Source<'a>, entry: &Entry<'a>) -> bool {
        let Some(own) = source.entries.name(entry) else { return false };
        // gcc gives no linkage name to a function of an anonymous namespace.
        let symbol = || Some(demangle(symbol_at(source, entry.ranges().first()?.start)?));
        matches!(&self.0[..], [only] if is_named(entry, &own, only))
            || self.occurs_in(&own)
                && qualified_name(&source.entries, entry).into_iter().chain(symbol()).any(|it| self.is(&it))
    }
}

/// The symbol of the function that begins at the file address `address`.
fn symbol_at<'a>(source: &Source<'a>, address: u64) -> Option<&'a str> {
    let image = source.symbols.image(source.symbols.module(address.wrapping_add(source.bias))?)?;
    image.function(address).filter(|symbol| symbol.address == address).map(|symbol| symbol.name.as_str())
}

fn entry_site(function: &Function<'_, '_>, owner: usize, address: u64, view: u64) -> Site {
    let Source { symbols, entries, bias, .. } = function.source;
    let viewpoint = function.viewpoint(owner, address, view, 0);
    let mut parameters: Vec<&Entry<'_>> =
        function.parameters(owner).filter(|it| !results::is_result(it, entries)).collect();
    // gcc has the parameters of an inlined call in another order than their declarations.
    parameters.sort_by_key(|it| entries.reference(it, gimli::DW_AT_abstract_origin).map(|origin| origin.offset));
    let names = parameters.into_iter().filter_map(|parameter| viewpoint.name_of(parameter));
    Site {
        address: address.wrapping_add(*bias),
        // Without views, a call comes before those that are inlined into it.
        view: if function.copies == Copies::ByStatement { view } else { owner as u64 },
        repeats_at: None,
        place: function.place(owner, address, function.declared(owner)),
        values: names.map(|name| (name.clone(), viewpoint.compile(symbols, &Path::of_variable(&name)))).collect(),
    }
}

impl Callee {
    pub(super) fn inlined(entry: Site) -> Self {
        Self { entry, returns: Vec::new(), results: Vec::new(), may_jump_out: false, loops_to_entry: false }
    }

    pub(super) fn with_flow(self, flow: &Flow, bias: u64) -> Self {
        Self {
            returns: flow.returns().map(|address| address.wrapping_add(bias)).collect(),
            may_jump_out: flow.may_jump_out(),
            loops_to_entry: flow.is_target(self.entry.address.wrapping_sub(bias)),
            ..self
        }
    }

    /// A function without debug information. It shows the registers of the first arguments and of the result.
    pub fn untyped(address: u64, name: &str) -> Self {
        let arguments = [("rdi", X86_64::RDI), ("rsi", X86_64::RSI), ("rdx", X86_64::RDX)];
        let values = arguments.map(|(name, register)| (name.to_owned(), Ok(Expression::register(register.0)))).into();
        let place = Frame { function: Some(name.to_owned()), ..Frame::default() };
        let results = vec![("rax".to_owned(), Expression::register(X86_64::RAX.0))];
        Self {
            results,
            may_jump_out: true,
            ..Self::inlined(Site { address, view: 0, repeats_at: None, place, values })
        }
    }
}

/// The function itself. `None` for a part that gcc has split off, because the call has been seen in the other part.
fn out_of_line(function: &Function<'_, '_>) -> Option<Callee> {
    let symbol = symbol_at(function.source, function.entry()).unwrap_or_default();
    if symbol.contains(".part.") {
        return None;
    }
    let is_clone = symbol.contains(".isra.") || symbol.contains(".constprop.");
    let results =
        results::of(&function.viewpoint(0, function.body(), 0, 0).context, &function.scopes[0].entry, is_clone);
    let callee = Callee { results, ..Callee::inlined(entry_site(function, 0, function.body(), 0)) };
    Some(callee.with_flow(&function.flow, function.source.bias))
}

/// The addresses and the views at which an inlined call begins.
fn inlined_entries(function: &Function<'_, '_>, owner: usize) -> Vec<(u64, u64)> {
    let entry = &function.scopes[owner].entry;
    let column =
        function.source.entries.inherited(entry, gimli::DW_AT_decl_column).and_then(|(_, it)| it.udata_value());
    // gcc has inlined the split-off part of a function again.
    if column.is_some()
        && entry.number(gimli::DW_AT_call_column) == column
        && function.called(owner) == function.declared(owner)
    {
        return Vec::new();
    }
    if let Some(first) = function.inlined_entry(owner) {
        // Each copy of the call begins with a row for the name in the function's definition.
        let Some((file, line)) = function.declared(owner) else { return vec![first] };
        let rows =
            function.rows.iter().filter(|row| row.is_statement && row.line == line && Some(row.column) == column);
        let mut all: Vec<(u64, u64)> =
            rows.filter(|row| function.owner_of(row, &file) == owner).map(|row| (row.address, row.view)).collect();
        all.retain(|&at| function.owners().all(|other| function.inlined_entry(other) != Some(at)));
        all.push(first);
        return all;
    }
    let ranges = function.scopes[owner].ranges.iter();
    let mut marks: Vec<Mark> =
        ranges.map(|range| Mark { address: range.start, view: 0, role: Role::Inlined }).collect();
    marks.sort_by_key(|mark| mark.address);
    function.flow.starts(&marks, Copies::None).iter().map(|start| (start.mark.address, 0)).collect()
}

fn add_unit(source: &Source<'_>, start: usize, name: &Name, found: &mut Vec<Callee>) {
    let mut by_origin = HashMap::new();
    let mut named = BTreeSet::new();
    let mut addresses = Vec::new();
    let mut outer = None;
    source.entries.each_code(start, |code| {
        if !code.inlined {
            outer = Some(code.entry.clone());
        }
        let is_meant = match code.origin {
            Some(origin) if code.inlined => {
                *by_origin.entry(origin).or_insert_with(|| name.is_entry(source, code.entry))
            }
            _ => name.is_entry(source, code.entry),
        };
        if is_meant {
            named.insert(code.entry.offset);
            // An inlined call may have no instruction of its own.
            let ranges = [code.entry].into_iter().chain(&outer).flat_map(Entry::ranges);
            addresses.extend(ranges.take(1).map(|range| range.start));
        }
    });
    let (Some(root), false) = (source.entries.root(start), addresses.is_empty()) else { return };
    for function in source.functions_at(start, &rows_of(&root), &addresses) {
        for owner in function.owners().filter(|&owner| named.contains(&function.scopes[owner].entry.offset)) {
            if owner == 0 {
                found.extend(out_of_line(&function));
                continue;
            }
            for (address, view) in inlined_entries(&function, owner) {
                found.push(Callee::inlined(entry_site(&function, owner, address, view)));
            }
        }
    }
}

impl Symbols {
    /// All copies of the functions whose names end in `name`. Those of the user hide those of libraries. The C and C++
    /// libraries are left to [`Self::exports`].
    pub fn callees(&self, name: &str) -> Vec<Callee> {
        let name = Name(components(name));
        let mut found = Vec::new();
        for module in self.own_modules() {
            let before = found.len();
            if let Some(source) = Source::of(self, module) {
                source.entries.unit_starts().into_iter().for_each(|start| add_unit(&source, start, &name, &mut found));
            }
            if found.len() == before {
                found.extend(stripped_go::callees(self, module, &name).unwrap_or_default());
            }
            if found.len() == before {
                found.extend(self.by_symbol(module, &name).unwrap_or_default());
            }
        }
        // Several units may describe the one copy of an inline function that the linker has kept.
        let mut seen = BTreeSet::new();
        found.retain(|it| seen.insert((it.entry.address, it.entry.view, it.entry.place.inlined)));
        keep_nearest(&mut found, |callee| &callee.entry.place);
        if found.iter().any(|callee| callee.entry.place.line.is_some() && !frames::is_system(&callee.entry.place)) {
            found.retain(|callee| callee.entry.place.line.is_some());
        }
        found
    }

    fn by_symbol(&self, module: &Module, name: &Name) -> Option<Vec<Callee>> {
        let bias = module.raw.bias;
        let file = self.code_file(module)?;
        let mut found = Vec::new();
        for symbol in self.image(module)?.all_functions().iter().filter(|symbol| name.occurs_in(&symbol.name)) {
            let qualified = demangle(&symbol.name);
            if name.is(&qualified) && !qualified.contains(".cold") && !qualified.contains(".part.") {
                let code = symbol.address..symbol.address.saturating_add(symbol.size);
                let callee = Callee::untyped(symbol.address.wrapping_add(bias), &qualified);
                found.push(callee.with_flow(&Flow::read(&file, &[code]), bias));
            }
        }
        Some(found)
    }

    /// The functions that the modules export as `name`.
    pub fn exports(&self, name: &str) -> Vec<Export> {
        let mut found = Vec::new();
        for module in &self.modules {
            elf::with_elf(current_path(&module.raw.file, &self.relocated), |file| {
                // Reading each name by itself would take a system call.
                let names = elf::section(file, ".dynstr");
                for symbol in file.dynamic_symbols().filter(|it| !it.is_undefined() && it.kind() == SymbolKind::Text) {
                    let raw = symbol.elf_symbol();
                    let own = names.get(raw.st_name.get(file.endian()) as usize..).unwrap_or_default();
                    if own.strip_prefix(name.as_bytes()).is_some_and(|rest| rest.first() == Some(&0)) {
                        found.push(Export {
                            address: symbol.address().wrapping_add(module.raw.bias),
                            is_of_runtime: module.is_runtime(),
                            is_indirect: raw.st_type() == object::elf::STT_GNU_IFUNC,
                        });
                    }
                }
            });
        }
        // A function may have several versions at one address.
        found.sort_by_key(|export| export.address);
        found.dedup_by_key(|export| export.address);
        found
    }

    /// The names of all functions, without their scopes.
    pub fn function_names(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for image in self.own_modules().filter_map(|module| self.image(module)) {
            names.extend(image.all_functions().iter().map(|symbol| demangle(&symbol.name)));
            names.extend(image.go.iter().flat_map(crate::go::GoTables::outlines).map(|it| it.name().to_owned()));
            let Some(entries) = image.debug.as_ref().map(|debug| debug.entries()) else { continue };
            for start in entries.unit_starts() {
                entries.each_code(start, |code| {
                    if code.entry.value(gimli::DW_AT_inline).is_some() {
                        names.extend(entries.name(code.entry));
                    }
                });
            }
        }
        names.iter().filter_map(|name| components(name).pop()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Name, components};

    #[test]
    fn a_name_matches_whole_scopes_at_the_end() {
        let is = |name, qualified| Name(components(name)).is(qualified);
        assert!(is("Cache::put", "void app::Cache<int>::put<char>(int) const"));
        assert!(is("Cache::drop", "<app::Cache<T> as core::ops::Drop>::drop"));
        assert!(is("Cache::put", "<app::Cache<u8>>::put::<<app::Key>::new::{closure#0}>"));
        assert!(is("name", "name[abi:cxx11](int)"));
        for name in ["Put", "Cache.Put", "(*Cache).Put", "app.(*Cache).Put"] {
            assert!(is(name, "example.org/app.(*Cache[go.shape.int]).Put"), "{name}");
        }
        assert!(!is("put", "app::input") && !is("Other::put", "Cache::put") && !is("put", "put::{{closure}}"));
        assert!(!is("", "put"));
    }
}
