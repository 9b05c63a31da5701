//! Checks the symbol table against this machine's libraries, the event families and `docs/symbols.md`.

use object::{Object, ObjectSymbol};
use relive_libc_table::{ADDED_IN, Document, Family, TABLE, Treatment, find, must_be_known};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The path of the library that the C compiler links with. Under `cargo xtask distros` that is not the machine's own.
fn library(name: &str) -> PathBuf {
    let output = Command::new("cc").arg(format!("-print-file-name={name}")).output().expect("the C compiler");
    let path = PathBuf::from(String::from_utf8_lossy(&output.stdout).trim_end());
    assert!(path.is_absolute(), "the C compiler does not find {name}");
    path
}

fn exports(name: &str) -> BTreeSet<String> {
    let bytes = fs::read(library(name)).expect("the library is readable");
    let file = object::File::parse(&*bytes).expect("the library is an object file");
    let defined = file.dynamic_symbols().filter(ObjectSymbol::is_definition);
    // Dynamic symbol names have no version, except where a linker appended one after an `@`.
    defined.filter_map(|symbol| symbol.name().ok()?.split('@').next().map(str::to_owned)).collect()
}

/// The symbol versions that libc defines, each of which has an absolute symbol of its name.
fn glibc_versions() -> BTreeSet<String> {
    let bytes = fs::read(library("libc.so.6")).expect("the library is readable");
    let file = object::File::parse(&*bytes).expect("the library is an object file");
    let names = file.dynamic_symbols().filter_map(|symbol| symbol.name().ok());
    let versions: BTreeSet<_> = names.filter(|name| name.starts_with("GLIBC_")).map(str::to_owned).collect();
    assert!(versions.contains("GLIBC_2.34"), "{versions:?}");
    versions
}

#[test]
fn each_c23_function_is_treated_like_its_predecessor() {
    let older = |name: &str| [format!("__isoc99_{name}"), name.to_owned()].iter().find_map(|name| find(name));
    let listed = TABLE.iter().map(|symbol| symbol.name.to_owned());
    for name in exports("libc.so.6").into_iter().chain(listed) {
        if let Some(plain) = name.strip_prefix("__isoc23_") {
            assert_eq!(find(&name).map(|it| it.treatment), older(plain).map(|it| it.treatment), "{name}");
        }
    }
}

#[test]
fn every_synchronisation_symbol_of_the_libraries_is_classified() {
    let mut closed = 0;
    let mut missing = Vec::new();
    for library in ["libc.so.6", "libstdc++.so.6"] {
        for name in exports(library).into_iter().filter(|name| must_be_known(name)) {
            closed += 1;
            if find(&name).is_none() {
                missing.push(format!("{name} ({library})"));
            }
        }
    }
    assert!(closed > 150, "only {closed} symbols with the required prefixes were found: were the libraries read?");
    assert!(missing.is_empty(), "not in the table: {missing:#?}");
}

#[test]
fn a_required_name_is_never_left_unordered() {
    let wrong: Vec<_> = TABLE.iter().filter(|s| must_be_known(s.name) && s.treatment == Treatment::Unordered).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn every_entry_is_unique_and_exported_by_glibc_or_a_gcc_library() {
    let mut known = exports("libc.so.6");
    known.extend(exports("libstdc++.so.6"));
    known.extend(exports("libgcc_s.so.1"));
    // LeakSanitizer calls this function if the program defines it.
    known.insert("__lsan_is_turned_off".to_owned());
    let versions = glibc_versions();
    let mut seen = BTreeSet::new();
    for symbol in &TABLE {
        assert!(seen.insert(symbol.name), "{} is listed twice", symbol.name);
        let added = ADDED_IN.iter().find(|(_, names)| names.contains(&symbol.name));
        let is_too_new = added.is_some_and(|(minor, _)| !versions.contains(&format!("GLIBC_2.{minor}")));
        assert!(known.contains(symbol.name) || is_too_new, "{} is exported by no library", symbol.name);
        assert!(!symbol.why.is_empty() && !symbol.why.contains(['\n', '|']), "{}: {:?}", symbol.name, symbol.why);
    }
}

#[test]
fn families_have_the_names_that_events_have() {
    let ours: BTreeSet<_> = Family::ALL.iter().map(|family| family.name()).collect();
    // Atomic instructions and MPI calls are not symbols of these libraries.
    let others = [relive_order::Kind::Atomic, relive_order::Kind::Mpi];
    let by_calls = relive_order::Kind::ALL.iter().filter(|kind| !others.contains(kind));
    let events: BTreeSet<_> = by_calls.map(|kind| kind.family().name()).collect();
    assert_eq!(ours, events);
}

#[test]
fn the_page_is_made_from_the_table() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/symbols.md");
    let wanted = Document.to_string();
    if std::env::var_os("RELIVE_WRITE_DOCS").is_some() {
        fs::write(&page, &wanted).expect("docs/symbols.md can be written");
    }
    let found = fs::read_to_string(&page).unwrap_or_default();
    assert!(found == wanted, "docs/symbols.md is stale: run RELIVE_WRITE_DOCS=1 cargo test -p relive-libc-table");
}
