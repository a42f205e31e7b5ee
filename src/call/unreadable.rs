//! The registry of what a node has stored and cannot read. Actors, readers of events and the scan
//! of the shards record each failed read. An entry expires unless a read fails again, so the
//! registry need not learn of each way in which its cause can end.

use std::collections::BTreeMap;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::protocol::types::Key;
use crate::util::sync::lock;

/// The most entries of each kind. Further items are recorded when these have ended.
const ENTRIES_MAX: usize = 1_000;

/// The most characters of an entry's error.
const ERROR_CHARS_MAX: usize = 300;

/// For how long an entry lasts if its work is retried, and if only a client reads it again.
const RETRIED_TTL_MS: u64 = 30_000;
const NOT_RETRIED_TTL_MS: u64 = 3_600_000;

/// The error of a lost actor, with advice.
pub(crate) const LOST: &str = "no node can read its copy from the disk; start a stopped node that has one, put a value file back if the node's log names one, import the actor with --replace, or discard it";

/// The kind of an [unreadable](crate::Unreadable) item.
///
/// An item is reported when it is needed: a timer when it is due, a send by its receiver, and an
/// event when a client reads it. A type without a host, and a state of a later version, are also
/// found within five minutes.
///
/// After its cause has ended, an item stays listed for up to 30 seconds, or ten minutes on a node
/// with many records. A state or an event that fails to deserialize stays for an hour after the
/// last read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UnreadableKind {
    /// The whole actor, since no member hosts its type.
    Type,
    /// The actor's state.
    State,
    /// The call of a timer, or the state that it needs.
    Timer,
    /// A send or an `or_else` call to the actor, or the state that it needs.
    Send,
    /// The type or the input of a job, or the state that it needs.
    Job,
    /// One or more of the actor's events.
    Event,
    /// A table: one of its rows, or a page that is lost.
    Table,
}

impl UnreadableKind {
    pub(crate) const ALL: [Self; 7] = [
        Self::Type,
        Self::State,
        Self::Timer,
        Self::Send,
        Self::Job,
        Self::Event,
        Self::Table,
    ];

    /// Its name in the shell.
    pub fn name(self) -> &'static str {
        ["type", "state", "timer", "send", "job", "event", "table"][self as usize]
    }
}

/// Identifies an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct UnreadableItem {
    pub(crate) kind: UnreadableKind,
    pub(crate) key: Key,
    /// The name of the timer, the job, the table or the send's call. Otherwise empty.
    pub(crate) name: SmolStr,
}

impl UnreadableItem {
    pub(crate) fn new(kind: UnreadableKind, key: &Key, name: &str) -> Self {
        let (key, name) = (key.clone(), name.into());
        Self { kind, key, name }
    }
}

/// One failed attempt to read an item. The times are Unix time in milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct ReadFailure {
    pub(crate) since_ms: u64,
    pub(crate) error: String,
    pub(crate) until_ms: u64,
    /// The state's schema version, if the entry ends when a member that reads it joins.
    pub(crate) version: Option<u32>,
    /// Whether all disks have damaged it, so that no release can help.
    pub(crate) is_damaged: bool,
}

impl ReadFailure {
    /// A failure that is repeated within seconds while its cause lasts.
    pub(crate) fn retried(now_ms: u64, error: &str) -> Self {
        Self {
            since_ms: now_ms,
            error: error.chars().take(ERROR_CHARS_MAX).collect(),
            until_ms: now_ms + RETRIED_TTL_MS,
            version: None,
            is_damaged: false,
        }
    }

    /// A failure that only a client repeats.
    pub(crate) fn not_retried(now_ms: u64, error: &str) -> Self {
        let until_ms = now_ms + NOT_RETRIED_TTL_MS;
        Self {
            until_ms,
            ..Self::retried(now_ms, error)
        }
    }

    /// Sets the time at which the unreadable work was made or became due.
    pub(crate) fn since(self, since_ms: u64) -> Self {
        Self { since_ms, ..self }
    }
}

/// The entries of one kind, by actor and name. Each has the time at which it was discarded, if so.
type Entries = BTreeMap<(Key, SmolStr), (ReadFailure, Option<u64>)>;

/// Whether an entry has work that was made after its last discard.
fn is_listed((seen, discarded_ms): &(ReadFailure, Option<u64>)) -> bool {
    discarded_ms.is_none_or(|at| at < seen.since_ms)
}

/// The registry of one node.
#[derive(Default)]
pub(crate) struct UnreadableItems(Mutex<BTreeMap<UnreadableKind, Entries>>);

impl UnreadableItems {
    /// Records a failure. It is not listed if an operator has [discarded](Self::discard) its work.
    pub(crate) fn record(&self, item: UnreadableItem, mut seen: ReadFailure) {
        let (mut all, name) = (lock(&self.0), (item.key, item.name));
        let entries = all.entry(item.kind).or_default();
        let has_capacity = entries.len() < ENTRIES_MAX;
        let Some(entry @ (_, discarded_ms)) = entries.get(&name) else {
            return entries.extend(has_capacity.then_some((name, (seen, None))));
        };
        let (discarded_ms, known) = (*discarded_ms, &entry.0);
        if is_listed(entry) {
            // Later work keeps its entry.
            if discarded_ms.is_some_and(|at| seen.since_ms <= at) {
                return;
            }
            seen.since_ms = seen.since_ms.min(known.since_ms);
            seen.until_ms = seen.until_ms.max(known.until_ms);
        }
        entries.insert(name, (seen, discarded_ms));
    }

