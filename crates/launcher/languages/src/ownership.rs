//! Decides whether the thread that has taken a lock is the only one that can release it.
//!
//! Go and Python let any thread release a lock. Even if the function that took it has yet to release it, another thread may
//! release it and take it again meanwhile. So such a lock never has an owner, whatever the source looks like.

use crate::{Claim, Lock, LockState, LogicalThread, Wait};
use std::collections::BTreeMap;

fn awaited(thread: &LogicalThread) -> Option<LockState> {
    if let Wait::Lock(Lock { state, .. }) = thread.wait { state } else { None }
}

/// Sets the [`Claim`] of each holder that was found in the history of a [`LockState`].
pub fn settle_claims(threads: &mut [LogicalThread]) {
    let waits: BTreeMap<String, Option<LockState>> = threads.iter().map(|it| (it.name.clone(), awaited(it))).collect();
    for thread in threads {
        let Wait::Lock(Lock { state: Some(state), holders, .. }) = &mut thread.wait else { continue };
        for holder in holders {
            if let Some(&awaited) = waits.get(&holder.thread) {
                holder.claim = claim(*state, awaited);
            }
        }
    }
}

/// The claim on the lock `state` of a holder that itself waits for `awaited`.
fn claim(state: LockState, awaited: Option<LockState>) -> Claim {
    match (state, awaited) {
        (LockState::Owned(_), _) => Claim::Owns,
        (LockState::Unowned(word), Some(LockState::Readers { writers, .. })) if writers == word.address => {
            Claim::IsAhead
        }
        _ => Claim::Took,
    }
}
