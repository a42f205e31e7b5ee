//! Offers: repair sends the key and the version of a record first, and its bytes only to a node
//! that lacks them. After a view change every holder passes its records on, and most receivers have
//! them already.
//!
//! ```text
//!   holder 1            receiver            holder 2
//!      │── Offer ──────────▶│◀────────── Offer ──│
//!      │◀─ Want ────────────│                    │
//!      │── Hold ───────────▶│                    │
//!      │◀─ acknowledgement ─┴─ HoldAck ─────────▶│
//! ```
//!
//! Rule: **Offers** (views).
//!
//! - *The barrier means what it meant.* A node acknowledges an offer only when it has that version
//!   or a later one. It would acknowledge the Hold in exactly that case, and ignore its bytes.
//! - *One holder sends.* The receiver asks the first holder that offers a version. It answers the
//!   others when the copy has arrived.
//! - *No copy depends on one holder.* Each holder repeats its offer until it is acknowledged. If
//!   the copy does not arrive in time, the next offer gets the `Want`.
//! - *A passivation sends a keeper no state.* The record differs from the version before it only by
//!   its dedup window. So the offer carries that window and the hash of the record. A keeper that
//!   cannot rebuild the record from them asks for it.
//! - *Repair leaves clients their memory.* A node whose disk is behind asks for copies only at the
//!   rate of its credit for repair. It ignores further offers, as if they were lost. That credit is
//!   never zero, so the repair ends.
//!
//! [`Offers`] owns the copies that this node has asked for. It reads the context.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::blob::Blob;
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::{Copied, Msg};
use crate::engine::slots::Rec;
use crate::stub::{self, OFFLOAD_BYTES_MIN};
use crate::types::{Epoch, Key, NodeId};

/// A smaller record is sent at once, since an offer and its answer would save little.
pub(crate) const OFFERED_BYTES: usize = 256;

/// For how many ticks a node waits for the holder that it has asked.
const WANT_TICKS: u64 = 20;

/// The most copies that a shard remembers to have asked for. Beyond that, it asks every holder.
const WANTED_MAX: usize = 4_096;

/// The offers of one shard, in the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Offers {
    offered_bytes: usize,
    wanted: BTreeMap<Key, WantedCopy>,
    /// The costs of the wanted copies that no tick has paid with its credit.
    debt_bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct WantedCopy {
    version: (Epoch, u64),
    /// The holder that was asked, and then the others that have offered this version.
    holders: Vec<NodeId>,
    /// The tick of the first `Want`.
    asked_at: u64,
}

impl Offers {
    pub(crate) fn new(offered_bytes: usize) -> Self {
        let wanted = BTreeMap::new();
        Self {
            offered_bytes,
            wanted,
            debt_bytes: 0,
        }
    }

    /// The offer that replaces a copy, and the size of that copy. None if the copy should be sent.
    /// After its `Done` a node sends only the Holds of passivations, which only a keeper can
    /// rebuild. A stub is always offered, since it is loaded only for a node that wants it.
    pub(crate) fn make(
        &self,
        cx: &StepContext,
        (key, to): (&Key, &NodeId),
        copied: Copied<'_>,
    ) -> Option<(Msg, usize)> {
        let Copied {
            is_hold,
            gen_,
            ver,
            data,
        } = copied;
        let layout = &cx.layout;
        let may_rebuild = is_hold
            && data.len() >= OFFLOAD_BYTES_MIN
            && (cx.barrier.is_done_sent() || gen_ == layout.epoch())
            && layout.keepers(key, layout.me()).any(|keeper| keeper == to);
        let window = may_rebuild.then(|| stub::window(data)).flatten();
        let window = window.filter(|window| window.len() < data.len() / 2);
        let bytes = window.map_or(stub::snapshot_len(data), <[u8]>::len);
        let is_offered = match stub::is_stub(data) {
            true => !stub::is_damaged(data),
            false => is_hold && data.len() >= self.offered_bytes && !cx.barrier.is_done_sent(),
        };
        let offer = || Msg::Offer {
            key: key.clone(),
            gen_,
            ver,
            window: window.map(|window| (window.into(), xxh3_64(data))),
        };
        (is_offered || window.is_some()).then(|| (offer(), bytes))
    }