    /// The time up to which a discard at `now_ms` covers the work of an entry. None if there is no
    /// such entry.
    pub(crate) fn discard_time(&self, item: UnreadableItem, now_ms: u64) -> Option<u64> {
        let all = lock(&self.0);
        let (seen, _) = all.get(&item.kind)?.get(&(item.key, item.name))?;
        // The clock of the node that has made the work may be ahead.
        Some(now_ms.max(seen.since_ms))
    }

    /// Stops listing the work of an entry that was made until that time.
    pub(crate) fn discard(&self, item: UnreadableItem, until_ms: u64) {
        let mut all = lock(&self.0);
        let entries = all.entry(item.kind).or_default();
        if let Some((_, at)) = entries.get_mut(&(item.key, item.name)) {
            *at = Some(until_ms);
        }
    }

    /// Whether an item is recorded, or may have found no capacity.
    pub(crate) fn may_have(&self, item: UnreadableItem) -> bool {
        let (all, name) = (lock(&self.0), (item.key, item.name));
        let entries = all.get(&item.kind);
        entries.is_some_and(|it| it.len() >= ENTRIES_MAX || it.contains_key(&name))
    }

    pub(crate) fn remove(&self, item: UnreadableItem) {
        let mut all = lock(&self.0);
        all.entry(item.kind)
            .or_default()
            .remove(&(item.key, item.name));
    }

    /// Keeps only the entries for which this holds.
    pub(crate) fn retain(&self, stays: impl Fn(&Key, &ReadFailure) -> bool) {
        for entries in lock(&self.0).values_mut() {
            entries.retain(|(key, _), (seen, _)| stays(key, seen));
        }
    }

    /// Removes the entries of an actor that was deleted, replaced or moved.
    pub(crate) fn forget(&self, actor: &Key) {
        for entries in lock(&self.0).values_mut() {
            let from = entries.range((actor.clone(), SmolStr::default())..);
            let of_actor = from.map(|it| it.0.clone()).take_while(|it| it.0 == *actor);
            Vec::from_iter(of_actor)
                .iter()
                .for_each(|it| drop(entries.remove(it)));
        }
    }

    /// Drops the expired entries, and lists those that are not discarded, the oldest first.
    pub(crate) fn list(&self, now_ms: u64) -> Vec<(UnreadableItem, ReadFailure)> {
        self.retain(|_, seen| now_ms < seen.until_ms);
        let mut list = Vec::new();
        for (kind, entries) in &*lock(&self.0) {
            for ((key, name), (seen, _)) in entries.iter().filter(|it| is_listed(it.1)) {
                list.push((UnreadableItem::new(*kind, key, name), seen.clone()));
            }
        }
        list.sort_by_key(|(_, seen)| seen.since_ms);
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::ActorKind;

    fn item(kind: UnreadableKind, key: usize) -> UnreadableItem {
        UnreadableItem::new(kind, &Key::new(ActorKind(1), key.to_string()), "pay")
    }

    #[test]
    fn an_entry_keeps_its_first_time_and_expires_unless_a_read_fails_again() {
        let (items, timer) = (UnreadableItems::default(), item(UnreadableKind::Timer, 0));
        items.record(timer.clone(), ReadFailure::retried(1_000, "first"));
        items.record(timer, ReadFailure::retried(20_000, "second"));
        let [(_, seen)] = &items.list(20_000 + RETRIED_TTL_MS - 1)[..] else {
            panic!("it has one entry");
        };
        assert_eq!((seen.since_ms, &*seen.error), (1_000, "second"));
        assert!(items.list(20_000 + RETRIED_TTL_MS).is_empty());
    }

    #[test]
    fn a_discard_covers_only_the_work_that_was_made_before_it() {
        let (items, send) = (UnreadableItems::default(), item(UnreadableKind::Send, 0));
        let listed_after = |made_ms| {
            items.record(send.clone(), ReadFailure::retried(9, "").since(made_ms));
            items.list(9).len()
        };
        assert_eq!(items.discard_time(send.clone(), 5), None);
        assert_eq!(listed_after(3), 1);
        assert_eq!(items.discard_time(send.clone(), 2), Some(3));
        items.discard(send.clone(), 5);
        assert_eq!([1, 5, 6, 1].map(listed_after), [0, 0, 1, 1]);
    }

    #[test]
    fn many_items_of_one_kind_hide_none_of_another() {
        let items = UnreadableItems::default();
        for key in 0..2 * ENTRIES_MAX {
            items.record(item(UnreadableKind::Type, key), ReadFailure::retried(0, ""));
        }
        items.record(item(UnreadableKind::Job, 7), ReadFailure::retried(0, ""));
        assert_eq!(items.list(0).len(), ENTRIES_MAX + 1);
        assert!(items.may_have(item(UnreadableKind::Type, ENTRIES_MAX)));
        assert!(!items.may_have(item(UnreadableKind::Job, 8)));
        items.forget(&item(UnreadableKind::Job, 7).key);
        assert_eq!(items.list(0).len(), ENTRIES_MAX - 1);
    }
}
