//! Generates `docs/mpi-functions.md` from the table, and checks that the page is current.

use relive_mpi_table::{Class, Entry, Function, all, extensions};
use std::collections::BTreeSet;
use std::fmt::Write;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/mpi-functions.md");
const COMMAND: &str = "RELIVE_WRITE_DOCS=1 cargo test -p relive-mpi-table --test page";

struct Group {
    title: &'static str,
    text: &'static str,
    contains: fn(Class) -> bool,
}

const GROUPS: &[Group] = &[
    Group {
        title: "Receives and probes",
        text: "An order trace stores the source and tag that a wildcard matched, each run of failed probes as one \
               count, and a sampled checksum of the received data. A self-contained trace also stores the status and \
               the received bytes.",
        contains: |class| {
            matches!(
                class,
                Class::Receive(_)
                    | Class::SendReceive(_)
                    | Class::SendReceiveReplace(_)
                    | Class::Probe(_)
                    | Class::MatchedProbe(_)
                    | Class::MatchedReceive(_)
            )
        },
    },
    Group {
        title: "Completion",
        text: "An order trace stores which requests completed, and each run of failed tests as one count. A \
               self-contained trace also stores the statuses and the bytes that the requests received.",
        contains: |class| matches!(class, Class::Complete(..)),
    },
    Group {
        title: "Starting, cancelling and freeing requests",
        text: "Both kinds of trace store whether a cancellation succeeded. A started request is recorded when it \
               completes.",
        contains: |class| matches!(class, Class::Start | Class::StartAll | Class::Cancel | Class::FreeRequest),
    },
    Group {
        title: "Sends",
        text: "Neither kind of trace stores the data that a rank sends.",
        contains: |class| matches!(class, Class::Send { .. }),
    },
    Group {
        title: "Blocking collectives, communicator creation and MPI-IO",
        text: "These may wait for other ranks, but their results are deterministic. An order trace keeps a sampled \
               checksum of the buffers that are written in full. A self-contained trace stores every result.",
        contains: |class| class == Class::Blocking,
    },
    Group {
        title: "Other non-blocking and persistent operations",
        text: "The request is recorded when it completes, and the buffer is then treated as that of a blocking \
               collective.",
        contains: |class| matches!(class, Class::Request { .. }),
    },
    Group {
        title: "One-sided communication",
        text: "An order trace cannot hold a window. The others store what the rank fetches, and how the rank's \
               windows have changed at each call that may synchronise. The other functions on windows are in the \
               groups of their kind.",
        contains: |class| matches!(class, Class::Window(_)),
    },
    Group { title: "Timers", text: "Both kinds of trace store the value.", contains: |class| class == Class::Time },
    Group {
        title: "Initialization and termination",
        text: "The replay of an order trace runs these in the library. A self-contained trace stores their results.",
        contains: |class| matches!(class, Class::Init | Class::Finalize | Class::Abort),
    },
    Group {
        title: "Functions that register callbacks",
        text: "These are local functions. The callbacks are part of the program, not of the library.",
        contains: |class| matches!(class, Class::Register(_)),
    },
    Group {
        title: "Local functions",
        text: "Their results follow from earlier calls. An order trace stores nothing, and a self-contained trace \
               stores every result.",
        contains: |class| {
            matches!(
                class,
                Class::Local | Class::AllocateMemory | Class::FreeMemory | Class::GetAttribute | Class::FreeDatatype
            )
        },
    },
];

/// The sorted names of the rows whose class is `wanted`.
fn names(wanted: impl Fn(Class) -> bool) -> String {
    let rows = all().map(|entry| entry.function).filter(|function| wanted(function.class));
    let name = |row: &Function| format!("`{}{}`", row.name, if row.has_large_form { "[_c]" } else { "" });
    let mut names: Vec<_> = rows.map(name).collect::<BTreeSet<_>>().into_iter().collect();
    names.sort_by_key(|name| name.replace(['`', '['], " "));
    names.join(", ")
}

fn refusal(entry: Entry) -> Option<&'static str> {
    if let Class::Refused(reason) = entry.function.class { Some(reason) } else { None }
}

fn page() -> String {
    let (functions, refused) = (all().count(), all().filter_map(refusal).count());
    let mut page = format!(
        "# MPI functions\n\n\
         relive classifies {functions} C functions: those of MPI 4.1, the removed MPI-1 functions that libraries still \
         export, and the additions of MPI 5. It refuses {refused} of them. Names are given without `MPI_`, and `[_c]` \
         stands for the large-count form.\n\n\
         The replay of an *order trace* runs the whole job on the MPI library. A *self-contained trace* replays one \
         rank without running the library.\n\n\
         This page is generated from `crates/shared/mpi-table/src/table/` by `{COMMAND}`.\n"
    );
    for group in GROUPS {
        write!(page, "\n## {}\n\n{}\n\n{}\n", group.title, group.text, names(group.contains)).unwrap();
    }
    page +=
        "\n## Refused functions\n\nA call ends the recording of its rank with a message that names the function.\n\n";
    page += "| Reason | Functions |\n|---|---|\n";
    for reason in all().filter_map(refusal).collect::<BTreeSet<_>>() {
        let functions = names(|class| class == Class::Refused(reason));
        writeln!(page, "| {reason} | {functions} |").unwrap();
    }
    let local: Vec<_> = extensions().map(|entry| format!("`{entry}`")).collect();
    write!(
        page,
        "\n## Extensions\n\nThe persistent collectives of Open MPI 4, such as `MPIX_Bcast_init`, are treated as the \
         standard ones. These are local functions: {}. Every other `MPIX_` function is refused.\n",
        local.join(", ")
    )
    .unwrap();
    page
}

#[test]
fn every_function_is_in_one_group() {
    for entry in all() {
        let groups = GROUPS.iter().filter(|group| (group.contains)(entry.function.class)).count();
        assert_eq!(groups, usize::from(refusal(entry).is_none()), "{entry}");
    }
}

#[test]
fn the_page_is_current() {
    let wanted = page();
    if std::env::var_os("RELIVE_WRITE_DOCS").is_some() {
        std::fs::write(PAGE, &wanted).unwrap();
    }
    let found = std::fs::read_to_string(PAGE).unwrap_or_default();
    assert!(found == wanted, "docs/mpi-functions.md is stale: run {COMMAND}");
}
