//! Names and ids find their rows.

use relive_mpi_table::{Class, Form, all, extensions, find, find_by_id, find_extension, id_of};
use std::collections::BTreeSet;

#[test]
fn names_and_ids_are_unique() {
    let entries: Vec<_> = all().chain(extensions()).collect();
    assert_eq!(entries.iter().map(ToString::to_string).collect::<BTreeSet<_>>().len(), entries.len());
    assert_eq!(entries.iter().map(|entry| entry.id()).collect::<BTreeSet<_>>().len(), entries.len());
}

#[test]
fn every_function_is_found_by_its_name_and_its_id() {
    for entry in all() {
        let printed = entry.to_string();
        let name = printed.strip_prefix("MPI_").unwrap().as_bytes();
        assert_eq!(find(name), Some(entry));
        assert_eq!(entry.id(), id_of(name), "{entry}");
        assert_eq!(find_by_id(entry.id()), Some(entry));
        assert_eq!(entry.is_large, name.ends_with(b"_c"), "{entry}");
    }
}

#[test]
fn other_names_are_not_found() {
    for name in ["", "_c", "recv", "MPI_Recv", "Recv_", "Recv_c_c", "Barrier_c", "Type_get_envelope_c_c", "DUP_FN"] {
        assert_eq!(find(name.as_bytes()), None, "{name}");
        assert_eq!(find_by_id(id_of(name.as_bytes())), None, "{name}");
    }
}

/// Traces store ids, so the hash function must not change.
#[test]
fn ids_are_fnv_1a() {
    assert_eq!(id_of(b"foobar"), 0xBF9C_F968);
}

#[test]
fn only_harmless_extensions_are_found() {
    for entry in extensions() {
        let printed = entry.to_string();
        let name = printed.strip_prefix("MPIX_").unwrap().as_bytes();
        assert_eq!((find_extension(name), find_by_id(id_of(name)), find(name)), (Some(entry), Some(entry), None));
    }
    assert_eq!(find_extension(b"Query_cuda_support").unwrap().function.class, Class::Local);
    for name in ["Grequest_start", "Comm_revoke", "Psend_init", "Send_init", "Ibcast"] {
        assert_eq!(find_extension(name.as_bytes()), None, "{name}");
    }
}

#[test]
fn each_send_names_the_nonblocking_send_of_its_mode() {
    let mut sends = 0;
    for entry in all() {
        if let Class::Send { nonblocking, .. } = entry.function.class {
            let mode = entry.function.name.trim_start_matches('I').trim_end_matches("_init").to_lowercase();
            assert_eq!(nonblocking, format!("I{mode}"));
            let class = find(nonblocking.as_bytes()).unwrap().function.class;
            assert_eq!(class, Class::Send { form: Form::Nonblocking, nonblocking });
            sends += 1;
        }
    }
    assert_eq!(sends, 4 * 3 * 2, "four modes, three forms, two count widths");
}
