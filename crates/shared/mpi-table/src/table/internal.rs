//! The functions of the libraries that their Fortran bindings call past the C interface. They have their full names.
//!
//! An attribute is an integer in Fortran and a pointer in C, so the C functions will not do for the bindings.

use super::row::{local, row};
use crate::function::Output::{Int, Word};
use crate::function::{Callback, Class, Function};

const CALLBACKS: Class = Class::Register(&[(1, Callback::CopyAttribute), (2, Callback::DeleteAttribute)]);

pub(super) const ROWS: &[Function] = &[
    local("MPII_Comm_get_attr", &[Word(2), Int(3)]),
    local("MPII_Comm_set_attr", &[]),
    local("MPII_Keyval_set_proxy", &[]),
    local("MPII_Type_get_attr", &[Word(2), Int(3)]),
    local("MPII_Type_set_attr", &[]),
    local("MPII_Win_get_attr", &[Word(2), Int(3)]),
    local("MPII_Win_set_attr", &[]),
    row("ompi_attr_create_keyval_aint", CALLBACKS, &[Int(3)]),
    row("ompi_attr_create_keyval_fint", CALLBACKS, &[Int(3)]),
    local("ompi_attr_get_aint", &[Word(2), Int(3)]),
    local("ompi_attr_get_fint", &[Int(2), Int(3)]),
    local("ompi_attr_set_aint", &[]),
    local("ompi_attr_set_fint", &[]),
    local("ompi_datatype_match_size", &[]),
    row("ompi_errhandler_create", Class::Register(&[(1, Callback::ErrorHandler)]), &[]),
];
