//! The rows agree with the prototypes in each `mpi.h`.

use crate::implementation::INSTALLED;
use relive_mpi_table::{Amount, Argument, Buffer, Callback, Class, Entry, Output, Ranks, find};
use std::collections::{BTreeMap, BTreeSet};

const INT: &[&str] = &["int", "MPI_T_source_order"];
const WORD: &[&str] = &[
    "MPI_Aint",
    "MPI_Count",
    "MPI_Offset",
    "MPI_File",
    "void",
    "MPI_T_enum",
    "MPI_T_cvar_handle",
    "MPI_T_pvar_handle",
    "MPI_T_pvar_session",
    "MPI_T_event_registration",
];
const HANDLE: &[&str] = &[
    "MPI_Comm",
    "MPI_Datatype",
    "MPI_Errhandler",
    "MPI_Group",
    "MPI_Info",
    "MPI_Message",
    "MPI_Op",
    "MPI_Request",
    "MPI_Session",
    "MPI_Win",
];
const STATUS: &[&str] = &["MPI_Status", "MPI_F08_status", "MPI_Fint", "int"];

/// The pointers to non-const memory that a row rightly does not list as outputs.
fn exceptions(entry: Entry) -> &'static [Argument] {
    match (entry.function.class, entry.function.name) {
        // The scope says where the requests, flags, indices and statuses are.
        (Class::Complete(..), _) => &[0, 1, 2, 3, 4],
        // Only the status says how much of the buffer of a point-to-point receive was written.
        (Class::Receive(_) | Class::MatchedReceive(_) | Class::SendReceiveReplace(_), _) => &[0],
        (Class::SendReceive(_), _) => &[5],
        (_, name) => inputs_without_const(name),
    }
}

#[allow(clippy::match_same_arms, reason = "the arms are grouped by their explanation")]
fn inputs_without_const(name: &str) -> &'static [Argument] {
    match name {
        // The supported libraries leave the command line as it is.
        "Init" | "Init_thread" => &[0, 1],
        "Info_create_env" => &[1],
        // Memory that the program hands over to the library.
        "Buffer_attach" | "Free_mem" | "Win_create" => &[0],
        "Comm_attach_buffer" | "Session_attach_buffer" | "Win_attach" => &[1],
        // Pointers that the library only stores and passes back.
        "Attr_put" | "Comm_set_attr" | "Type_set_attr" | "Win_set_attr" => &[2],
        "Keyval_create" | "Comm_create_keyval" | "Type_create_keyval" | "Win_create_keyval" | "Grequest_start" => &[3],
        // Inputs that the standard, or one of the headers, declares without const.
        "Address" | "Cancel" | "Status_get_error" | "Status_get_source" | "Status_get_tag" => &[0],
        "Pready_list" | "T_cvar_handle_alloc" | "T_event_handle_alloc" => &[1],
        "Group_range_excl" | "Group_range_incl" | "T_pvar_handle_alloc" => &[2],
        "Abi_set_fortran_booleans" | "Type_hindexed" => &[1, 2],
        "Type_struct" => &[1, 2, 3],
        _ => &[],
    }
}

#[derive(Debug)]
struct Parameter<'a> {
    type_name: &'a str,
    /// Empty if the header has none.
    name: &'a str,
    is_const: bool,
    is_pointer: bool,
}

impl<'a> Parameter<'a> {
    fn parse(text: &'a str) -> Self {
        let words = || text.split(|c: char| !is_identifier(c)).filter(|word| !word.is_empty());
        let mut rest = words().filter(|&word| word != "const");
        Self {
            type_name: rest.next().unwrap_or("..."),
            name: rest.next().unwrap_or(""),
            is_const: words().any(|word| word == "const"),
            is_pointer: text.contains(['*', '[']),
        }
    }

    fn is_callback(&self) -> bool {
        self.type_name.contains("_function")
    }

    fn is_writable(&self) -> bool {
        self.is_pointer && !self.is_const && !self.is_callback()
    }
}

