//! The constants in `Family::abi` are those that a C program sees.

use crate::implementation::INSTALLED;
use relive_mpi_table::{Abi, Combiner, Constant, Family};
use std::collections::{BTreeMap, BTreeSet};

/// What `probe.c` prints if the implementation has this ABI.
fn expected(abi: &Abi) -> BTreeMap<String, String> {
    let handles = ["Comm", "Datatype", "Errhandler", "Group", "Info", "Message", "Op", "Request", "Win"];
    let words = ["File", "Aint", "Count", "Offset", "T_enum", "T_cvar_handle", "T_pvar_handle", "T_pvar_session"];
    let sizes = handles.map(|name| (name, abi.handle_bytes)).into_iter().chain(words.map(|name| (name, 8)));
    let sizes = sizes.chain([("Status", abi.status_bytes)]);
    let mut lines: BTreeMap<_, _> =
        sizes.map(|(name, bytes)| (format!("sizeof(MPI_{name})"), bytes.to_string())).collect();

    let numbers = [
        ("SOURCE", abi.source_offset as i32),
        ("TAG", abi.source_offset as i32 + 4),
        ("ERROR", abi.source_offset as i32 + 8),
        ("SUCCESS", 0),
        ("UNDEFINED", Abi::UNDEFINED),
        ("ANY_SOURCE", abi.any_source),
        ("ANY_TAG", abi.any_tag),
        ("PROC_NULL", abi.proc_null),
        ("ROOT", abi.root),
        ("THREAD_MULTIPLE", abi.thread_multiple),
        ("ERR_IN_STATUS", abi.err_in_status),
        ("ERR_PENDING", abi.err_pending),
        ("ORDER_C", abi.order_c),
    ];
    let topologies = ["CART", "GRAPH", "DIST_GRAPH"].into_iter().zip(abi.topologies);
    let keys = ["TAG_UB", "HOST", "IO", "WTIME_IS_GLOBAL", "APPNUM", "LASTUSEDCODE", "UNIVERSE_SIZE"];
    for (name, value) in numbers.into_iter().chain(topologies).chain(keys.into_iter().zip(abi.predefined_keys)) {
        lines.insert(format!("MPI_{name}"), value.to_string());
    }
    for (name, address) in
        [("STATUS_IGNORE", abi.status_ignore), ("STATUSES_IGNORE", abi.status_ignore), ("IN_PLACE", abi.in_place)]
    {
        lines.insert(format!("MPI_{name}"), (address as isize).to_string());
    }
    for (combiner, value) in Combiner::ALL.into_iter().zip(abi.combiners) {
        let name = format!("{combiner:?}").replace("Block", "_Block").to_uppercase();
        lines.insert(format!("MPI_COMBINER_{name}"), value.to_string());
    }
    for (name, constant) in [
        ("COMM_WORLD", abi.comm_world),
        ("COMM_SELF", abi.comm_self),
        ("COMM_NULL", abi.comm_null),
        ("DATATYPE_NULL", abi.datatype_null),
        ("REQUEST_NULL", abi.request_null),
        ("BYTE", abi.byte),
        ("PACKED", abi.packed),
    ] {
        let value = match constant {
            Constant::Value(value) => format!("{value:#x}"),
            Constant::Symbol(symbol) => symbol.to_owned(),
        };
        lines.insert(format!("MPI_{name}"), value);
    }
    lines
}

#[test]
fn constants_equal_those_of_a_compiled_probe() {
    let mut differences = Vec::new();
    for mpi in &*INSTALLED {
        let expected = expected(mpi.family.abi());
        for name in expected.keys().chain(mpi.constants.keys()).collect::<BTreeSet<_>>() {
            let (ours, theirs) = (expected.get(name), mpi.constants.get(name));
            if ours != theirs {
                differences.push(format!("{}: {name} is {theirs:?}, not {ours:?}", mpi.name));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn the_family_of_each_library_is_detected() {
    for mpi in &*INSTALLED {
        let detected = Family::detect(|symbol| mpi.symbols.contains(str::from_utf8(symbol).unwrap()));
        assert_eq!(detected, Some(mpi.family), "{}", mpi.name);
    }
    assert_eq!(Family::detect(|symbol| symbol == b"PMPI_Init"), None);
}
