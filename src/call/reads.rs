//! Limits the memory of the reads in progress on a node: pages of events, and states for HTTP. A
//! read counts with the most that it may fetch. At the limit, further reads wait.
//!
//! A read that takes longer than [`COUNTED_TIME`] may wait for its actor, or may not be polled. It
//! must not hold up other reads, so those may revoke its permit. It should then fetch no more.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::error::CallError;
use crate::util::sync::lock;

/// A value takes this multiple of its size: serialized, deserialized, and as JSON.
const COPIES: usize = 3;

/// For how long a permit cannot be revoked.
const COUNTED_TIME: Duration = Duration::from_millis(500);

/// How long a read waits at the limit.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A wait for a permit.
pub(crate) type PendingPermit = BoxFuture<'static, Result<ReadPermit, CallError>>;

/// The reads of one node.
pub(crate) struct ReadLimit {
    pub(crate) bytes_max: AtomicUsize,
    open: Mutex<OpenReads>,
    has_capacity: Notify,
}

#[derive(Default)]
struct OpenReads {
    /// Each has its bytes, and the time at which it began. The oldest comes first.
    by_number: BTreeMap<u64, (usize, Instant)>,
    next: u64,
    bytes: usize,
}

/// Counts a read until it is dropped.
pub(crate) struct ReadPermit(Arc<ReadLimit>, u64);

impl Default for ReadLimit {
    fn default() -> Self {
        Self {
            bytes_max: AtomicUsize::new(usize::MAX),
            open: Mutex::default(),
            has_capacity: Notify::new(),
        }
    }
}

impl ReadLimit {
    /// Waits until the node has the memory for a read of up to this many bytes. A simulated node
    /// has no limit, and so never waits for the real clock.
    ///
    /// # Errors
    /// The wait takes too long.
    pub(crate) async fn admit(self: &Arc<Self>, bytes: usize) -> Result<ReadPermit, CallError> {
        let began = Instant::now();
        loop {
            if let Some(permit) = self.try_admit(COPIES * bytes, Instant::now()) {
                return Ok(permit);
            }
            if began.elapsed() >= WAIT_MAX {
                return Err(CallError::Overloaded);
            }
            let _ = timeout(COUNTED_TIME, self.has_capacity.notified()).await;
        }
    }

    /// The last read may exceed the limit, so that a large one is admitted too.
    fn try_admit(self: &Arc<Self>, bytes: usize, now: Instant) -> Option<ReadPermit> {
        let (mut open, bytes_max) = (lock(&self.open), self.bytes_max.load(Relaxed));
        while open.bytes >= bytes_max
            && let Some((&number, &(_, began))) = open.by_number.first_key_value()
            && now - began >= COUNTED_TIME
        {
            open.remove(number);
        }
        if open.bytes >= bytes_max {
            return None;
        }
        let number = open.next;
        open.by_number.insert(number, (bytes, now));
        (open.next, open.bytes) = (number + 1, open.bytes + bytes);
        if open.bytes < bytes_max {
            self.has_capacity.notify_one();
        }
        Some(ReadPermit(Arc::clone(self), number))
    }
}

impl OpenReads {
    fn remove(&mut self, number: u64) {
        self.bytes -= self.by_number.remove(&number).map_or(0, |(bytes, _)| bytes);
    }
}

impl ReadPermit {
    /// Whether a read of so many bytes may fetch more. It may take half of the limit, since its
    /// response stays in memory while the next read runs.
    pub(crate) fn allows(&self, bytes: usize) -> bool {
        !self.is_revoked() && 2 * COPIES * bytes < self.0.bytes_max.load(Relaxed)
    }

    /// Whether a later read has taken this one's memory.
    fn is_revoked(&self) -> bool {
        !lock(&self.0.open).by_number.contains_key(&self.1)
    }
}

impl Drop for ReadPermit {
    fn drop(&mut self) {
        lock(&self.0.open).remove(self.1);
        self.0.has_capacity.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_waits_at_the_limit_until_another_ends_or_is_revoked() {
        let limit = Arc::new(ReadLimit::default());
        limit.bytes_max.store(100, Relaxed);
        let (start, moment) = (Instant::now(), Duration::from_millis(1));
        let [first, second] = [60, 500].map(|bytes| limit.try_admit(bytes, start));
        assert!(first.is_some() && second.is_some() && limit.try_admit(1, start).is_none());
        assert!(
            first
                .as_ref()
                .is_some_and(|it| it.allows(16) && !it.allows(17))
        );
        drop(second);
        let third = limit.try_admit(40, start + moment);
        assert!(third.is_some() && limit.try_admit(1, start + COUNTED_TIME - moment).is_none());
        let fourth = limit.try_admit(60, start + COUNTED_TIME);
        assert!(first.as_ref().is_some_and(ReadPermit::is_revoked));
        drop(first);
        assert!(fourth.is_some() && limit.try_admit(1, start + COUNTED_TIME).is_none());
    }
}
