//! Limits the concurrent calls to actor types whose states are large for the memory budget. Such a
//! call may activate its actor, which copies the state several times on several nodes. The margin
//! of a full node covers only a few of these.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use crate::call::reads::{PendingPermit, ReadLimit};
use crate::protocol::types::ActorKind;
use crate::util::sync::lock;

/// A state is large if the budget is less than this multiple of it.
const BUDGET_IN_STATES: usize = 100;

/// The calls of one node's clients to such types.
#[derive(Default)]
pub(crate) struct LargeCalls {
    /// The largest state of each such type on this node.
    types: Mutex<BTreeMap<ActorKind, usize>>,
    /// Whether there is any, so that other calls take no lock.
    has_types: AtomicBool,
    limit: Arc<ReadLimit>,
}

impl LargeCalls {
    /// Records the largest state of each type, and the bytes that these calls may take. `budget` is
    /// None unless a member is short of memory.
    pub(crate) fn set(
        &self,
        mut largest: BTreeMap<ActorKind, usize>,
        budget: Option<u64>,
        share: usize,
    ) {
        largest.retain(|_, bytes| budget.is_some_and(|it| (*bytes * BUDGET_IN_STATES) as u64 > it));
        self.limit.bytes_max.store(share, Relaxed);
        self.has_types.store(!largest.is_empty(), Relaxed);
        *lock(&self.types) = largest;
    }

    /// The wait for the memory of one call. None if the type's states are small.
    #[inline]
    pub(crate) fn admit(&self, kind: ActorKind) -> Option<PendingPermit> {
        if !self.has_types.load(Relaxed) {
            return None;
        }
        let (bytes, limit) = (*lock(&self.types).get(&kind)?, Arc::clone(&self.limit));
        Some(Box::pin(async move { limit.admit(bytes).await }))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_the_calls_to_a_type_with_large_states_take_turns() {
        let (calls, [small, large]) = (LargeCalls::default(), [1, 2].map(ActorKind));
        calls.set([(small, 10), (large, 11)].into(), Some(1_000), 20);
        assert!(calls.admit(small).is_none());
        let admit = || calls.admit(large).and_then(FutureExt::now_or_never);
        let first = admit();
        assert!(first.is_some() && admit().is_none());
        drop(first);
        assert!(admit().is_some());
    }
}
