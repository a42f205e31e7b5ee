//! Replaces an *outdated record* for an erasure. If an owner is not among the first `backups + 1`
//! members, the last of those may not be a keeper. Its record then stays as is while the actor is
//! active. In a *refresh* the owner's driver sends it a later version, outside the frames.
//!
//! Rule: **Refresh** (erasure).
//!
//! - *The driver sends only a version that all keepers have acknowledged.* The next view passes the
//!   record on like any ownerless one. If it were ahead of the home's record, the home would take
//!   it for a passivation, and grant the key to a second owner.
//! - *A refresh replaces only an older record.* So a late one changes nothing on a node that has
//!   since become a keeper or the owner, and it brings no deleted actor back.
//! - *No rule counts on the result.* The record is still an outdated one: it names no owner, and is
//!   not acknowledged. Whoever relied on the older version, as a deferring owner or a former one
//!   does, is served by a later version too. For that reason the record is not simply dropped.
//! - *The view is settled.* The refresh is of the installed epoch, whose barrier is complete. So
//!   the older record is owed to nobody but the keepers, which have a later one. During an outage
//!   nothing is refreshed, since generations are proofs then (`engine/epoch/proof.rs`).
//!
//! The rule owns no state. It reads the context, and changes one record.

use serde::{Deserialize, Serialize};

use super::keeper::Keeper;
use crate::blob::Blob;
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::epoch::validate;
use crate::engine::messages::Copied;
use crate::engine::slots::{Rec, Slot, Slots};
use crate::types::{Epoch, Key, NodeId};

/// A version of an active actor that all its keepers have acknowledged.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct RefreshedRecord {
    /// The epoch in which the owner had this version.
    pub epoch: Epoch,
    /// The key.
    pub key: Key,
    /// The generation.
    pub gen_: Epoch,
    /// The version.
    pub ver: u64,
    /// The serialized snapshot.
    pub data: Blob,
}

/// The holder of `key` that gets no Puts while this node is the owner.
pub(crate) fn outdated_holder<'a>(cx: &'a StepContext, key: &Key) -> Option<&'a NodeId> {
    let me = cx.layout.me();
    let placement = cx.layout.placement();
    let holders = placement.first(key.hash(), cx.layout.backups() + 1);
    let is_keeper = |holder| cx.layout.keepers(key, me).any(|keeper| keeper == holder);
    let last = *holders.last()?;
    (last != me && !is_keeper(last)).then_some(last)
}

/// Replaces the outdated record, or does nothing. The driver checks the result, and retries.
pub(crate) fn apply(
    cx: &StepContext,
    slots: &mut Slots,
    record: &RefreshedRecord,
    out: &mut dyn Effects,
) {
    let RefreshedRecord { gen_, ver, .. } = *record;
    let layout = &cx.layout;
    let is_settled =
        record.epoch == layout.epoch() && cx.barrier.is_complete() && cx.proof.is_needless();
    // The home's record is the directory entry, so it must keep its owner.
    let is_valid = !layout.is_home(&record.key)
        && validate::hold(layout, &record.key, gen_, ver).is_ok()
        && validate::snapshot(&record.data, false).is_ok();
    if !is_settled || !is_valid {
        return;
    }
    let key = slots.touch(cx, &record.key, out);
    let is_older =
        |rec: &Rec| (rec.gen_, rec.ver) < (gen_, ver) || cx.planted.has(Defect::LateRefresh);
    let copied = Copied::hold(gen_, ver, &record.data);
    if slots.get(key).and_then(Slot::as_rec).is_some_and(is_older)
        && slots.has_headroom_for(cx, key.borrowed(), copied, false)
    {
        let rec = Rec::without_owner(gen_, ver, &record.data);
        Keeper { cx, slots }.store(key, rec, None, out);
    }
}

#[cfg(test)]
mod tests {
    //! Tests which refreshes a shard accepts. The key ranks a, b and c in this order.

    use super::*;
    use crate::engine::tests::*;
    use crate::engine::{Headroom, Input, Msg};
    use crate::outage::Outage;
    use crate::stub::{self, Stub};

