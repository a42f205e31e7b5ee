//! Garbage collection of tombstones. A deleted actor leaves a record without a state, a
//! *tombstone*, on the first `backups + 1` nodes of its ranking. The tombstone supersedes older
//! copies. It is dropped when no older copy can exist, which takes two views:
//!
//! ```text
//!   view e      each node that has the tombstone when it installs e passes it on to its holders
//!               every member completes the barrier of e: no older copy is left anywhere
//!   view e + 1  every member reports in its `Done` that it is clean: it has nothing from before e
//!               each of these nodes drops the tombstone, and notifies the other holders
//! ```
//!
//! - *No older copy arrives late*: messages of e are void in e + 1.
//! - *No old request arrives late.* Only the dedup window of the tombstone remembers the requests
//!   that the actor handled before its deletion. If a node still waits for the answer to a request
//!   from before e, its `Done` reports that, and nothing is dropped.
//! - *Nothing newer is dropped*: the record must be the same as in e. A new actor of that name has
//!   a later generation.
//! - *A tombstone has a grace period*, since it remembers the requests of clients: a first attempt
//!   may arrive minutes after its retry. The retention is the time to live of their ids,
//!   `REMEMBERED_MS` in `dedup/client_id.rs`.
//! - *Views keep coming.* The view does not change by itself while no node joins or leaves, so a
//!   member with tombstones requests a new view periodically. A cluster that deletes a million
//!   sessions a day must not remember them for ever.
//! - *The other holders are notified.* Otherwise they would pass the tombstone on to new members,
//!   which would pass it back, for ever.
//!
//! Rule: **Tombstones** (passivation).
//!
//! [`Tombstones`] tracks which tombstones were here at the last two installs. It reads the context,
//! and removes tombstones from the inventory.

use std::collections::BTreeMap;

use super::inventory::Inventory;
use super::slot::Slot;
use crate::defect::Defect;
use crate::engine::containers::table::{SlotRole, Tagged};
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::Msg;
use crate::types::{Epoch, Key};

/// The most tombstones that a shard drops in one view, to bound the pause. Later views drop the
/// others.
const DROPPED_MAX: usize = 131_072;

/// A view is requested this fraction of the grace period later. The fastest shard requests it, and
/// one that has missed a tick would otherwise keep its tombstones for another period.
const MARGIN_SHARE: u64 = 32;

/// The tombstones that a shard may drop soon.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Tombstones {
    /// The tombstones that were here when this view was installed.
    marked_now: BTreeMap<Key, TombstoneMark>,
    /// The tombstones that were here when the previous view was installed, if this node completed
    /// its barrier.
    marked_before: BTreeMap<Key, TombstoneMark>,
    /// The tick at which this view was installed. 0 if there is no grace period.
    since: u64,
    /// The grace period of a tombstone, in ticks: as long as clients may retry their requests to
    /// the deleted actor.
    grace_ticks: u64,
    /// The highest version of the tombstones that this node dropped while it served alone. The
    /// epoch of such a node never ends, and a new actor must not reuse the versions of an earlier
    /// one.
    dropped_at: u64,
}

/// A tombstone that was here when a view was installed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct TombstoneMark {
    gen_: Epoch,
    ver: u64,
    /// The tick of that install.
    since: u64,
}

impl TombstoneMark {
    fn version(&self) -> (Epoch, u64) {
        (self.gen_, self.ver)
    }
}

impl Tombstones {
    pub(super) fn set_grace_ticks(&mut self, ticks: u64) {
        self.grace_ticks = ticks;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.marked_now.is_empty() && self.marked_before.is_empty()
    }

    /// The initial version of a new actor.
    pub(super) fn first_version(&self) -> u64 {
        self.dropped_at
    }

    /// Records an install. `follows_barrier`: whether this node has completed the barrier of the
    /// immediately preceding epoch.
    pub(super) fn age(&mut self, tick: u64, follows_barrier: bool) {
        self.marked_before = std::mem::take(&mut self.marked_now);
        if !follows_barrier {
            self.marked_before.clear();
        }
        self.since = if self.grace_ticks > 0 { tick } else { 0 };
    }

