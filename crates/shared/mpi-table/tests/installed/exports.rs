//! The table has a row for every function that a library exports.

use crate::implementation::INSTALLED;
use relive_mpi_table::{all, find, find_extension};

#[test]
fn every_exported_function_has_a_row() {
    for mpi in &*INSTALLED {
        assert!(mpi.functions.len() > 400, "{} exports only {} functions", mpi.name, mpi.functions.len());
        let missing: Vec<_> = mpi.functions.iter().filter(|name| find(name.as_bytes()).is_none()).collect();
        assert!(missing.is_empty(), "{} exports functions without a row: {missing:?}", mpi.name);
    }
}

/// Finds misspelled rows. Debian's libraries lack 64 functions, most of them new in MPI 4.1 or 5.
#[test]
fn rows_name_exported_functions() {
    let is_exported = |name: &String| INSTALLED.iter().any(|mpi| mpi.symbols.contains(name));
    let unknown: Vec<_> = all().map(|entry| entry.to_string()).filter(|name| !is_exported(name)).collect();
    let newer_functions = if relive_testing::long() { 0 } else { 64 };
    assert!(unknown.len() <= newer_functions, "no library exports these {}: {unknown:?}", unknown.len());
}

#[test]
fn the_persistent_collectives_of_open_mpi_4_have_the_standard_rows() {
    let symbols = INSTALLED.iter().flat_map(|mpi| &mpi.symbols);
    let extensions = symbols.filter_map(|name| name.strip_prefix("MPIX_"));
    let collectives: Vec<_> = extensions.filter(|name| name.ends_with("_init") && *name != "Threadcomm_init").collect();
    assert_eq!(collectives.len(), 22);
    for name in collectives {
        assert_eq!(find_extension(name.as_bytes()).map(|entry| entry.function.name), Some(name));
    }
}