    fn holder(name: &str) -> Fixture {
        let mut shard = Fixture::of(name);
        shard.hear("c@h", shard.hold(1, 2, "old"));
        shard
    }

    /// Whether a valid refresh changes the shard, after `edit` has changed the refresh.
    fn accepts(shard: &mut Fixture, edit: impl FnOnce(&mut RefreshedRecord)) -> bool {
        let mut record = RefreshedRecord {
            epoch: shard.engine.epoch(),
            key: shard.key.clone(),
            gen_: Epoch(1),
            ver: 3,
            data: data("new"),
        };
        edit(&mut record);
        let before = shard.engine.clone();
        let mut effects = Vec::new();
        shard.engine.refresh(&record, &mut effects);
        assert_eq!((effects, shard.engine.audit()), (Vec::new(), Ok(())));
        shard.engine != before
    }

    #[test]
    fn only_an_owner_that_is_no_holder_leaves_an_outdated_record() {
        for (owner, outdated) in [("b@h", None), ("c@h", Some(id("b@h")))] {
            let mut shard = Fixture::of(owner);
            shard.ask(1, request(1));
            assert_eq!(shard.engine.outdated_holder(&shard.key), None);
            let grant = Msg::Grant {
                key: shard.key.clone(),
                gen_: Epoch(1),
                ver: 0,
                data: data(""),
                passivations: 0,
            };
            shard.hear("a@h", grant);
            assert_eq!(shard.engine.outdated_holder(&shard.key), outdated.as_ref());
            assert!(!accepts(&mut shard, |_| {}));
        }
    }

    #[test]
    fn a_refreshed_record_is_not_passed_on() {
        let mut shard = holder("b@h");
        assert!(accepts(&mut shard, |_| {}));
        let hashes = shard.engine.key_hashes().into_iter();
        let slots = hashes.flat_map(|hash| shard.engine.slots_with_hash(hash));
        let slots = slots.map(|slot| (slot.ver, slot.data, slot.is_under_replicated));
        assert_eq!(Vec::from_iter(slots), [(3, &b"new"[..], false)]);
    }

    #[test]
    fn an_invalid_refresh_changes_nothing() {
        let stub = Stub::new(&stub::tests::large(b'a'), 1, 0).expect("it is whole");
        let shard = &mut holder("b@h");
        assert!(!accepts(shard, |record| record.ver = 2));
        assert!(!accepts(shard, |record| record.ver = u64::MAX));
        assert!(!accepts(shard, |record| record.gen_ = Epoch(2)));
        assert!(!accepts(shard, |record| record.epoch = Epoch(0)));
        assert!(!accepts(shard, |record| record.data = stub.to_blob()));
        assert!(!accepts(shard, |record| record.data = stub::DAMAGED.into()));
        assert!(!accepts(&mut holder("a@h"), |_| {}), "the home");
        assert!(!accepts(&mut Fixture::of("b@h"), |_| {}), "no record");
    }

    #[test]
    fn a_larger_record_needs_headroom() {
        let shard = &mut holder("b@h");
        shard.step(Input::Headroom(Box::new(Headroom {
            for_updates: Some(0),
            ..Headroom::default()
        })));
        assert!(!accepts(shard, |record| record.data = stub::tests::large(b'a')));
        assert!(accepts(shard, |_| {}));
    }

    #[test]
    fn a_refresh_needs_a_complete_barrier_and_no_outage() {
        let outage = Outage {
            since: Epoch(2),
            base: Epoch(1),
            rankings: Vec::new(),
            absent: Vec::new(),
        };
        for outage in [None, Some(outage)] {
            let shard = &mut holder("b@h");
            let mut next = view(2, &["a@h", "b@h", "c@h"]);
            next.continue_outage(Epoch(2), outage.clone());
            shard.step(Input::Install(next));
            assert!(!accepts(shard, |_| {}));
            shard.done_by(&["a@h", "c@h"]);
            assert!(shard.engine.is_complete());
            assert_eq!(accepts(shard, |_| {}), outage.is_none());
        }
    }
}