    /// Marks a slot that the sweep has visited, if it is a tombstone.
    pub(super) fn mark(&mut self, key: &Key, slot: &Slot) {
        if let Some(mark) = self.mark_of(slot)
            && self.marked_now.len() < DROPPED_MAX
            && self.marked_before.get(key).map(TombstoneMark::version) != Some(mark.version())
        {
            // The mark of another version can drop nothing.
            self.marked_before.remove(key);
            self.marked_now.insert(key.clone(), mark);
        }
    }

    /// Whether this shard wants a new view with the same members, so that it can drop tombstones.
    pub(super) fn wants_view(&self, cx: &StepContext, inventory: &Inventory) -> bool {
        cx.barrier.is_complete() && self.is_time(cx.tick) && self.all(inventory).next().is_some()
    }

    /// Drops the old tombstones of a node that serves alone. This needs no views: no other node has
    /// copies or requests.
    pub(super) fn drop_alone(&mut self, cx: &StepContext, inventory: &mut Inventory) {
        if cx.layout.backups() > 0 || cx.layout.view().members.len() > 1 || !self.is_time(cx.tick) {
            return;
        }
        for (key, mark) in std::mem::take(&mut self.marked_now) {
            if erase(inventory, &key, mark.gen_, mark.ver) {
                self.dropped_at = self.dropped_at.max(mark.ver);
            }
        }
        self.marked_now = self.all(inventory).take(DROPPED_MAX).collect();
    }

    /// Drops the tombstones that were marked in the previous view, if every member is clean. Runs
    /// when the barrier is complete.
    pub(super) fn drop_old(
        &mut self,
        cx: &StepContext,
        inventory: &mut Inventory,
        out: &mut dyn Effects,
    ) {
        let mut marked = std::mem::take(&mut self.marked_before);
        if cx.planted.has(Defect::TombstoneDroppedEarly) {
            marked.append(&mut self.marked_now);
        } else if !cx.barrier.is_clean() {
            return;
        }
        for (key, mark) in marked {
            let TombstoneMark { gen_, ver, since } = mark;
            let is_young = cx.tick - since < self.grace_ticks;
            if is_young && !cx.planted.has(Defect::TombstoneForgotten) {
                self.marked_now.insert(key, mark);
            } else if erase(inventory, &key, gen_, ver) {
                for to in cx.layout.top(&key).filter(|to| *to != cx.layout.me()) {
                    let key = key.clone();
                    out.send(to, Msg::Erase { key, gen_, ver });
                }
            }
        }
    }

    /// Clears the state that no later step depends on, for the model checker.
    pub(super) fn forget_history(&mut self) {
        if self.is_empty() {
            self.since = 0;
        }
    }

    /// None if the slot is not a tombstone, or must not be dropped.
    fn mark_of(&self, slot: &Slot) -> Option<TombstoneMark> {
        let rec = slot.as_rec()?;
        let (gen_, ver, since) = (rec.gen_, rec.ver, self.since);
        // Version 0: the actor never existed, there was only a claim whose sender was lost. These
        // few records stay.
        (slot.role() == SlotRole::Tombstone && ver > 0).then_some(TombstoneMark {
            gen_,
            ver,
            since,
        })
    }

    /// Whether a grace period has just elapsed, since the install or since this was last true.
    fn is_time(&self, tick: u64) -> bool {
        let age = tick - self.since;
        let interval = self.grace_ticks + self.grace_ticks / MARGIN_SHARE;
        age > 0 && interval > 0 && age.is_multiple_of(interval)
    }

    /// The tombstones that may eventually be dropped.
    fn all(&self, inventory: &Inventory) -> impl Iterator<Item = (Key, TombstoneMark)> {
        let table = inventory.table();
        let is_tombstone =
            |bucket: &usize| matches!(table.role_at(*bucket), Some((_, SlotRole::Tombstone)));
        (0..table.buckets())
            .filter(is_tombstone)
            .filter_map(|bucket| {
                let mark = self.mark_of(table.at(bucket)?)?;
                Some((table.key_at(bucket)?, mark))
            })
    }
}

/// Drops a tombstone. Returns false if there is none with this version.
pub(super) fn erase(inventory: &mut Inventory, key: &Key, gen_: Epoch, ver: u64) -> bool {
    let is_it = |slot: &Slot| {
        let Slot::Rec(rec) = slot else { return false };
        slot.role() == SlotRole::Tombstone && (rec.gen_, rec.ver) == (gen_, ver)
    };
    inventory.table().get(key).is_some_and(is_it) && inventory.remove(key).is_some()
}

