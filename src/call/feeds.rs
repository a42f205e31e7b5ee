//! The feeds of a node: for each actor with live readers, a buffer of its latest events. One task
//! fills a feed, and all readers copy from it. So a node fetches each event once. A reader that the
//! buffer has left behind reads the history by itself, and holds up nobody.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};

use futures_util::future::{AbortHandle, AbortRegistration};
use tokio::sync::Notify;

use super::later_waits::LaterWaits;
use super::reads::ReadLimit;
use super::shared_reads::SharedReads;
use crate::error::CallError;
use crate::protocol::history::{HistoryPage, Position, StoredEvent};
use crate::protocol::types::{DurabilityMode, Key};
use crate::util::sync::lock;

/// The most bytes in a buffer.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// Beyond this size, a buffer keeps an event only for [`KEPT_MS`].
const IDLE_BYTES_MAX: usize = 16 * 1024;
pub(crate) const KEPT_MS: u64 = 5_000;

/// The most events that a reader copies at once, and the most bytes before the last of them.
const BATCH_MAX: usize = 32;
const BATCH_BYTES_MAX: usize = 256 * 1024;

/// An actor, and what its readers wait for.
type FeedKey = (Key, DurabilityMode);

/// The feeds that have readers, and what else the live readers of a node share.
pub(crate) struct Feeds {
    by_actor: Mutex<HashMap<FeedKey, Weak<FeedHandle>>>,
    /// How many bytes the memory budget leaves for all buffers.
    pub(crate) bytes_max: AtomicUsize,
    pub(crate) reads: Arc<ReadLimit>,
    pub(crate) shared_reads: Arc<SharedReads>,
    pub(crate) later_waits: Arc<LaterWaits>,
}

impl Default for Feeds {
    fn default() -> Self {
        Self {
            by_actor: Mutex::default(),
            bytes_max: AtomicUsize::new(usize::MAX),
            reads: Arc::default(),
            shared_reads: Arc::default(),
            later_waits: Arc::default(),
        }
    }
}

/// The readers' share of a feed. The feed's task ends when this is dropped.
pub(crate) struct FeedHandle {
    pub(crate) feed: Arc<Feed>,
    registry: Arc<Feeds>,
    key: FeedKey,
    task: AbortHandle,
}

/// The feed of one actor.
#[derive(Default)]
pub(crate) struct Feed {
    buffer: Mutex<FeedBuffer>,
    /// Notifies all waiters after each change.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct FeedBuffer {
    /// The position before the first event. None until the actor has answered.
    before: Option<Position>,
    /// Consecutive events, each with the time of its arrival.
    events: VecDeque<(StoredEvent, u64)>,
    bytes: usize,
    /// Why the task has ended.
    end: Option<CallError>,
}

/// A feed evicts events by their age at this time, and by its share of memory.
#[derive(Clone, Copy)]
pub(crate) struct FeedLimit {
    pub(crate) now_ms: u64,
    /// The feed's share of the node's memory budget, in bytes.
    pub(crate) share: usize,
}

/// What a feed has for a reader.
pub(crate) enum FeedRead {
    Events(Vec<StoredEvent>),
    /// The reader must wait for the next change.
    Nothing,
    /// The reader's position is not in the buffer.
    Elsewhere,
    Ended(CallError),
}

impl Feeds {
    /// How many bytes the memory budget leaves for each buffer.
    pub(crate) fn share(&self) -> usize {
        self.bytes_max.load(Relaxed) / lock(&self.by_actor).len().max(1)
    }

    /// The feed of an actor. If it is new, the caller must start its task.
    pub(crate) fn join(
        self: &Arc<Self>,
        key: FeedKey,
    ) -> (Arc<FeedHandle>, Option<AbortRegistration>) {
        let mut feeds = lock(&self.by_actor);
        let known = feeds.get(&key).and_then(Weak::upgrade);
        if let Some(handle) = known.as_ref().filter(|it| !it.feed.has_ended()) {
            return (Arc::clone(handle), None);
        }
        let (task, registration) = AbortHandle::new_pair();
        let handle = Arc::new(FeedHandle {
            feed: Arc::default(),
            registry: Arc::clone(self),
            key: key.clone(),
            task,
        });
        feeds.insert(key, Arc::downgrade(&handle));
        // Dropping a handle takes the lock.
        drop(feeds);
        (handle, Some(registration))
    }
}

