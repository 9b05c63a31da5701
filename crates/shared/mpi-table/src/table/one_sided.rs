//! One-sided communication: every function that creates or needs a window.

use super::row::{blocking, elements, local, nonblocking, row};
use crate::function::Output::{Count, Handle, Int, String, Word};
use crate::function::{Amount, Argument, Buffer, Class, Function, Output, Ranks, Window};

const fn on_window(name: &'static str, what: Window, outputs: &'static [Output]) -> Function {
    row(name, Class::Window(what), outputs)
}

const fn access(name: &'static str, target: Argument, window: Argument, outputs: &'static [Output]) -> Function {
    on_window(name, Window::Access { window, target }, outputs)
}

const fn complete(name: &'static str, target: Option<Argument>, window: Argument) -> Function {
    on_window(name, Window::Complete { window, target }, &[])
}

const fn element(address: Argument, datatype: Argument) -> Output {
    let amount = Amount::One;
    Output::Buffer(Buffer { address, amount, datatype, communicator: None, ranks: Ranks::All, is_filled: true })
}

pub(super) const ROWS: &[Function] = &[
    access("Accumulate", 3, 8, &[]).with_large_form(),
    access("Compare_and_swap", 4, 6, &[element(2, 3)]),
    access("Fetch_and_op", 3, 6, &[element(1, 2)]),
    access("Get", 3, 7, &[elements(0, 1, 2)]).with_large_form(),
    access("Get_accumulate", 6, 11, &[elements(3, 4, 5)]).with_large_form(),
    access("Put", 3, 7, &[]).with_large_form(),
    nonblocking("Raccumulate", 9, &[Handle(9)]).with_large_form(),
    access("Rget", 3, 7, &[elements(0, 1, 2), Handle(8)]).with_large_form(),
    access("Rget_accumulate", 6, 11, &[elements(3, 4, 5), Handle(12)]).with_large_form(),
    nonblocking("Rput", 8, &[Handle(8)]).with_large_form(),
    on_window("Win_allocate", Window::Allocate, &[Word(4), Handle(5)]).with_large_form(),
    on_window("Win_allocate_shared", Window::AllocateShared, &[Word(4), Handle(5)]).with_large_form(),
    on_window("Win_attach", Window::Attach, &[]),
    local("Win_call_errhandler", &[]),
    complete("Win_complete", None, 0),
    on_window("Win_create", Window::Create, &[Handle(5)]).with_large_form(),
    on_window("Win_create_dynamic", Window::CreateDynamic, &[Handle(2)]),
    local("Win_delete_attr", &[]),
    on_window("Win_detach", Window::Detach, &[]),
    complete("Win_fence", None, 1),
    complete("Win_flush", Some(0), 1),
    complete("Win_flush_all", None, 0),
    complete("Win_flush_local", Some(0), 1),
    complete("Win_flush_local_all", None, 0),
    on_window("Win_free", Window::Free, &[Handle(0)]),
    on_window("Win_get_attr", Window::GetAttribute, &[Word(2), Int(3)]),
    local("Win_get_errhandler", &[Handle(1)]),
    local("Win_get_group", &[Handle(1)]),
    local("Win_get_info", &[Handle(1)]),
    local("Win_get_name", &[String(1), Int(2)]),
    blocking("Win_lock", &[]),
    blocking("Win_lock_all", &[]),
    blocking("Win_post", &[]),
    local("Win_set_attr", &[]),
    local("Win_set_errhandler", &[]),
    blocking("Win_set_info", &[]),
    local("Win_set_name", &[]),
    local("Win_shared_query", &[Word(2), Count(3), Word(4)]).with_large_form(),
    blocking("Win_start", &[]),
    blocking("Win_sync", &[]),
    on_window("Win_test", Window::Test, &[Int(1)]),
    complete("Win_unlock", Some(0), 1),
    complete("Win_unlock_all", None, 0),
    blocking("Win_wait", &[]),
];
