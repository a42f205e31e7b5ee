//! The backup's side of replication. A keeper stores the states that owners put, and passes
//! ownerless copies on to the nodes where they belong.
//!
//! Rule: **Keeper** (owner).
//!
//! The state of the rule is in the records. [`Keeper`] reads the context, and changes records.

use crate::blob::Blob;
use crate::defect::Defect;
use crate::delta::Delta;
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::Copied;
use crate::engine::slots::{Rec, Slot, Slots, Stored, Swept, SweptRef};
use crate::stub::{self, Stub};
use crate::types::{Epoch, Key, NodeId};

/// The keeper rule, with everything that it may touch.
pub(crate) struct Keeper<'a> {
    pub(crate) cx: &'a StepContext,
    pub(crate) slots: &'a mut Slots,
}

impl Keeper<'_> {
    /// Handles a Put from an owner. Returns whether we keep the copy, so that the owner may count
    /// on it. `delta` has made the copy from the record here. `same_epoch` is false only with a
    /// planted defect.
    pub(crate) fn put(
        &mut self,
        from: &NodeId,
        key: SweptRef<'_>,
        copied: Copied<'_>,
        delta: Option<&Delta>,
        same_epoch: bool,
        out: &mut dyn Effects,
    ) -> bool {
        let Copied { gen_, ver, .. } = copied;
        let layout = &self.cx.layout;
        let refuse = |expected: String, out: &mut dyn Effects| {
            let key = key.to_key();
            let got = format!("a Put of {key:?} with generation {gen_} and version {ver}");
            out.refuse(from, format!("got {got}; expected {expected}"));
            false
        };
        if !self.slots.has_headroom_for(self.cx, key, copied, false) {
            return false;
        }
        match self.slots.stored(key) {
            // A late Put from an owner that has since passivated the actor. That owner does not
            // wait for an acknowledgement.
            Some(Stored::Own(own)) if (gen_, ver) < (own.gen_, own.ver) => false,
            Some(Stored::Rec(rec)) if rec.gen_ > gen_ && rec.ver > ver => false,
            // At most one node owns a key at a time.
            Some(Stored::Own(own)) => {
                let ours = format!("generation {} and version {}", own.gen_, own.ver);
                refuse(
                    format!("none, since this node owns the key with {ours}"),
                    out,
                )
            }
            Some(Stored::Rec(rec)) if rec.gen_ > gen_ => refuse(
                format!("at least generation {}, which this node keeps", rec.gen_),
                out,
            ),
            // A newer version of the same owner is here already; its acknowledgement covers this
            // one.
            Some(Stored::Rec(rec)) if rec.gen_ == gen_ && rec.ver > ver => false,
            // The usual case: the next version from the known owner.
            Some(Stored::Rec(mut rec))
                if rec.gen_ == gen_
                    && rec.confirmed
                    && rec.owner.as_deref() == Some(from)
                    && layout.is_active(from) =>
            {
                rec.write(ver, copied.data, delta);
                true
            }
            Some(Stored::Rec(_)) | None => key.with_key(|key| {
                // In other epochs, other nodes were keepers.
                if same_epoch && !self.keeps_for(from, &key) {
                    let why = format!(
                        "this node is no keeper for {from} in epoch {}",
                        layout.epoch()
                    );
                    return refuse(format!("none, since {why}"), out);
                }
                debug_assert!(
                    self.slots.get(key).map(Slot::version) <= Some((gen_, ver)),
                    "a Put never replaces a later version"
                );
                let rec = Rec::with_owner(gen_, ver, copied.data, layout.shared(from), true);
                self.store(key, rec, None, out);
                true
            }),
        }
    }

    /// Keeps the newer of an ownerless copy and the local state. Returns false if there is no
    /// headroom for the copy, or if no correct member can have sent it. `is_awaited`: whether a
    /// client needs the copy here.
    pub(crate) fn merge(
        &mut self,
        from: &NodeId,
        key: Swept<'_>,
        copied: Copied<'_>,
        is_awaited: bool,
        out: &mut dyn Effects,
    ) -> bool {
        let Copied { gen_, ver, .. } = copied;
        let is_damaged = stub::is_stub(copied.data);
        if let Some(is_kept) = self.has(from, key, (gen_, ver), is_damaged, out) {
            return is_kept;
        }
        let fits = self
            .slots
            .has_headroom_for(self.cx, key.borrowed(), copied, is_awaited);
        if fits {
            debug_assert!(
                self.slots.get(key).map(Slot::version) <= Some((gen_, ver)),
                "a Hold never replaces a later version"
            );
            let rebuilt = self.rebuild(key, copied.data);
            // The peer lacks the bytes of a rebuilt record.
            let from = rebuilt.is_none().then_some(from);
            let local = rebuilt.or_else(|| is_damaged.then(|| stub::without_place(copied.data)));
            let data = local.as_deref().unwrap_or(copied.data);
            self.store(key, Rec::without_owner(gen_, ver, data), from, out);
        }
        fits
    }

    /// The record that a peer's damaged stub stands for, if the older record here has its value.
    fn rebuild(&self, key: Swept<'_>, data: &[u8]) -> Option<Blob> {
        let stub =
            Stub::read_any(data).filter(|_| !self.cx.planted.has(Defect::SameValueDropped))?;
        stub.rebuilt_from(self.slots.get(key)?.data())
    }

    /// Compares an ownerless copy of `from` with the local state. True if we have that version or a
    /// later one, and false if no correct member can have it. None if we lack it. `is_damaged`:
    /// whether `from` cannot read its copy.
    pub(crate) fn has(
        &mut self,
        from: &NodeId,
        key: Swept<'_>,
        version: (Epoch, u64),
        is_damaged: bool,
        out: &mut dyn Effects,
    ) -> Option<bool> {
        self.compare(from, key, version, is_damaged, out)
            .or_else(|| {
                let cached = self.slots.take_cached(self.cx, &key, version)?;
                let rec = Rec::without_owner(version.0, version.1, cached.data());
                self.store(key, rec, (!is_damaged).then_some(from), out);
                Some(true)
            })
    }

    /// As [`has`](Self::has), without the cache of the previous store.
    fn compare(
        &mut self,
        from: &NodeId,
        key: Swept<'_>,
        (gen_, ver): (Epoch, u64),
        is_damaged: bool,
        out: &mut dyn Effects,
    ) -> Option<bool> {
        let lacks_bytes = |rec: &Rec| {
            stub::is_damaged(&rec.data) && !self.cx.planted.has(Defect::DamagedCopyAcked)
        };
        match self.slots.get(key)? {
            Slot::Own(own) if (gen_, ver) > (own.gen_, own.ver) => {
                let reason = format!(
                    "got a copy of {:?} with generation {gen_} and version {ver}; \
                     expected at most generation {} and version {}, with which this node owns the key",
                    *key, own.gen_, own.ver
                );
                out.refuse(from, reason);
                Some(false)
            }
            Slot::Own(_) => Some(true),
            Slot::Rec(rec) if (gen_, ver) <= (rec.gen_, rec.ver) && is_damaged => Some(true),
            Slot::Rec(rec) if (gen_, ver) == (rec.gen_, rec.ver) && lacks_bytes(rec) => None,
            Slot::Rec(rec) if (gen_, ver) <= (rec.gen_, rec.ver) => {
                // `from` has this copy, so we need not send it back.
                self.slots.hold_ack(self.cx, from, key, gen_, ver);
                Some(true)
            }
            Slot::Rec(_) => None,
        }
    }

    /// Stores a record, and sends it to the nodes where it belongs, unless a live owner does that
    /// or we have sent our `Done`. `from` is a node that already has the record.
    pub(crate) fn store(
        &mut self,
        key: Swept<'_>,
        mut rec: Rec,
        from: Option<&NodeId>,
        out: &mut dyn Effects,
    ) {
        if matches!(self.slots.get(key), Some(Slot::Rec(old)) if old.is(&rec)) {
            return;
        }
        let (gen_, ver) = (rec.gen_, rec.ver);
        debug_assert!(
            !self.slots.is_owned(key),
            "a copy never replaces an owned key"
        );
        let is_under_replicated =
            !self.cx.barrier.is_done_sent() && !rec.has_confirmed_owner(self.cx);
        rec.acks = is_under_replicated.then_some(0);
        self.slots.insert(key, Slot::Rec(rec));
        if is_under_replicated {
            if let Some(from) = from {
                self.slots.hold_ack(self.cx, from, key, gen_, ver);
            }
            self.slots.send_holds(self.cx, key, out);
        }
    }

    /// Whether this node is a keeper of `key` while `owner` owns it.
    fn keeps_for(&self, owner: &NodeId, key: &Key) -> bool {
        let (placement, backups) = (self.cx.layout.placement(), self.cx.layout.backups());
        let me = placement.position(self.cx.layout.me());
        let positions = placement.position(owner).zip(me);
        positions.is_some_and(|(owner, me)| placement.is_keeper(key.hash(), owner, backups, me))
    }
}