#[cfg(test)]
mod tests {
    //! Tests when the tombstone of a deleted actor is dropped.

    use crate::defect::{Defect, Planted};
    use crate::engine::tests::*;
    use crate::engine::{Effect, Engine, Input, Msg, Ran};
    use crate::types::Epoch;

    /// The tombstone of a deleted actor: the reply to a request, and no state.
    const TOMBSTONE: &str = "\0ring";

    /// A shard that keeps a tombstone, and has installed the next view.
    fn keeper_of_a_deleted_actor() -> Fixture {
        let mut shard = Fixture::of("b@h");
        shard.hear("a@h", shard.hold(1, 7, TOMBSTONE));
        install_next(&mut shard);
        shard
    }

    /// Installs the next view, with the same members. Then a acknowledges the copy.
    fn install_next(shard: &mut Fixture) -> Vec<Effect> {
        let next = shard.engine.epoch().0 + 1;
        let effects = shard.step(Input::Install(view(next, &["a@h", "b@h", "c@h"])));
        [effects, shard.held_by("a@h", 7)].concat()
    }

    /// Whether the `Done` of this shard reports that it is clean.
    fn is_clean(effects: &[Effect]) -> bool {
        let done = sent_to("a@h", effects)
            .into_iter()
            .find_map(|msg| match msg {
                Msg::Done { clean, .. } => Some(*clean),
                _ => None,
            });
        done.expect("it is done")
    }

    fn erased(effects: &[Effect]) -> bool {
        let sent = sent_to("a@h", effects);
        sent.iter().any(|msg| matches!(msg, Msg::Erase { .. }))
    }

    #[test]
    fn it_goes_when_two_barriers_in_a_row_were_complete() {
        let mut shard = keeper_of_a_deleted_actor();
        assert!(
            !erased(&shard.done_by(&["a@h", "c@h"])),
            "one is not enough"
        );
        assert!(is_clean(&install_next(&mut shard)));
        assert!(!erased(&shard.hear("a@h", done(true, true))));
        assert!(
            erased(&shard.hear("c@h", done(true, true))),
            "the others are told"
        );
        assert_eq!(shard.engine.record(&shard.key), None);
    }

    #[test]
    fn it_stays_while_a_member_may_have_an_older_copy_or_an_old_request() {
        let mut shard = keeper_of_a_deleted_actor();
        shard.done_by(&["a@h", "c@h"]);
        install_next(&mut shard);
        shard.hear("a@h", done(true, false));
        assert!(!erased(&shard.hear("c@h", done(true, true))));
        assert!(shard.engine.record(&shard.key).is_some());
        // After two more views, the tombstone is dropped.
        install_next(&mut shard);
        shard.done_by(&["a@h", "c@h"]);
        install_next(&mut shard);
        assert!(erased(&shard.done_by(&["a@h", "c@h"])));
    }

    #[test]
    fn it_stays_where_this_node_has_not_completed_the_barrier_before() {
        let mut shard = keeper_of_a_deleted_actor();
        assert!(!is_clean(&install_next(&mut shard)));
        assert!(!erased(&shard.done_by(&["a@h", "c@h"])));
    }

    #[test]
    fn a_node_that_waits_for_an_answer_from_an_earlier_view_says_so() {
        let mut shard = keeper_of_a_deleted_actor();
        shard.done_by(&["a@h", "c@h"]);
        shard.key = ranked(&["c@h", "a@h", "b@h"]);
        shard.ask(1, request(1));
        let other = shard.key.clone();
        shard.key = ranked(&["a@h", "b@h", "c@h"]);
        // A request that has no answer when the next view is installed counts as old in the view
        // after that.
        assert!(is_clean(&install_next(&mut shard)));
        shard.done_by(&["a@h", "c@h"]);
        let owner = id("c@h");
        shard.hear("c@h", Msg::OwnerIs { key: other, owner });
        install_next(&mut shard);
        shard.done_by(&["a@h", "c@h"]);
        assert!(!is_clean(&install_next(&mut shard)));
    }