    /// Handles the offer of a version that this node lacks. Its copy takes `cost_bytes` of credit.
    pub(crate) fn want(
        &mut self,
        cx: &StepContext,
        from: &NodeId,
        key: Key,
        version @ (gen_, ver): (Epoch, u64),
        cost_bytes: usize,
        out: &mut dyn Effects,
    ) {
        let has_capacity = self.wanted.len() < WANTED_MAX;
        // No credit knows of the copies that are on their way, so they stay a debt.
        let debt_bytes = self.debt_bytes.max(self.wanted.len() * cost_bytes);
        match self.wanted.get_mut(&key).filter(|it| it.version >= version) {
            Some(wanted) if wanted.holders[0] == *from => {}
            _ if cx.planted.has(Defect::OfferAckedEarly) => {
                return out.send(from, Msg::HoldAck { key, gen_, ver });
            }
            Some(wanted) => {
                if wanted.version == version && !wanted.holders.contains(from) {
                    wanted.holders.push(from.clone());
                }
                return;
            }
            None if cost_bytes > 0 && debt_bytes >= credit_bytes(cx) => return,
            None if has_capacity => {
                self.debt_bytes += cost_bytes;
                let wanted = WantedCopy {
                    version,
                    holders: vec![from.clone()],
                    asked_at: cx.tick,
                };
                self.wanted.insert(key.clone(), wanted);
            }
            None => {}
        }
        out.send(from, Msg::Want { key });
    }

    /// Answers the holders that wait for a copy, since this node keeps the Hold of `from`.
    pub(crate) fn kept(
        &mut self,
        from: &NodeId,
        key: &Key,
        version: (Epoch, u64),
        out: &mut dyn Effects,
    ) {
        if self.wanted.get(key).is_some_and(|it| it.version <= version)
            && let Some(wanted) = self.wanted.remove(key)
        {
            let (gen_, ver) = wanted.version;
            for holder in wanted.holders.iter().filter(|it| *it != from) {
                let key = key.clone();
                out.send(holder, Msg::HoldAck { key, gen_, ver });
            }
        }
    }

    /// How many copies this node has asked for, and still waits for.
    pub(crate) fn wanted_count(&self) -> usize {
        self.wanted.len()
    }

    /// Renews the credit, and forgets the copies that have not arrived in time.
    pub(crate) fn tick(&mut self, cx: &StepContext) {
        self.debt_bytes = self.debt_bytes.saturating_sub(credit_bytes(cx));
        self.wanted
            .retain(|_, it| cx.tick < it.asked_at + WANT_TICKS);
    }

    /// Forgets all requests, which a new view voids.
    pub(crate) fn clear(&mut self) {
        self.wanted.clear();
    }
}

/// The snapshot of an offered version, from the `record` of the version before it.
pub(crate) fn rebuild(
    record: Option<&Rec>,
    (gen_, ver): (Epoch, u64),
    window: Option<(Blob, u64)>,
) -> Option<Blob> {
    let (window, hash) = window?;
    let is_base = |rec: &&Rec| (rec.gen_, rec.ver + 1) == (gen_, ver) && !stub::is_stub(&rec.data);
    stub::with_window(&record.filter(is_base)?.data, &window).filter(|data| xxh3_64(data) == hash)
}