impl Drop for FeedHandle {
    fn drop(&mut self) {
        self.task.abort();
        let mut feeds = lock(&self.registry.by_actor);
        if feeds
            .get(&self.key)
            .is_some_and(|it| it.strong_count() == 0)
        {
            feeds.remove(&self.key);
        }
    }
}

impl Feed {
    /// The next events after this position.
    pub(crate) fn read(&self, after: Position) -> FeedRead {
        let buffer = lock(&self.buffer);
        let before = match (&buffer.end, buffer.before) {
            (Some(error), _) => return FeedRead::Ended(error.clone()),
            (None, None) => return FeedRead::Nothing,
            (None, Some(before)) => before,
        };
        let Some(next) = after.number().checked_sub(before.number()) else {
            return FeedRead::Elsewhere;
        };
        let last_read = match next.checked_sub(1) {
            Some(index) => buffer.events.get(index as usize).map(|it| it.0.position),
            None => Some(before),
        };
        if last_read != Some(after) {
            return FeedRead::Elsewhere;
        }
        let events = buffer.events.range(next as usize..).take(BATCH_MAX);
        let mut bytes = 0;
        let events = events.take_while(|it| {
            bytes += it.0.data.len();
            bytes - it.0.data.len() < BATCH_BYTES_MAX
        });
        match Vec::from_iter(events.map(|it| it.0.clone())) {
            events if events.is_empty() => FeedRead::Nothing,
            events => FeedRead::Events(events),
        }
    }

    /// Appends the pages that follow `before`, and drops the events up to the history's `floor`.
    pub(crate) fn push(
        &self,
        before: Position,
        pages: &[HistoryPage],
        floor: u64,
        limit: FeedLimit,
    ) {
        let mut buffer = lock(&self.buffer);
        if buffer
            .events
            .back()
            .map(|it| it.0.position)
            .or(buffer.before)
            != Some(before)
        {
            (buffer.before, buffer.events, buffer.bytes) = (Some(before), VecDeque::new(), 0);
        }
        for event in pages.iter().flat_map(HistoryPage::events) {
            buffer.bytes += weight(&event);
            buffer.events.push_back((event, limit.now_ms));
        }
        buffer.evict(floor, limit);
        drop(buffer);
        self.changed.notify_waiters();
    }

    /// Evicts old events, and those up to `floor`. Returns whether time will evict further ones.
    pub(crate) fn shrink(&self, floor: u64, limit: FeedLimit) -> bool {
        let mut buffer = lock(&self.buffer);
        buffer.evict(floor, limit);
        buffer.bytes > IDLE_BYTES_MAX
    }

    pub(crate) fn end(&self, error: CallError) {
        lock(&self.buffer).end = Some(error);
        self.changed.notify_waiters();
    }

    fn has_ended(&self) -> bool {
        lock(&self.buffer).end.is_some()
    }
}

impl FeedBuffer {
    fn evict(&mut self, floor: u64, limit: FeedLimit) {
        while let Some((event, arrival_ms)) = self.events.front() {
            let is_old = limit.now_ms.abs_diff(*arrival_ms) >= KEPT_MS;
            let bytes_max = if is_old { IDLE_BYTES_MAX } else { BYTES_MAX };
            if self.bytes <= bytes_max.min(limit.share) && event.position.number() > floor {
                break;
            }
            (self.before, self.bytes) = (Some(event.position), self.bytes - weight(event));
            self.events.pop_front();
        }
        self.events.shrink_to(4 * self.events.len());
    }
}

fn weight(event: &StoredEvent) -> usize {
    size_of::<(StoredEvent, u64)>() + event.data.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feed_keeps_only_the_events_that_fit_into_its_share() {
        let event = |number: u64| StoredEvent {
            position: format!("{number}-1-{:016x}", 7)
                .parse()
                .expect("a position"),
            time_ms: 0,
            data: vec![7; 1_000].into(),
        };
        let page = HistoryPage::new(1, Position::START, &[1, 2, 3].map(event));
        let (feed, limit) = (Feed::default(), |share| FeedLimit { now_ms: 0, share });
        feed.push(Position::START, &[page], 0, limit(usize::MAX));
        assert!(matches!(feed.read(Position::START), FeedRead::Events(it) if it.len() == 3));
        feed.shrink(0, limit(2_500));
        assert!(matches!(feed.read(Position::START), FeedRead::Elsewhere));
        assert!(matches!(feed.read(event(1).position), FeedRead::Events(it) if it.len() == 2));
    }
}
