//! The simulator's event queue, ordered by virtual time. All times are milliseconds since 1970.

use std::collections::BTreeMap;

/// When each run begins: on 2030-01-01 at midnight, UTC.
pub(crate) const BEGIN_MS: u64 = 1_893_456_000_000;

/// Events ordered by time. Simultaneous events keep their insertion order.
pub(super) struct EventQueue<E> {
    events: BTreeMap<EventKey, E>,
    added: u64,
}

/// The key of an event in its queue: its time and a sequence number.
pub(super) type EventKey = (u64, u64);

impl<E> EventQueue<E> {
    pub(super) fn new() -> Self {
        Self {
            events: BTreeMap::new(),
            added: 0,
        }
    }

    pub(super) fn add(&mut self, at_ms: u64, event: E) -> EventKey {
        self.added += 1;
        self.events.insert((at_ms, self.added), event);
        (at_ms, self.added)
    }

    pub(super) fn remove(&mut self, entry: EventKey) {
        self.events.remove(&entry);
    }

    /// Drops events from the front of the queue while they are void.
    pub(super) fn skip(&mut self, is_void: impl Fn(&E) -> bool) {
        while let Some(first) = self.events.first_entry().filter(|it| is_void(it.get())) {
            first.remove();
        }
    }

    pub(super) fn next_ms(&self) -> Option<u64> {
        self.events.first_key_value().map(|((at_ms, _), _)| *at_ms)
    }

    /// Takes the next event if it is due.
    pub(super) fn take(&mut self, now_ms: u64) -> Option<E> {
        let first = self.events.first_entry()?;
        (first.key().0 <= now_ms).then(|| first.remove())
    }
}