fn is_identifier(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The parameters of each `MPI_name(...)` in a preprocessed header, by the name without `MPI_`.
fn prototypes(header: &str) -> BTreeMap<&str, Vec<Parameter<'_>>> {
    let mut found = BTreeMap::new();
    for (start, prefix) in header.match_indices("MPI_") {
        let rest = &header[start + prefix.len()..];
        let (name, rest) = rest.split_at(rest.find(|c| !is_identifier(c)).unwrap());
        if let Some(list) = rest.trim_start().strip_prefix('(')
            && !header[..start].ends_with(is_identifier)
        {
            let parameters = list.split_once(')').unwrap().0.split(',').map(Parameter::parse);
            // Later occurrences are the calls in the probe.
            found.entry(name).or_insert_with(|| parameters.collect());
        }
    }
    found
}

/// Compares one function with its prototype.
struct Comparison<'a> {
    entry: Entry,
    parameters: &'a [Parameter<'a>],
    written: BTreeSet<Argument>,
    problems: Vec<String>,
}

impl Comparison<'_> {
    fn expect(&mut self, argument: Argument, role: &str, fits: impl Fn(&Parameter) -> bool) {
        let parameter = self.parameters.get(usize::from(argument));
        if !parameter.is_some_and(fits) {
            self.problems.push(format!("{}: argument {argument} is not {role}, but {parameter:?}", self.entry));
        }
    }

    fn writes(&mut self, argument: Argument, types: &[&str]) {
        self.written.insert(argument);
        self.expect(argument, &format!("an output of {types:?}"), |p| p.is_writable() && types.contains(&p.type_name));
    }

    fn value(&mut self, argument: Argument, types: &[&str]) {
        self.expect(argument, &format!("a value of {types:?}"), |p| !p.is_pointer && types.contains(&p.type_name));
    }

    fn array(&mut self, argument: Argument, types: &[&str]) {
        self.expect(argument, &format!("an array of {types:?}"), |p| p.is_pointer && types.contains(&p.type_name));
    }

    /// The types of a count or displacement in this form of the function.
    fn count_types(&self) -> &'static [&'static str] {
        if self.entry.is_large { &["MPI_Count", "MPI_Aint"] } else { &["int"] }
    }

    fn writes_array(&mut self, array: Argument, types: &[&str], length: Argument) {
        self.writes(array, types);
        self.value(length, self.count_types());
    }

    /// An output whose extent depends on the number to which the second argument points.
    fn writes_depending(&mut self, argument: Argument, element: &str, number: Argument, types: &[&str]) {
        self.writes(argument, &[element]);
        self.array(number, types);
    }

    fn output(&mut self, output: Output) {
        match output {
            Output::Int(at) => self.writes(at, INT),
            Output::Word(at) => self.writes(at, WORD),
            Output::Count(at) => self.writes(at, self.count_types()),
            Output::Handle(at) => self.writes(at, HANDLE),
            Output::Status(at) => self.writes(at, STATUS),
            Output::String(at) => self.writes(at, &["char"]),
            Output::StringIf(at, int) | Output::SizedString(at, int) => self.writes_depending(at, "char", int, INT),
            Output::Ints(at, length) | Output::Weights(at, length) => self.writes_array(at, INT, length),
            Output::Words(at, length) => self.writes_array(at, WORD, length),
            Output::Handles(at, length) => self.writes_array(at, HANDLE, length),
            Output::Coordinates(at, communicator) => {
                self.writes(at, INT);
                self.value(communicator, &["MPI_Comm"]);
            }
            Output::Packed(at, position) => self.writes_depending(at, "void", position, self.count_types()),
            Output::PackedExternal(at, position) => self.writes_depending(at, "void", position, WORD),
            Output::Buffer(buffer) => self.buffer(buffer),
        }
    }

    fn buffer(&mut self, buffer: Buffer) {
        self.writes(buffer.address, &["void"]);
        let counts = self.count_types();
        let (count, displacements) = match buffer.amount {
            Amount::One => return self.value(buffer.datatype, &["MPI_Datatype"]),
            Amount::Count(count) | Amount::PerRank(count) | Amount::PerNeighbor(count) => {
                self.value(count, counts);
                (count, None)
            }
            Amount::Partitions(partitions, count) => {
                self.value(partitions, INT);
                self.value(count, &["MPI_Count"]);
                (partitions, None)
            }
            Amount::Own(count) => {
                self.array(count, counts);
                (count, None)
            }
            Amount::Varying(count, at) | Amount::VaryingPerNeighbor(count, at) | Amount::Typed(count, at) => {
                (count, Some((at, counts)))
            }
            Amount::TypedPerNeighbor(count, at) => (count, Some((at, &["MPI_Aint"][..]))),
        };
        if let Some((displacements, types)) = displacements {
            self.array(count, counts);
            self.array(displacements, types);
            self.expect(displacements, "after the counts", |_| displacements == count + 1);
        }
        // The types do not tell the receive count and datatype from those of the send buffer; the positions do.
        self.expect(count, "after the buffer", |_| count == buffer.address + 1 && count < buffer.datatype);
        match buffer.amount {
            Amount::Typed(..) | Amount::TypedPerNeighbor(..) => self.array(buffer.datatype, &["MPI_Datatype"]),
            _ => self.value(buffer.datatype, &["MPI_Datatype"]),
        }
        if let Some(communicator) = buffer.communicator {
            self.value(communicator, &["MPI_Comm"]);
        }
        let root = match buffer.ranks {
            Ranks::All => None,
            Ranks::Root(root) | Ranks::Receivers(root) | Ranks::Others(root) => Some(usize::from(root)),
        };
        if root != self.parameters.iter().position(|parameter| parameter.name == "root") {
            self.problems.push(format!("{}: the root is not at {root:?}", self.entry));
        }
    }

    fn class(&mut self) {
        let mut callbacks = BTreeSet::new();
        match self.entry.function.class {
            Class::Request { request, .. } => self.array(request, &["MPI_Request"]),
            Class::Register(registered) => {
                for &(argument, callback) in registered {
                    let word = match callback {
                        Callback::Reduction => "user",
                        Callback::ErrorHandler => "handler",
                        Callback::CopyAttribute => "copy",
                        Callback::QueryRequest => "query",
                        Callback::ByValue | Callback::DeleteAttribute => "delete",
                    };
                    self.expect(argument, word, |p| p.is_callback() && p.type_name.to_lowercase().contains(word));
                    callbacks.insert(argument);
                }
            }
            _ => {}
        }
        // The runtime knows the callbacks of a generalized request by the name of the function.
        if self.entry.function.name != "Grequest_start" {
            for argument in (0..self.parameters.len() as Argument).filter(|at| !callbacks.contains(at)) {
                self.expect(argument, "other than a callback", |parameter| !parameter.is_callback());
            }
        }
    }
}

