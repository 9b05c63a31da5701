//! The HTTP headers that the layers exchange under relive, and gRPC statuses as they stand in a trace.

use http::{HeaderName, HeaderValue};
use relive_tape::rpc;
use std::fmt::Write;
use tonic::{Code, Status};

/// On a request: its identifier.
pub(crate) const REQUEST: HeaderName = HeaderName::from_static("relive-request");
/// On a reply: the processor whose handler has produced it.
pub(crate) const PROCESSOR: HeaderName = HeaderName::from_static("relive-processor");
/// On a replayed request whose call had failed: the caller waits only for an acknowledgement, not for the handler.
pub(crate) const DETACHED: HeaderName = HeaderName::from_static("relive-detached");
/// gRPC's deadline.
pub(crate) const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// Carries [`TIMEOUT`] in a replay, where tonic must not enforce it but the handler must still see it.
pub(crate) const HIDDEN_TIMEOUT: HeaderName = HeaderName::from_static("relive-timeout");

/// The value of [`REQUEST`].
pub(crate) fn identifier(request: &rpc::RequestId) -> Option<HeaderValue> {
    let mut text = String::with_capacity(64);
    write!(text, "{request}").ok()?;
    let mut value = HeaderValue::try_from(text).ok()?;
    // No value comes twice. This keeps them out of HPACK's table, which they would fill and slow down.
    value.set_sensitive(true);
    Some(value)
}

/// The part of a status that a trace stores.
pub(crate) fn store(status: &Status) -> rpc::Status {
    let code = if status.code() == Code::Ok { Code::Unknown } else { status.code() };
    rpc::Status { code: code as u64, message: status.message().to_owned() }
}

/// The inverse of [`store`]. A recording shows the program this form too, so that it sees the same as in a replay.
pub(crate) fn restore(status: &rpc::Status) -> Status {
    Status::new(Code::from_i32(status.code as i32), status.message.clone())
}
