//! Schedules the repair of offloaded records. They follow the records in memory, for which timers
//! and jobs wait. They are offered in file order, so the peers want them in that order, and the
//! driver can merge their reads.
//!
//! [`StubRepair`] owns the current pass through the stubs. It lists no key beyond one batch.

use super::file_order::FileOrder;
use super::inventory::Inventory;
use super::slot::Slot;
use crate::stub::Stub;
use crate::types::Key;

/// How many buckets one step visits, and the bytes of the snapshots that it offers.
const VISITED_AT_ONCE: usize = 2_048;
const OFFERED_BYTES_AT_ONCE: usize = 1 << 20;

/// The stubs no longer wait if the records in memory make no progress for so many ticks. That is
/// longer than any retransmission takes.
const STALLED_TICKS: u64 = 60;

/// The repair of the stubs of one shard, in the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct StubRepair {
    /// Whether a stub waits for the next pass.
    is_due: bool,
    /// Whether the stubs no longer wait for the records in memory.
    is_released: bool,
    /// The fewest records in memory that have lacked copies at a tick, and that tick.
    fewest: Option<(usize, u64)>,
    pass: Option<FileOrder>,
    has_offered_all: bool,
}

impl StubRepair {
    /// Records that a stub lacks copies.
    pub(super) fn queue(&mut self) {
        self.is_due = true;
    }

    pub(super) fn release(&mut self) {
        self.is_released |= self.is_due;
    }

    /// Whether stubs wait for the records in memory.
    pub(super) fn is_held(&self) -> bool {
        self.is_due && !self.is_released
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.is_due && self.is_released || self.pass.is_some()
    }

    /// Whether the first pass has ended.
    pub(super) fn has_offered_all(&self) -> bool {
        self.has_offered_all
    }

    /// Releases the stubs if the repair in memory has stalled. `residents` is the number of records
    /// in memory that were sent, and still lack copies.
    pub(super) fn tick(&mut self, tick: u64, residents: usize) {
        match self.fewest {
            _ if !self.is_held() => {}
            Some((fewest, since)) if fewest <= residents => {
                self.is_released = tick >= since + STALLED_TICKS;
            }
            Some(_) | None => self.fewest = Some((residents, tick)),
        }
    }

    /// The keys of the next stubs that lack copies. There may be none before the pass has ended.
    pub(super) fn next_keys(&mut self, inventory: &Inventory) -> Vec<Key> {
        if self.pass.is_none() && self.has_unsent() {
            self.is_due = false;
            self.pass = Some(FileOrder::default());
        }
        let Some(pass) = &mut self.pass else {
            return Vec::new();
        };
        let is_wanted = |slot: &Slot, stub: &Stub| slot.is_under_replicated() && !stub.is_damaged;
        let stubs = pass.next_stubs(inventory, VISITED_AT_ONCE, OFFERED_BYTES_AT_ONCE, is_wanted);
        if pass.has_ended() {
            self.pass = None;
            self.has_offered_all = true;
        }
        stubs.into_iter().map(|(key, _)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::tests::*;
    use crate::engine::{Effect, Input};

    /// The keys that a shard sends after this input, until its repair waits.
    fn repaired(shard: &mut Fixture, input: Input) -> Vec<Key> {
        let mut effects = shard.step(input);
        while shard.engine.is_repairing() {
            effects.extend(shard.step(Input::Repair));
        }
        let key_of = |effect| match effect {
            Effect::Copy { key, .. } => Some(key),
            _ => None,
        };
        effects.into_iter().filter_map(key_of).collect()
    }

    /// A shard whose stubs wait for one record in memory.
    fn after_loss(count: usize) -> (Fixture, Vec<Key>) {
        let (mut shard, stubs) = Fixture::holder_of_stubs(count);
        shard.put("a@h", 1, 1, "1");
        let install = Input::Install(view(2, &["b@h", "c@h"]));
        assert_eq!(repaired(&mut shard, install), [shard.key.clone()]);
        (shard, stubs)
    }

    #[test]
    fn stubs_follow_the_records_in_memory_in_file_order() {
        let (mut shard, stubs) = after_loss(2_500);
        shard.held_by("c@h", 1);
        assert_eq!(repaired(&mut shard, Input::Repair), stubs);
    }

    #[test]
    fn stubs_do_not_wait_for_ever_for_a_record_in_memory() {
        let (mut shard, stubs) = after_loss(1);
        let offers = |_: &u64| repaired(&mut shard, Input::Tick).contains(&stubs[0]);
        assert_eq!((0..2 * STALLED_TICKS).find(offers), Some(STALLED_TICKS));
    }

    #[test]
    fn the_backup_of_an_attempt_does_not_queue_behind_the_repair() {
        let mut shard = Fixture::idle_owner();
        shard.ask(2, request(2));
        let mut effects = Vec::new();
        let gen_ = shard.engine.epoch();
        shard
            .engine
            .announce((&shard.key, gen_), data("2"), &mut effects);
        assert!(matches!(effects[..], [Effect::Copy { awaited: true, .. }]));
    }
}
