//! Searches the records of a member for items that may have deleted data, such as sends and
//! tombstones, and waits for their end.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use crate::protocol::blob::Blob;
use crate::protocol::engine::{Engine, SlotInfo};
use crate::protocol::snapshot::{self, Snapshot};
use crate::protocol::stub;
use crate::protocol::types::{Epoch, Key, is_page};

use super::waiter::StepWaiter;
use super::walk::{RecordWalk, load};
use crate::runtime::shared::Shared;

/// A search for items in the records of this node.
#[derive(Clone, Copy)]
pub(super) struct ItemSearch<T> {
    /// The name of the items, for the operator.
    pub(super) name: &'static str,
    /// Whether a record is searched.
    pub(super) selects: fn(&Engine, &SlotInfo<'_>) -> bool,
    /// The ids of the items in a snapshot of this generation and version.
    pub(super) items: fn((Epoch, u64), &[u8]) -> Vec<T>,
}

/// Sends and results, also as dead letters, and high-water marks. Only the home searches, since it
/// has the latest version.
pub(super) const SENDS: ItemSearch<u64> = ItemSearch {
    name: "sends, results and high-water marks (see 'send list' and 'dead-letter list')",
    selects: |engine, slot| {
        let may_have_items =
            stub::needs_wake_ups(slot.data) || stub::dead_letter_count(slot.data) > 0;
        may_have_items && engine.is_home(&slot.key)
    },
    items: |_, snapshot| sends_and_marks(snapshot),
};

pub(super) const SENDS_OF_PAGES: ItemSearch<u64> = ItemSearch {
    name: "deletions of pages (see 'send list')",
    selects: |engine, slot| is_page(slot.key.kind()) && (SENDS.selects)(engine, slot),
    ..SENDS
};

/// Records whose copies are in flight. A late copy could give a holder an outdated record after
/// the refresh.
pub(super) const PASSIVATIONS: ItemSearch<u64> = ItemSearch {
    name: "passivations",
    selects: |_, slot| slot.is_under_replicated,
    items: |version, _| vec![hash_of(version)],
};

/// Tombstones, identified by their generation. An earlier step has evicted their replies, so only
/// the key is left to erase. A later generation comes from a new request, and is not awaited.
/// Version 0 is skipped, since that actor has never existed.
pub(super) const TOMBSTONES: ItemSearch<u64> = ItemSearch {
    name: "tombstones (they stay for five to eleven minutes, and while they are watched)",
    selects: |_, slot| snapshot::is_stateless(slot.data) && slot.ver > 0,
    items: |(gen_, _), _| vec![gen_.0],
};

/// Tombstones on a sole member, where generations never change. The version identifies them. The
/// next version counts as the same tombstone, since a passivation adds one.
pub(super) const TOMBSTONES_OF_SOLE_MEMBER: ItemSearch<u64> = ItemSearch {
    items: |(_, ver), _| vec![ver, ver + 1],
    ..TOMBSTONES
};

/// A selected record, as its shard reports it.
enum SelectedRecord<T> {
    Items(Vec<T>),
    Stub((Epoch, u64), Blob),
}

impl<T: Copy + Send + 'static> ItemSearch<T> {
    /// Searches the next batch of a walk. Returns the keys that have items, or none at the end.
    pub(super) async fn next(
        self,
        shared: &Shared,
        waiter: &mut StepWaiter<'_>,
        walk: &mut RecordWalk,
    ) -> Result<Option<Vec<(Key, Vec<T>)>>, String> {
        let select = move |engine: &Engine, slot: SlotInfo<'_>| {
            let version = (slot.gen_, slot.ver);
            let record = (self.selects)(engine, &slot).then(|| match stub::is_stub(slot.data) {
                true => SelectedRecord::Stub(version, slot.data.into()),
                false => SelectedRecord::Items((self.items)(version, slot.data)),
            });
            Some((slot.key, record?))
        };
        let Some(selected) = walk.next(shared, select).await? else {
            return Ok(None);
        };
        let mut found = Vec::new();
        let mut unread = BTreeMap::new();
        for (key, record) in selected {
            match record {
                SelectedRecord::Items(items) => found.push((key, items)),
                SelectedRecord::Stub(version, stub) => match load(shared, &stub).await {
                    Ok(snapshot) => found.push((key, (self.items)(version, &snapshot))),
                    Err(reason) => _ = unread.insert(key, reason),
                },
            }
        }
        // Cleaning may have moved a snapshot, and a peer may repair a damaged one.
        unread.keys().for_each(|key| walk.push(key));
        if let Some((key, reason)) = unread.first_key_value() {
            let actor = shared.logged_label(key);
            waiter
                .pause(format!("cannot read {actor}: {reason}"))
                .await?;
        }
        found.retain(|(_, items)| !items.is_empty());
        Ok(Some(found))
    }
}

/// Waits until the items that the records have now are gone.
pub(super) async fn await_end(
    shared: &Shared,
    waiter: &mut StepWaiter<'_>,
    search: ItemSearch<u64>,
) -> Result<(), String> {
    let name = search.name;
    waiter.report(format!("searches for {name}"))?;
    let mut walk = RecordWalk::of_all(shared).await?;
    // The sorted hashes of the items that are left. None before the first look.
    let mut awaited: Option<Vec<u64>> = None;
    loop {
        let is_awaited = |hash: &u64| {
            let all = awaited.as_ref();
            all.is_none_or(|hashes| hashes.binary_search(hash).is_ok())
        };
        let mut next_walk = RecordWalk::default();
        let mut left = Vec::new();
        let mut example = None;
        while let Some(found) = search.next(shared, waiter, &mut walk).await? {
            for (key, items) in found {
                let before = left.len();
                let hashes = items.into_iter().map(|item| hash_of((&key, item)));
                left.extend(hashes.filter(is_awaited));
                if left.len() > before {
                    next_walk.push(&key);
                    example = example.max(Some(key));
                }
            }
        }
        let Some(actor) = example.map(|key| shared.logged_label(&key)) else {
            return Ok(());
        };
        let count = next_walk.len();
        let report = format!("waits for the end of {name}; actors: {count}, among them {actor}");
        if awaited.is_some_and(|before| left.len() < before.len()) {
            waiter.record_progress();
        }
        waiter.pause(report).await?;
        left.sort_unstable();
        awaited = Some(left);
        walk = next_walk;
    }
}

/// The ids of the sends and the high-water marks in a snapshot. The id of a send omits its
/// number, since a send can be renumbered.
fn sends_and_marks(snapshot: &[u8]) -> Vec<u64> {
    let decoded = Snapshot::decode(snapshot).unwrap_or_default();
    let state = decoded.send_state.unwrap_or_default();
    let sends = state.outbox.iter().chain(decoded.dead_letters.sends());
    let sends = sends.map(|send| hash_of((&send.to, send.made_ms, &send.call)));
    sends
        .chain(
            state
                .marks
                .iter()
                .map(|mark| hash_of((mark.stream, mark.number))),
        )
        .collect()
}

fn hash_of(item: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(item)
}
