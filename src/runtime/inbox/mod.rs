//! The inbox of a ractor actor: many senders, and one coalesced wake-up per batch of items. A
//! ractor mailbox would cost an allocation and a wake-up for each message.
//!
//! `batch.rs` has its buffer, and `messages.rs` the items for the shards and the membership.

mod batch;
pub(crate) mod messages;

use std::fmt;
use std::sync::OnceLock;

use ractor::ActorRef;

use self::batch::BatchBuffer;

/// Declares a type as a ractor message that is never sent to other nodes. Without ractor's feature
/// `cluster`, every type already is one.
macro_rules! local_message {
    ($message:ty) => {
        #[cfg(feature = "ractor_cluster")]
        impl ractor::Message for $message {}
    };
}
pub(crate) use local_message;

/// Notifies a ractor actor that its inbox is not empty.
#[derive(Debug)]
pub(crate) struct Wake;

local_message!(Wake);

/// The inbox of one ractor actor.
pub(crate) struct Inbox<T> {
    items: BatchBuffer<T>,
    actor: OnceLock<ActorRef<Wake>>,
}

impl<T> Inbox<T> {
    pub(crate) fn new() -> Self {
        Self {
            items: BatchBuffer::new(),
            actor: OnceLock::new(),
        }
    }

    /// Sets the ractor actor, and wakes it if items were pushed before.
    pub(crate) fn bind(&self, actor: ActorRef<Wake>) {
        let _ = self.actor.set(actor);
        // Usually the inbox is still empty, and no wake-up is needed.
        if self.items.has_items() {
            self.wake();
        }
    }

    /// The ractor actor, once it is bound.
    pub(crate) fn actor(&self) -> Option<&ActorRef<Wake>> {
        self.actor.get()
    }

    /// Adds an item, and wakes the ractor actor. The inbox itself is unbounded, but backpressure
    /// limits its senders: only so many clients may wait, a link is not read while too many of its
    /// bytes are unhandled, and actors handle no more calls while too many outcomes are queued.
    pub(crate) fn push(&self, item: T) {
        self.put(item);
        self.wake();
    }

    /// Adds an item without waking anybody: [`wake`](Self::wake) or [`claim`](Self::claim) must
    /// follow. Returns false if the inbox is [closed](Self::close), and drops the item.
    pub(crate) fn put(&self, item: T) -> bool {
        self.items.put(item)
    }

    /// Wakes the ractor actor, unless a thread is already taking the items.
    pub(crate) fn wake(&self) {
        if self.claim() {
            self.hand_over();
        }
    }

    /// Closes the inbox, and returns the items that were not taken. Dropping an item notifies the
    /// client that waits for its answer.
    pub(crate) fn close(&self) -> Vec<T> {
        self.items.close()
    }

    /// Whether the inbox is closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.items.is_closed()
    }

    /// Claims the inbox for the caller, unless the ractor actor is running or about to run. The
    /// claim lasts until [`take`](Self::take) finds nothing, or the caller [hands
    /// over](Self::hand_over) to the ractor actor.
    pub(crate) fn claim(&self) -> bool {
        self.actor.get().is_some() && self.items.claim()
    }

    /// Wakes the ractor actor, which takes over from the thread that has claimed the inbox.
    pub(crate) fn hand_over(&self) {
        if let Some(actor) = self.actor.get() {
            // This fails only if the ractor actor has ended, and then no reader is left.
            let _ = actor.cast(Wake);
        }
    }

    /// Moves all items, in order, into `items`, which must be empty. Returns false if there were
    /// none; the next push then wakes the ractor actor again.
    pub(crate) fn take(&self, items: &mut Vec<T>) -> bool {
        self.items.take(items)
    }
}

impl<T> fmt::Debug for Inbox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn what_nobody_will_ever_take_is_dropped() {
        let (inbox, item) = (Inbox::new(), Arc::new(()));
        assert!(inbox.put(Arc::clone(&item)));
        inbox.close();
        assert_eq!(Arc::strong_count(&item), 1);
        assert!(!inbox.put(Arc::clone(&item)));
        inbox.push(Arc::clone(&item));
        assert_eq!(Arc::strong_count(&item), 1);
        assert!(!inbox.take(&mut Vec::new()));
    }
}
