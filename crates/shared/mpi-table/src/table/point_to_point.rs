//! Point-to-point and partitioned communication, requests and statuses.

use super::row::{blocking, local, nonblocking, partly_filled, persistent, refused, row};
use crate::function::Form::{Blocking, Nonblocking, Persistent};
use crate::function::Output::{Count, Handle, Handles, Int, Status, Word};
use crate::function::{Amount, Class, Completion, Form, Function, Output, Scope};

const PARTITION_ARRIVAL: &str = "the arrival of single partitions is not recorded";

/// A partitioned receive from `MPI_PROC_NULL` leaves its buffer untouched.
const PARTITIONS: Output = partly_filled(0, Amount::Partitions(1, 2), 3, 6);

const fn send(name: &'static str, form: Form, nonblocking: &'static str) -> Function {
    let outputs: &[Output] = match form {
        Blocking => &[],
        Nonblocking | Persistent => &[Handle(6)],
    };
    row(name, Class::Send { form, nonblocking }, outputs)
}

const fn complete(name: &'static str, scope: Scope, completion: Completion) -> Function {
    row(name, Class::Complete(scope, completion), &[])
}

pub(super) const ROWS: &[Function] = &[
    send("Bsend", Blocking, "Ibsend").with_large_form(),
    send("Bsend_init", Persistent, "Ibsend").with_large_form(),
    local("Buffer_attach", &[]).with_large_form(),
    blocking("Buffer_detach", &[Word(0), Count(1)]).with_large_form(),
    blocking("Buffer_flush", &[]),
    nonblocking("Buffer_iflush", 0, &[Handle(0)]),
    row("Cancel", Class::Cancel, &[]),
    local("Comm_attach_buffer", &[]).with_large_form(),
    blocking("Comm_detach_buffer", &[Word(1), Count(2)]).with_large_form(),
    blocking("Comm_flush_buffer", &[]),
    nonblocking("Comm_iflush_buffer", 1, &[Handle(1)]),
    local("Get_count", &[Count(2)]).with_large_form(),
    local("Get_elements", &[Count(2)]).with_large_form(),
    local("Get_elements_x", &[Word(2)]),
    local("Grequest_complete", &[]),
    nonblocking("Grequest_start", 4, &[Handle(4)]),
    send("Ibsend", Nonblocking, "Ibsend").with_large_form(),
    row("Improbe", Class::MatchedProbe(Nonblocking), &[Int(3), Handle(4), Status(5)]),
    row("Imrecv", Class::MatchedReceive(Nonblocking), &[Handle(3), Handle(4)]).with_large_form(),
    row("Iprobe", Class::Probe(Nonblocking), &[Int(3), Status(4)]),
    row("Irecv", Class::Receive(Nonblocking), &[Handle(6)]).with_large_form(),
    send("Irsend", Nonblocking, "Irsend").with_large_form(),
    send("Isend", Nonblocking, "Isend").with_large_form(),
    row("Isendrecv", Class::SendReceive(Nonblocking), &[Handle(11)]).with_large_form(),
    row("Isendrecv_replace", Class::SendReceiveReplace(Nonblocking), &[Handle(8)]).with_large_form(),
    send("Issend", Nonblocking, "Issend").with_large_form(),
    row("Mprobe", Class::MatchedProbe(Blocking), &[Handle(3), Status(4)]),
    row("Mrecv", Class::MatchedReceive(Blocking), &[Handle(3), Status(4)]).with_large_form(),
    refused("Parrived", PARTITION_ARRIVAL),
    local("Pready", &[]),
    local("Pready_list", &[]),
    local("Pready_range", &[]),
    persistent("Precv_init", 8, &[PARTITIONS, Handle(8)]),
    row("Probe", Class::Probe(Blocking), &[Status(3)]),
    persistent("Psend_init", 8, &[Handle(8)]),
    row("Recv", Class::Receive(Blocking), &[Status(6)]).with_large_form(),
    row("Recv_init", Class::Receive(Persistent), &[Handle(6)]).with_large_form(),
    row("Request_free", Class::FreeRequest, &[Handle(0)]),
    complete("Request_get_status", Scope::One, Completion::Query),
    complete("Request_get_status_all", Scope::All, Completion::Query),
    complete("Request_get_status_any", Scope::Any, Completion::Query),
    complete("Request_get_status_some", Scope::Some, Completion::Query),
    send("Rsend", Blocking, "Irsend").with_large_form(),
    send("Rsend_init", Persistent, "Irsend").with_large_form(),
    send("Send", Blocking, "Isend").with_large_form(),
    send("Send_init", Persistent, "Isend").with_large_form(),
    row("Sendrecv", Class::SendReceive(Blocking), &[Status(11)]).with_large_form(),
    row("Sendrecv_replace", Class::SendReceiveReplace(Blocking), &[Status(8)]).with_large_form(),
    local("Session_attach_buffer", &[]).with_large_form(),
    blocking("Session_detach_buffer", &[Word(1), Count(2)]).with_large_form(),
    blocking("Session_flush_buffer", &[]),
    nonblocking("Session_iflush_buffer", 1, &[Handle(1)]),
    send("Ssend", Blocking, "Issend").with_large_form(),
    send("Ssend_init", Persistent, "Issend").with_large_form(),
    row("Start", Class::Start, &[Handle(0)]),
    row("Startall", Class::StartAll, &[Handles(1, 0)]),
    local("Status_get_error", &[Int(1)]),
    local("Status_get_source", &[Int(1)]),
    local("Status_get_tag", &[Int(1)]),
    local("Status_set_cancelled", &[Status(0)]),
    local("Status_set_elements", &[Status(0)]).with_large_form(),
    local("Status_set_elements_x", &[Status(0)]),
    local("Status_set_error", &[Status(0)]),
    local("Status_set_source", &[Status(0)]),
    local("Status_set_tag", &[Status(0)]),
    complete("Test", Scope::One, Completion::Test),
    local("Test_cancelled", &[Int(1)]),
    complete("Testall", Scope::All, Completion::Test),
    complete("Testany", Scope::Any, Completion::Test),
    complete("Testsome", Scope::Some, Completion::Test),
    complete("Wait", Scope::One, Completion::Wait),
    complete("Waitall", Scope::All, Completion::Wait),
    complete("Waitany", Scope::Any, Completion::Wait),
    complete("Waitsome", Scope::Some, Completion::Wait),
];
