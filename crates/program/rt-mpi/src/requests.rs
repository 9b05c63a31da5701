//! The requests that are pending, by handle.
//!
//! A handle alone does not identify a request. The library reuses a freed handle before the thread that completed the
//! request has come back here. So each entry has a serial number, and a call looks only at entries that existed when it
//! began ([`now`]). Requests that share a handle because they are complete at once have no entry.

use super::buffers::Span;
use super::receive::Receive;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use relive_sys::sync::lock::Lock;

/// What a request does.
#[derive(Debug)]
pub(super) enum Operation {
    Send,
    /// A receive that competes with others for messages.
    Receive(Receive),
    /// A receive of a message that a probe has matched.
    Matched(Span),
    /// A collective or another deterministic operation, with the buffers that it writes.
    Other(Vec<Span>),
}

/// A request that the program holds.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "a request can have each combination")]
pub(super) struct Request {
    pub(super) operation: Operation,
    pub(super) is_persistent: bool,
    pub(super) is_active: bool,
    pub(super) is_cancelling: bool,
    /// `MPI_Request_get_status` has found it complete, and so has stored its buffers.
    pub(super) is_delivered: bool,
    /// In a replay, the receive that was posted in place of starting this persistent one, whose source is fixed.
    pub(super) substitute: Option<usize>,
    /// Its position in the order of posts.
    pub(super) posted: u64,
}

impl Request {
    #[inline]
    pub(super) fn new(operation: Operation, is_persistent: bool) -> Self {
        Self {
            operation,
            is_persistent,
            is_active: !is_persistent,
            is_cancelling: false,
            is_delivered: false,
            substitute: None,
            posted: 0,
        }
    }
}

/// A handle and a serial number.
pub(super) type Key = (usize, u64);

struct Table {
    requests: BTreeMap<Key, Box<Request>>,
    /// In a recording, the active wildcard receives whose message is not yet known, in the order of their posts.
    unresolved: BTreeMap<u64, Key>,
}

static TABLE: Lock<Table> = Lock::new(Table { requests: BTreeMap::new(), unresolved: BTreeMap::new() });
static SERIAL: AtomicU64 = AtomicU64::new(0);
/// The sizes of the two maps, which most calls read without the lock.
static REQUESTS: AtomicUsize = AtomicUsize::new(0);
static UNRESOLVED: AtomicUsize = AtomicUsize::new(0);

/// A serial number above those of all entries so far.
#[inline]
pub(super) fn now() -> u64 {
    SERIAL.load(Ordering::Acquire)
}

/// A request that the calling thread has taken out of the table.
#[derive(Debug)]
pub(super) struct Taken {
    pub(super) key: Key,
    pub(super) request: Box<Request>,
}

impl Table {
    fn put(&mut self, key: Key, request: Box<Request>) {
        if request.is_active && matches!(&request.operation, Operation::Receive(receive) if receive.awaits_match()) {
            self.unresolved.insert(request.posted, key);
        }
        self.requests.insert(key, request);
        self.publish_sizes();
    }

    fn publish_sizes(&self) {
        REQUESTS.store(self.requests.len(), Ordering::Relaxed);
        UNRESOLVED.store(self.unresolved.len(), Ordering::Relaxed);
    }
}

/// Inserts a request that was just created or started.
#[inline]
pub(super) fn post(handle: usize, mut request: Box<Request>) {
    let mut table = TABLE.lock();
    let serial = SERIAL.load(Ordering::Relaxed);
    SERIAL.store(serial + 1, Ordering::Release);
    request.posted = serial;
    table.put((handle, serial), request);
}

/// Removes the newest request with this handle that was inserted before `limit`.
#[inline]
pub(super) fn take(handle: usize, limit: u64) -> Option<Taken> {
    if REQUESTS.load(Ordering::Relaxed) == 0 {
        return None;
    }
    let mut table = TABLE.lock();
    let key = *table.requests.range((handle, 0)..(handle, limit)).next_back()?.0;
    let request = table.requests.remove(&key)?;
    table.unresolved.remove(&request.posted);
    table.publish_sizes();
    Some(Taken { key, request })
}

impl Taken {
    /// Inserts the request again under its old key.
    pub(super) fn put_back(self) {
        TABLE.lock().put(self.key, self.request);
    }
}

/// Runs `change` on the newest request with this handle, if there is one. It must not call the library.
pub(super) fn change<R>(handle: usize, change: impl FnOnce(&mut Request) -> R) -> Option<R> {
    TABLE.lock().requests.range_mut((handle, 0)..(handle, u64::MAX)).next_back().map(|(_, request)| change(request))
}

#[inline]
pub(super) fn has_unresolved() -> bool {
    UNRESOLVED.load(Ordering::Relaxed) != 0
}

/// The handles of all unresolved wildcard receives.
pub(super) fn unresolved() -> Vec<usize> {
    TABLE.lock().unresolved.values().map(|key| key.0).collect()
}

/// Whether `handles` has all of those.
pub(super) fn are_all_unresolved_among(handles: &[usize]) -> bool {
    TABLE.lock().unresolved.values().all(|key| handles.contains(&key.0))
}

/// The handles of the unresolved wildcard receives that were posted before `posted` and that `accept` a message.
#[inline]
pub(super) fn unresolved_before(posted: u64, accept: impl Fn(&Receive) -> bool) -> Vec<usize> {
    /// Bounds the cost of one completion when very many receives are pending.
    const EXAMINED_MAX: usize = 64;
    if !has_unresolved() {
        return Vec::new();
    }
    let table = TABLE.lock();
    let earlier = table.unresolved.range(..posted).rev().take(EXAMINED_MAX).map(|(_, key)| key);
    let accepts = |key: &&Key| matches!(&table.requests[key].operation, Operation::Receive(receive) if accept(receive));
    earlier.filter(accepts).map(|key| key.0).collect()
}