fn compare(entry: Entry, parameters: &[Parameter]) -> Vec<String> {
    let mut comparison = Comparison { entry, parameters, written: BTreeSet::new(), problems: Vec::new() };
    comparison.class();
    for &output in entry.function.outputs {
        comparison.output(output);
    }
    for argument in 0..parameters.len() as Argument {
        if !comparison.written.contains(&argument) && !exceptions(entry).contains(&argument) {
            comparison.expect(argument, "an input", |parameter| !parameter.is_writable());
        }
    }
    comparison.problems
}

#[test]
fn rows_agree_with_the_prototypes() {
    let mut problems = Vec::new();
    for mpi in &*INSTALLED {
        let mut compared = 0;
        for (name, parameters) in prototypes(&mpi.header) {
            if let Some(entry) = find(name.as_bytes())
                && !matches!(entry.function.class, Class::Refused(_))
            {
                problems.extend(compare(entry, &parameters).iter().map(|problem| format!("{}: {problem}", mpi.name)));
                compared += 1;
            }
        }
        assert!(compared > 300, "{}: only {compared} prototypes were found", mpi.name);
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn a_prototype_that_differs_from_its_row_is_reported() {
    let problems = |header| compare(find(b"Comm_rank").unwrap(), &prototypes(header)["Comm_rank"]).len();
    assert_eq!(problems("int MPI_Comm_rank(MPI_Comm comm, int *rank);"), 0);
    assert_eq!(problems("int MPI_Comm_rank(MPI_Comm comm);"), 1);
    assert_eq!(problems("int MPI_Comm_rank(MPI_Comm comm, const int *rank);"), 1);
    assert_eq!(problems("int MPI_Comm_rank(MPI_Comm comm, MPI_Aint *rank);"), 1);
    assert_eq!(problems("int MPI_Comm_rank(MPI_Comm comm, int *rank, int sizes[]);"), 1);
}
