//! What the runtime works out about an MPI function when it intercepts it.

use super::chaos;
use super::gaps::Collective;
use super::library::Library;
use relive_mpi_table::{Argument, Buffer, Class, Completion, Entry, Form, Scope, Window};
use relive_sys::interpose::stubs::Returned;

/// An intercepted function of the table.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each spares a call the comparison of names")]
pub(super) struct Target {
    pub(super) entry: Entry,
    pub(super) id: u32,
    pub(super) library: &'static Library,
    pub(super) real: usize,
    /// For a send, the address of its non-blocking form.
    pub(super) nonblocking: usize,
    /// Whether the log counts its calls.
    pub(super) is_counted: bool,
    /// It is `MPI_Pack` or `MPI_Unpack`.
    pub(super) packs: bool,
    /// It creates a communicator with other members than those of its first argument.
    pub(super) regroups: bool,
    /// For a test or a non-blocking probe, the argument in which it returns 0 when it fails.
    pub(super) flag: Option<Argument>,
    /// The buffer that it sends.
    pub(super) sent: Option<Buffer>,
    /// Its buffers, if it is a collective operation whose payloads can be left out.
    pub(super) collective: Option<Collective>,
    /// For a one-sided access, the arguments with the window and the target.
    pub(super) access: Option<(Argument, Argument)>,
    /// It is `MPI_Win_shared_query`.
    pub(super) queries_window: bool,
    /// It is `MPI_Type_get_attr`.
    pub(super) queries_type_attribute: bool,
    /// It is `MPI_File_open`.
    pub(super) opens_file: bool,
    /// It frees a communicator.
    pub(super) frees_members: bool,
}

impl Target {
    pub(super) fn new(entry: Entry, real: usize, library: &'static Library) -> Self {
        let find = |name| library.function(name, entry.is_large);
        let real = chaos::synchronous_form(entry.function.name).map_or(real, find);
        let nonblocking = match entry.function.class {
            Class::Send { nonblocking, .. } => find(chaos::synchronous_form(nonblocking).unwrap_or(nonblocking)),
            _ => 0,
        };
        let class = entry.function.class;
        Self {
            entry,
            id: entry.id(),
            library,
            real,
            nonblocking,
            is_counted: Self::counts(class),
            packs: matches!(entry.function.name, "Pack" | "Unpack"),
            regroups: crate::logged::regroups(entry.function.name),
            flag: Self::flag_of(class),
            sent: entry.function.sent(),
            collective: Collective::of(entry.function),
            access: match (class, entry.function.name) {
                (Class::Window(Window::Access { window, target }), _) => Some((window, target)),
                (Class::Request { request, .. }, "Rput" | "Raccumulate") => Some((request - 1, 3)),
                _ => None,
            },
            queries_window: entry.function.name == "Win_shared_query",
            queries_type_attribute: entry.function.name == "Type_get_attr",
            opens_file: entry.function.name == "File_open",
            frees_members: matches!(entry.function.name, "Comm_free" | "Comm_disconnect"),
        }
    }

    pub(super) fn class(&self) -> Class {
        self.entry.function.class
    }

    /// Whether a call may wait for another rank, if it is counted.
    pub(super) fn may_block(&self) -> bool {
        match self.class() {
            Class::Send { form, .. }
            | Class::Receive(form)
            | Class::SendReceive(form)
            | Class::SendReceiveReplace(form)
            | Class::Probe(form)
            | Class::MatchedProbe(form) => form == Form::Blocking,
            Class::Complete(_, completion) => completion == Completion::Wait,
            Class::Request { .. } | Class::Start | Class::StartAll | Class::Window(Window::Test) => false,
            _ => true,
        }
    }

    fn counts(class: Class) -> bool {
        !matches!(
            class,
            Class::Local
                | Class::Time
                | Class::AllocateMemory
                | Class::FreeMemory
                | Class::GetAttribute
                | Class::FreeDatatype
                | Class::Register(_)
        )
    }

    fn flag_of(class: Class) -> Option<Argument> {
        match class {
            Class::Complete(_, Completion::Wait) => None,
            Class::Probe(Form::Nonblocking)
            | Class::MatchedProbe(Form::Nonblocking)
            | Class::Complete(Scope::Any, _) => Some(3),
            Class::Complete(Scope::One, _) | Class::Window(Window::Test) => Some(1),
            Class::Complete(Scope::Some | Scope::All, _) => Some(2),
            _ => None,
        }
    }

    pub(super) fn result(&self, returned: Returned) -> usize {
        if matches!(self.class(), Class::Time) { returned.float } else { returned.word }
    }
}
