//! The sites of a Go program without debug information, as `go test` and `go run` build it. They have no values.

use super::Site;
use super::calls::{Callee, Name};
use super::flow::{Copies, Flow, Mark, Role};
use super::lines::{SourceFile, Wanted};
use crate::names::lookup::LookupError;
use crate::names::{Frame, Module, Symbols};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

fn site(symbols: &Symbols, address: u64) -> Site {
    Site { address, view: 0, repeats_at: None, place: symbols.positions(address).swap_remove(0), values: Vec::new() }
}

pub(super) fn add_lines(
    symbols: &Symbols,
    module: &Module,
    wanted: Wanted<'_>,
    found: &mut BTreeMap<PathBuf, SourceFile>,
) {
    let tables = symbols.image(module).and_then(|image| image.go.as_ref());
    let Some((tables, code)) = tables.zip(symbols.code_file(module)) else { return };
    let site = |address: u64| Site {
        values: wanted.values.iter().map(|value| (value.text.clone(), Err(LookupError::StrippedGo))).collect(),
        ..site(symbols, address.wrapping_add(module.raw.bias))
    };
    for function in tables.outlines() {
        let mut copies: BTreeMap<_, Vec<Mark>> = BTreeMap::new();
        for row in function.rows(&|file| Path::new(file).ends_with(wanted.file)) {
            let file = found.entry(row.file.into()).or_default();
            if file.lines.is_empty() || file.sample.is_standard {
                file.sample = site(row.address).place;
            }
            file.lines.insert(row.line);
            if row.line == wanted.line {
                let mark = Mark { address: row.address, view: 0, role: Role::Own(0) };
                copies.entry((row.file, row.inlined_call)).or_default().push(mark);
            }
        }
        for ((file, _), marks) in copies {
            let sites = &mut found.entry(file.into()).or_default().sites;
            if marks[0].address == function.code().start {
                sites.push(Site { place: site(marks[0].address).place, ..site(function.body()) });
            } else {
                let starts = Flow::read(&code, &[function.code()]).starts(&marks, Copies::None);
                sites.extend(starts.iter().map(|start| site(start.mark.address)));
            }
        }
    }
}

pub(super) fn callees(symbols: &Symbols, module: &Module, name: &Name) -> Option<Vec<Callee>> {
    let tables = symbols.image(module)?.go.as_ref()?;
    let code = symbols.code_file(module)?;
    let bias = module.raw.bias;
    let mut found = Vec::new();
    for function in tables.outlines() {
        if name.is(function.name()) {
            let place = symbols.positions(function.code().start.wrapping_add(bias)).pop()?;
            let entry = Site { place, ..site(symbols, function.body().wrapping_add(bias)) };
            found.push(Callee::inlined(entry).with_flow(&Flow::read(&code, &[function.code()]), bias));
        }
        for (address, callee) in function.inlined_calls().into_iter().filter(|(_, callee)| name.is(callee)) {
            let call = site(symbols, address.wrapping_add(bias));
            let place = Frame { function: Some(callee.to_owned()), inlined: true, ..call.place };
            found.push(Callee::inlined(Site { place, ..call }));
        }
    }
    Some(found)
}
