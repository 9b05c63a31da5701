//! The HTTP headers that the layers exchange under relive, and gRPC statuses as they stand in a trace.

use http::{HeaderMap, HeaderName, HeaderValue};
use relive_tape::rpc;
use std::fmt::Write;
use tonic::metadata::MetadataMap;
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

/// The code and message of a status.
pub(crate) fn store(status: &Status) -> rpc::Status {
    let code = if status.code() == Code::Ok { Code::Unknown } else { status.code() };
    rpc::Status { code: code as u64, message: status.message().to_owned() }
}

/// The details and metadata of the status of call `request`, if it has any.
pub(crate) fn store_details(status: &Status, request: u64) -> Option<rpc::Details> {
    if status.details().is_empty() && status.metadata().is_empty() {
        return None;
    }
    let headers = status.metadata().clone().into_headers();
    let metadata = headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect();
    Some(rpc::Details { request, bytes: status.details().to_vec(), metadata })
}

/// The inverse of [`store`] and [`store_details`]. A recording shows the program this form too, so that it sees the
/// same as in a replay.
pub(crate) fn restore(status: &rpc::Status, details: Option<&rpc::Details>) -> Status {
    let code = Code::from_i32(status.code as i32);
    let Some(details) = details else { return Status::new(code, &status.message) };
    let mut headers = HeaderMap::new();
    for (name, value) in &details.metadata {
        // Only a damaged tape has an invalid header, or too many.
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value)) {
            let _ = headers.try_append(name, value);
        }
    }
    Status::with_details_and_metadata(
        code,
        &status.message,
        details.bytes.clone().into(),
        MetadataMap::from_headers(headers),
    )
}
