//! Decides which variable a name stands for at one point of a function.

use super::location::Location;
pub(in crate::names) use super::select::is_named;
use super::select::{Resolve, compile};
use super::{Absent, Context, Expression, Path};
use crate::names::dwarf::Entry;
use crate::names::lookup::{LookupError, is_called};
use crate::names::{Module, Symbols, demangle, variables};
use std::ops::Range;

/// A function, a call that is inlined into it, or a block.
pub(in crate::names) struct Scope<'a> {
    pub(in crate::names) entry: Entry<'a>,
    pub(in crate::names) ranges: Vec<Range<u64>>,
    /// The index of the function or the inlined call to which it belongs, which may be its own.
    pub(in crate::names) owner: usize,
    /// The owner of the scope around it.
    pub(in crate::names) outer: usize,
    /// Its variables and parameters.
    pub(in crate::names) variables: Vec<Entry<'a>>,
}

/// A point of a function from which names are looked up.
pub(in crate::names) struct Viewpoint<'s, 'e, 'a> {
    pub(in crate::names) context: Context<'e, 'a>,
    pub(in crate::names) scopes: &'s [Scope<'a>],
    /// The function or the inlined call whose variables count. With `None`, those of all scopes around the point do.
    pub(in crate::names) owner: Option<usize>,
    /// The declarations in this line and in later ones have not been passed.
    pub(in crate::names) next_line: u64,
}

impl Scope<'_> {
    pub(in crate::names) fn contains(&self, address: u64) -> bool {
        self.ranges.iter().any(|range| range.contains(&address))
    }
}

/// The scopes of `function`. Each comes before those inside it.
pub(in crate::names) fn scopes_of<'a>(function: &Entry<'a>) -> Vec<Scope<'a>> {
    let new =
        |entry: Entry<'a>, owner, outer| Scope { ranges: entry.ranges(), entry, owner, outer, variables: Vec::new() };
    let mut scopes = vec![new(function.clone(), 0, 0)];
    let mut index = 0;
    while index < scopes.len() {
        let owner = scopes[index].owner;
        for child in scopes[index].entry.children() {
            match child.tag() {
                Some(gimli::DW_TAG_lexical_block) => scopes.push(new(child, owner, owner)),
                Some(gimli::DW_TAG_inlined_subroutine) => scopes.push(new(child, scopes.len(), owner)),
                _ if is_variable(&child) => scopes[index].variables.push(child),
                _ => {}
            }
        }
        index += 1;
    }
    scopes
}

fn is_variable(entry: &Entry<'_>) -> bool {
    matches!(entry.tag(), Some(gimli::DW_TAG_variable | gimli::DW_TAG_formal_parameter | gimli::DW_TAG_constant))
        && entry.value(gimli::DW_AT_declaration).is_none()
}

/// Whether the location of `variable` is given for ranges of code, as only in optimised code.
pub(in crate::names) fn has_location_list(variable: &Entry<'_>) -> bool {
    variable.value(gimli::DW_AT_location).is_some_and(|value| value.exprloc_value().is_none())
}