#[cfg(test)]
mod tests {
    //! Tests which copies a keeper accepts.

    use crate::engine::tests::*;
    use crate::engine::{Input, Msg};
    use crate::types::Epoch;

    #[test]
    fn a_keeper_acknowledges_what_it_is_given_and_nothing_older() {
        let mut shard = Fixture::of("b@h");
        let ack = Msg::PutAck {
            key: shard.key.clone(),
            gen_: Epoch(1),
            ver: 2,
        };
        assert_eq!(sent_to("a@h", &shard.put("a@h", 1, 2, "2")), [&ack]);
        assert_eq!(shard.put("a@h", 1, 1, "1"), []);
        assert_eq!(sent_to("a@h", &shard.put("a@h", 1, 2, "2")), [&ack]);
        assert_eq!(
            shard.engine.record(&shard.key),
            Some((Epoch(1), 2, &data("2")[..], Some(&id("a@h")), true))
        );
    }

    #[test]
    fn a_put_of_an_older_generation_breaks_an_invariant() {
        let mut shard = Fixture::of("b@h");
        shard.put("a@h", 1, 2, "2");
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        shard.put("a@h", 2, 3, "3");
        assert!(is_refusal(&shard.put("a@h", 1, 4, "4")));
    }

    #[test]
    fn a_put_to_an_owner_breaks_an_invariant() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        assert!(is_refusal(&shard.put("b@h", 1, 9, "9")));
    }

    #[test]
    fn a_hold_never_replaces_a_later_version() {
        let mut shard = Fixture::of("b@h");
        shard.put("a@h", 1, 2, "2");
        shard.hear("c@h", shard.hold(1, 1, "1"));
        assert_eq!(
            shard.engine.record(&shard.key).map(|(_, ver, ..)| ver),
            Some(2)
        );
    }

    #[test]
    fn a_put_of_the_very_version_of_an_owner_breaks_an_invariant() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        assert!(is_refusal(&shard.put("b@h", 1, 1, "1")));
    }

    #[test]
    fn a_late_put_of_an_older_generation_and_version_is_ignored() {
        let mut shard = Fixture::of("b@h");
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        shard.put("a@h", 2, 3, "3");
        assert_eq!(shard.put("a@h", 1, 2, "2"), []);
        assert!(is_refusal(&shard.put("a@h", 1, 3, "3")));
    }

    #[test]
    fn a_put_to_a_node_that_is_no_keeper_is_refused() {
        let mut shard = Fixture::of("c@h");
        assert!(is_refusal(&shard.put("a@h", 1, 1, "1")));
        assert_eq!(shard.engine.record(&shard.key), None);
    }

    #[test]
    fn a_newer_copy_than_that_of_the_owner_breaks_an_invariant() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let effects = shard.hear("b@h", shard.hold(1, 9, "9"));
        assert!(is_refusal(&effects));
    }

    #[test]
    fn the_refusal_of_a_second_owner_names_both_versions() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let got = format!("a Put of {:?} with generation 1 and version 9", shard.key);
        let expected = "none, since this node owns the key with generation 1 and version 1";
        assert_eq!(
            refusal(&shard.put("b@h", 1, 9, "9")),
            format!("got {got}; expected {expected}")
        );
    }
}