    #[test]
    fn only_the_version_that_is_meant_is_erased() {
        let mut shard = keeper_of_a_deleted_actor();
        let erase = |shard: &Fixture, ver| Msg::Erase {
            key: shard.key.clone(),
            gen_: Epoch(1),
            ver,
        };
        shard.hear("a@h", erase(&shard, 6));
        assert!(shard.engine.record(&shard.key).is_some());
        shard.hear("a@h", erase(&shard, 7));
        assert_eq!(shard.engine.record(&shard.key), None);
        shard.hear("a@h", shard.hold(1, 7, "\x01state"));
        shard.hear("a@h", erase(&shard, 7));
        assert!(shard.engine.record(&shard.key).is_some(), "it has a state");
    }

    /// Installs the next view, which all members complete.
    fn complete_next(shard: &mut Fixture) -> Vec<Effect> {
        install_next(shard);
        shard.done_by(&["a@h", "c@h"])
    }

    fn wait(shard: &mut Fixture, ticks: u64) -> bool {
        (0..ticks).fold(false, |wanted, _| {
            shard.step(Input::Tick);
            wanted | shard.engine.wants_view()
        })
    }

    #[test]
    fn it_stays_as_long_as_clients_may_try_again_however_many_views_come() {
        let dropped_after = |planted: Planted| {
            let mut shard = Fixture::of("b@h");
            shard.engine = shard.engine.clone().with_tombstone_ticks(10);
            shard.engine.plant(planted);
            shard.hear("a@h", shard.hold(1, 7, TOMBSTONE));
            (0..20).find(|_| {
                wait(&mut shard, 1);
                erased(&complete_next(&mut shard))
            })
        };
        assert_eq!(dropped_after(Planted::NONE), Some(10));
        assert_eq!(dropped_after(Defect::TombstoneForgotten.into()), Some(1));
    }

    #[test]
    fn a_shard_with_tombstones_wants_a_view_from_time_to_time() {
        let mut shard = Fixture::of("b@h");
        shard.engine = shard.engine.clone().with_tombstone_ticks(10);
        complete_next(&mut shard);
        assert!(!wait(&mut shard, 30), "there is none");
        shard.hear("a@h", shard.hold(1, 7, TOMBSTONE));
        complete_next(&mut shard);
        assert!(!wait(&mut shard, 9));
        assert!(wait(&mut shard, 1));
        assert!(erased(&complete_next(&mut shard)));
    }

    #[test]
    fn the_view_comes_late_enough_for_a_shard_that_has_missed_a_tick() {
        let mut shard = Fixture::of("b@h");
        shard.engine = shard.engine.clone().with_tombstone_ticks(64);
        shard.hear("a@h", shard.hold(1, 7, TOMBSTONE));
        complete_next(&mut shard);
        assert!(!wait(&mut shard, 65));
        assert!(wait(&mut shard, 1));
    }

    #[test]
    fn a_tombstone_that_has_changed_needs_exactly_two_more_views() {
        let mut shard = Fixture::of("b@h");
        shard.hear("a@h", shard.hold(1, 6, TOMBSTONE));
        complete_next(&mut shard);
        shard.held_by("a@h", 6);
        shard.hear("a@h", shard.hold(1, 7, TOMBSTONE));
        assert!(!erased(&complete_next(&mut shard)));
        assert!(erased(&complete_next(&mut shard)));
    }

    #[test]
    fn a_node_that_serves_alone_drops_it_by_itself() {
        let view = view(1, &["a@h"]);
        let mut engine = Engine::new(id("a@h"), view, 0, PENDING_MAX, 0).with_tombstone_ticks(10);
        let (key, mut out) = (ranked(&["a@h"]), Vec::new());
        engine.ask(1, key.clone(), request(1), None, &mut out);
        let (gen_, ran) = (
            Epoch(1),
            Ran::Done {
                reply: data("yes"),
                data: Some(data(TOMBSTONE)),
            },
        );
        engine.handle(
            true,
            Input::Ran {
                key: key.clone(),
                gen_,
                ran,
            },
            &mut out,
        );
        engine.handle(
            true,
            Input::Passivate {
                key: key.clone(),
                gen_,
            },
            &mut out,
        );
        assert!(engine.record(&key).is_some());
        (0..19).for_each(|_| engine.handle(true, Input::Tick, &mut out));
        assert!(engine.record(&key).is_some());
        engine.handle(true, Input::Tick, &mut out);
        assert_eq!(engine.record(&key), None);
        // A client may know the versions of the deleted actor.
        engine.ask(2, key.clone(), request(2), None, &mut out);
        assert_eq!(engine.owned_state(&key).map(|(_, ver, _)| ver), Some(2));
    }
}
