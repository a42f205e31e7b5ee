//! The shards that want a group commit. Their requests share one wake-up of the writer thread.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};

use crate::protocol::SHARDS;
use crate::util::cork::{self, Corked};

const _: () = assert!(SHARDS <= u8::BITS as usize);

pub(super) struct CommitRequests {
    /// One bit for each shard.
    shards: AtomicU8,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl CommitRequests {
    pub(super) fn new(wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            shards: AtomicU8::new(0),
            wake: Box::new(wake),
        }
    }

    /// Adds the request of the shard with this index.
    pub(super) fn add(self: &Arc<Self>, shard: usize) {
        let wanted = self.shards.fetch_or(1 << shard, SeqCst);
        if wanted == 0 && !cork::defer(self) {
            (self.wake)();
        }
    }

    /// Takes the requests, and returns the indices of their shards.
    pub(super) fn take(&self) -> impl Iterator<Item = usize> + Clone + use<> {
        let wanted = self.shards.swap(0, SeqCst);
        (0..SHARDS).filter(move |shard| wanted & 1 << shard != 0)
    }
}

impl Corked for CommitRequests {
    fn uncork(&self, _: bool) {
        (self.wake)();
    }
}

impl fmt::Debug for CommitRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CommitRequests").field(&self.shards).finish()
    }
}
