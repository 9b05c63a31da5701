//! Constructors that keep each row of the table on one line.

use crate::function::{Amount, Argument, Buffer, Class, Function, Output, Ranks, Start};

/// The reason to refuse a function whose result no [`Output`] describes.
pub(super) const UNKNOWN_SIZE: &str = "the size of its result is not known to relive";

impl Function {
    /// The same row, which also describes `MPI_<name>_c`.
    pub(super) const fn with_large_form(self) -> Self {
        Self { has_large_form: true, ..self }
    }
}

pub(super) const fn row(name: &'static str, class: Class, outputs: &'static [Output]) -> Function {
    Function { name, class, outputs, has_large_form: false }
}

pub(super) const fn local(name: &'static str, outputs: &'static [Output]) -> Function {
    row(name, Class::Local, outputs)
}

pub(super) const fn blocking(name: &'static str, outputs: &'static [Output]) -> Function {
    row(name, Class::Blocking, outputs)
}

pub(super) const fn nonblocking(name: &'static str, request: Argument, outputs: &'static [Output]) -> Function {
    row(name, Class::Request { request, start: Start::Immediate }, outputs)
}

pub(super) const fn persistent(name: &'static str, request: Argument, outputs: &'static [Output]) -> Function {
    row(name, Class::Request { request, start: Start::Persistent }, outputs)
}

pub(super) const fn refused(name: &'static str, reason: &'static str) -> Function {
    row(name, Class::Refused(reason), &[])
}

/// A receive buffer of which every element is written.
pub(super) const fn filled(
    address: Argument,
    amount: Amount,
    datatype: Argument,
    communicator: Argument,
    ranks: Ranks,
) -> Output {
    Output::Buffer(Buffer { address, amount, datatype, communicator: Some(communicator), ranks, is_filled: true })
}

/// A receive buffer on every rank, of which elements may stay untouched.
pub(super) const fn partly_filled(
    address: Argument,
    amount: Amount,
    datatype: Argument,
    communicator: Argument,
) -> Output {
    let communicator = Some(communicator);
    Output::Buffer(Buffer { address, amount, datatype, communicator, ranks: Ranks::All, is_filled: false })
}

/// The buffer of a local function, which writes every element.
pub(super) const fn elements(address: Argument, count: Argument, datatype: Argument) -> Output {
    let amount = Amount::Count(count);
    Output::Buffer(Buffer { address, amount, datatype, communicator: None, ranks: Ranks::All, is_filled: true })
}

/// The buffer of a read, which stops at the end of the file.
pub(super) const fn file_data(address: Argument, count: Argument, datatype: Argument) -> Output {
    let amount = Amount::Count(count);
    Output::Buffer(Buffer { address, amount, datatype, communicator: None, ranks: Ranks::All, is_filled: false })
}