/// The credit of repair in one tick.
fn credit_bytes(cx: &StepContext) -> usize {
    match cx.headroom.for_wanted_copies {
        Some(bytes) if !cx.planted.has(Defect::RepairUncounted) => bytes,
        _ => usize::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defect::breaks;
    use crate::engine::tests::*;
    use crate::engine::{Headroom, Input};

    const NAMES: [&str; 3] = ["a@h", "b@h", "c@h"];

    /// The home of the key, which has no record of it.
    fn receiver() -> Fixture {
        Fixture::in_view("a@h", view(1, &NAMES), ranked(&NAMES))
    }

    /// Offers a version to the node, and returns the node's answers.
    fn offer(shard: &mut Fixture, from: &str, ver: u64) -> Vec<Msg> {
        let (key, gen_) = (shard.key.clone(), Epoch(1));
        let effects = shard.hear(
            from,
            Msg::Offer {
                key,
                gen_,
                ver,
                window: None,
            },
        );
        sent_to(from, &effects).into_iter().cloned().collect()
    }

    fn want(shard: &Fixture) -> [Msg; 1] {
        let key = shard.key.clone();
        [Msg::Want { key }]
    }

    fn ack(shard: &Fixture, ver: u64) -> [Msg; 1] {
        let (key, gen_) = (shard.key.clone(), Epoch(1));
        [Msg::HoldAck { key, gen_, ver }]
    }

    #[test]
    fn a_node_wants_only_a_version_that_it_lacks() {
        let mut shard = receiver();
        shard.hear("b@h", shard.hold(1, 2, "2"));
        for ver in [1, 2] {
            assert_eq!(offer(&mut shard, "c@h", ver), ack(&shard, ver));
        }
        assert_eq!(offer(&mut shard, "c@h", 3), want(&shard));
    }

    #[test]
    fn the_second_holder_is_answered_when_the_first_has_sent_the_copy() {
        let mut shard = receiver();
        assert_eq!(offer(&mut shard, "b@h", 2), want(&shard));
        assert_eq!(offer(&mut shard, "c@h", 2), []);
        let effects = shard.hear("b@h", shard.hold(1, 2, "2"));
        assert_eq!(sent_to("c@h", &effects), ack(&shard, 2).each_ref());
    }

    #[test]
    fn another_holder_is_asked_for_a_later_version_or_after_a_timeout() {
        let mut shard = receiver();
        offer(&mut shard, "b@h", 2);
        assert_eq!(offer(&mut shard, "c@h", 3), want(&shard));
        for _ in 0..WANT_TICKS {
            assert_eq!(offer(&mut shard, "b@h", 3), []);
            shard.step(Input::Tick);
        }
        assert_eq!(offer(&mut shard, "b@h", 3), want(&shard));
    }

    #[test]
    fn a_backlogged_node_wants_copies_at_the_rate_of_its_credit() {
        breaks(Defect::RepairUncounted, |planted| {
            let mut shard = receiver();
            shard.engine.plant(planted);
            shard.hear("b@h", shard.hold(1, 1, "1"));
            shard.step(Input::Install(view(2, &NAMES[..2])));
            shard.step(Input::Headroom(Box::new(Headroom {
                for_repair: Some(0),
                for_wanted_copies: Some(1),
                ..Headroom::default()
            })));
            assert_eq!(offer(&mut shard, "b@h", 2), want(&shard));
            let waits = offer(&mut shard, "b@h", 3).is_empty();
            (0..10_000).for_each(|_| _ = shard.step(Input::Tick));
            assert_eq!(
                offer(&mut shard, "b@h", 3),
                want(&shard),
                "the debt is paid"
            );
            waits
        });
    }

    #[test]
    fn only_a_large_record_is_offered() {
        let is_offered = |bytes: usize| {
            let mut shard = Fixture::of("b@h");
            let hold = Copied::hold(Epoch(1), 1, &[7; OFFERED_BYTES][..bytes]);
            shard.hear("a@h", hold.to_msg(shard.key.clone()));
            shard.step(Input::Install(view(2, &NAMES[1..])));
            shard.engine.offer_of(&shard.key, &id("c@h")).is_some()
        };
        assert!(is_offered(OFFERED_BYTES));
        assert!(!is_offered(OFFERED_BYTES - 1));
    }
}
