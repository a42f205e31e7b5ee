//! A multi-producer batching buffer with a wake-up flag. The lock is held only briefly. One reader
//! at a time takes all items at once. `tests/interleavings.rs` explores all interleavings of a few
//! senders and readers.

use crate::util::sync::{AtomicBool, Mutex, Ordering, lock};

/// The buffer.
pub(crate) struct BatchBuffer<T> {
    /// None once the buffer is closed.
    items: Mutex<Option<Vec<T>>>,
    /// Whether a reader is taking items, or is about to.
    is_claimed: AtomicBool,
}

impl<T> BatchBuffer<T> {
    pub(crate) fn new() -> Self {
        Self {
            items: Mutex::new(Some(Vec::new())),
            is_claimed: AtomicBool::new(false),
        }
    }

    /// Adds an item; the sender must [`claim`](Self::claim) the buffer afterwards. Returns false if
    /// the buffer is closed, and drops the item.
    pub(crate) fn put(&self, item: T) -> bool {
        let mut items = lock(&self.items);
        let Some(items) = &mut *items else {
            return false;
        };
        items.push(item);
        true
    }

    /// Makes the caller the reader and returns true, unless there already is one. The new reader
    /// must call [`take`](Self::take) until nothing is left, or have another thread do so.
    pub(crate) fn claim(&self) -> bool {
        // Usually there is a reader. Then this only reads the flag, since a write would move its
        // cache line from core to core. The relaxed load loses no item: if `take` missed an item,
        // the sender locked the buffer after `take` did, and so sees the flag that `take` stored.
        !self.is_claimed.load(Ordering::Relaxed) && !self.is_claimed.swap(true, Ordering::AcqRel)
    }

    /// Moves all items, in order, into `items`, which must be empty. Returns false if there were
    /// none: the caller is then no longer the reader.
    pub(crate) fn take(&self, items: &mut Vec<T>) -> bool {
        debug_assert!(items.is_empty(), "what was taken before is handled");
        loop {
            if let Some(put) = &mut *lock(&self.items) {
                std::mem::swap(put, items);
            }
            if !items.is_empty() {
                return true;
            }
            // A store would be enough. But loom does not model that no store can come between the
            // two halves of another thread's swap.
            self.is_claimed.swap(false, Ordering::AcqRel);
            // A sender that put an item before this swap saw a reader, and woke nobody.
            if !self.has_items() || !self.claim() {
                return false;
            }
        }
    }

    /// Whether there are items.
    pub(crate) fn has_items(&self) -> bool {
        let items = lock(&self.items);
        items.as_ref().is_some_and(|items| !items.is_empty())
    }

    /// Closes the buffer, and returns the items that were not taken.
    pub(crate) fn close(&self) -> Vec<T> {
        lock(&self.items).take().unwrap_or_default()
    }

    /// Whether the buffer is closed.
    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.items).is_none()
    }
}
