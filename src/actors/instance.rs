//! One life of a server on this node, from its start to its crash, its rest or its move: the data that the server, its part and
//! its clients share.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::protocol::types::{ClusterId, Epoch, Key};
use crate::protocol::view::View;
use crate::sync::lock;

use super::idle::Turn;
use super::lease::Lease;

/// One life of a server on this node. Once it has ended, the part discards the outcomes of its calls.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) key: Key,
    /// The owner's generation.
    pub(crate) gen_: Epoch,
    /// When the server was started, or handled a call last.
    used: AtomicU64,
    /// The version that all keepers have, and the view in which they are the keepers.
    backed_up: Mutex<Option<(ClusterId, Epoch, u64)>>,
    has_ended: AtomicBool,
    is_unfit: AtomicBool,
}

impl Instance {
    /// An instance that starts now.
    pub(crate) fn new(key: Key, gen_: Epoch, now: Turn) -> Self {
        Self {
            key,
            gen_,
            used: AtomicU64::new(now),
            backed_up: Mutex::new(None),
            has_ended: AtomicBool::new(false),
            is_unfit: AtomicBool::new(false),
        }
    }

    /// The key and the generation, by which the part knows the server.
    pub(super) fn name(&self) -> (Key, Epoch) {
        (self.key.clone(), self.gen_)
    }

    /// Notes that the server is used now.
    pub(super) fn set_used(&self, now: Turn) {
        // Usually the value is set already, and a write would take the cache line from the part's thread.
        if self.used() != now {
            self.used.store(now, Relaxed);
        }
    }

    /// When the server was used last.
    pub(super) fn used(&self) -> Turn {
        self.used.load(Relaxed)
    }

    /// Notes that the server could not come up. Must be called before the server ends for this reason.
    pub(super) fn set_unfit(&self) {
        self.is_unfit.store(true, Relaxed);
    }

    /// Whether the server ended because it could not come up.
    pub(super) fn is_unfit(&self) -> bool {
        self.is_unfit.load(Relaxed)
    }

    /// Ends the instance: the server answers no reads by itself from now on. The part does this before another node can learn
    /// that it may own the server.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Relaxed);
        *lock(&self.backed_up) = None;
    }

    /// Whether the part has ended the instance. Only the part's driver asks.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Relaxed)
    }

    /// Notes that all keepers of this view have this version.
    pub(super) fn set_backed_up(&self, view: &View, ver: u64) {
        *lock(&self.backed_up) = Some((view.cluster, view.epoch, ver));
    }

    /// Whether the server may answer a read of this version by itself: all keepers must have the version, and this node the
    /// lease of the view in which they are the keepers. Both conditions held at one moment while the client waited, and at that
    /// moment the answer was correct.
    pub(super) fn may_answer(&self, ver: u64, lease: &Lease) -> bool {
        // The lock is released before the lease is read.
        let backed_up = *lock(&self.backed_up);
        backed_up
            .is_some_and(|(cluster, epoch, known)| known == ver && lease.is_valid(cluster, epoch))
    }
}