impl<'a> Viewpoint<'_, '_, 'a> {
    fn own_scopes(&self) -> impl Iterator<Item = &Scope<'a>> {
        let counts =
            |scope: &&Scope<'a>| self.owner.map_or(scope.contains(self.context.pc), |owner| scope.owner == owner);
        self.scopes.iter().filter(counts)
    }

    /// The name of a variable in the source.
    pub(in crate::names) fn name_of(&self, variable: &Entry<'a>) -> Option<String> {
        Some(self.context.entries.name(variable)?.trim_start_matches('&').to_owned())
    }

    /// The names of the local variables.
    pub(in crate::names) fn names(&self) -> Vec<String> {
        self.own_scopes().flat_map(|scope| &scope.variables).filter_map(|variable| self.name_of(variable)).collect()
    }

    fn is_set(&self, variable: &Entry<'a>) -> bool {
        let entries = self.context.entries;
        let line = entries.inherited(variable, gimli::DW_AT_decl_line).and_then(|(_, line)| line.udata_value());
        let address = variable.value(gimli::DW_AT_location).and_then(|it| entries.fixed_address(&variable.unit, &it));
        // Fortran may declare a variable in an included file, or by its first use, which may be in a loop.
        let is_always_set = address.is_some() || variable.is_of_fortran();
        line < Some(self.next_line) || is_always_set || variable.tag() == Some(gimli::DW_TAG_formal_parameter)
    }

    /// The variables called `name`, each with its scope. The innermost is the last.
    fn named(&self, name: &str) -> Vec<(&Scope<'a>, &Entry<'a>)> {
        let all = self.own_scopes().flat_map(|scope| scope.variables.iter().map(move |variable| (scope, variable)));
        all.filter(|(_, it)| self.name_of(it).is_some_and(|own| is_named(it, &own, name))).collect()
    }

    /// The local variable that is in scope. The optimiser may have moved the point out of the code of its block, so a
    /// location that is given for this very point counts too.
    fn local(&self, name: &str) -> Option<&Entry<'a>> {
        let mut found = self.named(name);
        found.retain(|(_, variable)| self.is_set(variable));
        let is_around = |scope: &Scope<'a>| {
            scope.contains(self.context.pc) || scope.entry.tag() != Some(gimli::DW_TAG_lexical_block)
        };
        let is_live =
            |it: &Entry<'a>| has_location_list(it) && matches!(Location::of(&self.context, it), Location::Computed(_));
        let live = || {
            let line = |it: &Entry<'a>| self.context.entries.inherited(it, gimli::DW_AT_decl_line)?.1.udata_value();
            found.iter().max_by_key(|(_, variable)| line(variable)).filter(|(_, variable)| is_live(variable))
        };
        found.iter().rfind(|(scope, _)| is_around(scope)).or_else(live).map(|(_, variable)| *variable)
    }

    /// Compiles `path` if it names a local variable or a member of `this`.
    pub(in crate::names) fn compile_local(
        &self,
        symbols: &Symbols,
        path: &Path,
    ) -> Option<Result<Expression, LookupError>> {
        let resolve = &|path: &Path| self.compile(symbols, path);
        if let Some(variable) = self.local(&path.name) {
            return Some(compile(&self.context, variable, path, resolve));
        }
        let this = self.local("this")?;
        compile(&self.context, this, &Path::of_variable(&path.name).in_this(), resolve).ok()?;
        Some(compile(&self.context, this, &path.in_this(), resolve))
    }

    /// A variable that only the abstract instance of the function has: a static one, or one that has been optimised out.
    fn of_origin(&self, name: &str) -> Option<Entry<'a>> {
        let entries = self.context.entries;
        let origin = entries.reference(&self.scopes[self.owner?].entry, gimli::DW_AT_abstract_origin)?;
        let mut all = scopes_of(&origin).into_iter().flat_map(|scope| scope.variables);
        all.find(|variable| self.name_of(variable).as_deref() == Some(name))
    }

    pub(in crate::names) fn compile(&self, symbols: &Symbols, path: &Path) -> Result<Expression, LookupError> {
        if let Some(local) = self.compile_local(symbols, path) {
            return local;
        }
        let resolve = &|path: &Path| self.compile(symbols, path);
        let elsewhere = self.named(&path.name);
        if elsewhere.is_empty()
            && let Some(variable) = self.of_origin(&path.name)
        {
            return compile(&self.context, &variable, path, resolve);
        }
        let is_optimised = || self.scopes.iter().flat_map(|scope| &scope.variables).any(has_location_list);
        match elsewhere.iter().map(|(_, variable)| self.is_set(variable)).max() {
            // The variable may hide a global here.
            Some(true) if is_optimised() => Ok(Expression::absent(Absent::OptimisedOut)),
            _ if let Some(found) = global_in(&self.context, path, resolve) => found,
            Some(false) => Ok(Expression::absent(Absent::NotSet)),
            _ => symbols.compile_global(path, resolve),
        }
    }
}

/// Compiles `path` if it names a global of the module of `context`.
fn global_in(context: &Context<'_, '_>, path: &Path, resolve: Resolve<'_>) -> Option<Result<Expression, LookupError>> {
    let named = |path: &Path| {
        let variable = variables::named(context.debug, context.entries, &path.name, context.function.as_ref())?;
        Some(compile(context, &variable, path, resolve))
    };
    named(path).or_else(|| named(&path.with_package()?))
}

impl Symbols {
    /// Compiles `path` as the name of a global in any module.
    pub(in crate::names) fn compile_global(
        &self,
        path: &Path,
        resolve: Resolve<'_>,
    ) -> Result<Expression, LookupError> {
        let mut modules: Vec<&Module> = self.modules.iter().filter(|module| !module.is_runtime()).collect();
        modules.sort_by_key(|module| module.is_of_system());
        let is_stripped_go = |module: &&Module| self.image(module).is_some_and(|it| it.go.is_some() && !it.has_symbols);
        modules.iter().find_map(|module| self.global_of(module, path, resolve)).unwrap_or_else(|| {
            Err(if modules.iter().any(is_stripped_go) { LookupError::StrippedGo } else { LookupError::Unknown })
        })
    }

    fn global_of(&self, module: &Module, path: &Path, resolve: Resolve<'_>) -> Option<Result<Expression, LookupError>> {
        let image = self.image(module)?;
        let bias = module.raw.bias;
        let typed = image.debug.as_ref().and_then(|debug| {
            global_in(
                &Context {
                    debug,
                    entries: &debug.entries(),
                    bias,
                    function: None,
                    pc: 0,
                    view: None,
                    spills: Vec::new(),
                },
                path,
                resolve,
            )
        });
        let untyped = |path: &Path| {
            let symbol = image.objects().iter().find(|symbol| is_called(&demangle(&symbol.name), &path.name))?;
            Some(match path.selectors.first() {
                None => Ok(Expression::untyped(symbol.address.wrapping_add(bias), symbol.size)),
                Some((offset, _)) => Err(LookupError::NoPart(path.text[*offset..].to_owned())),
            })
        };
        typed.or_else(|| untyped(path)).or_else(|| untyped(&path.with_package()?))
    }
}
