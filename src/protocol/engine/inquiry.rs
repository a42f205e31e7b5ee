//! Key recovery: on-demand failover of a single key. A home without authority does not wait for the
//! barrier, which covers all keys. When a key is claimed, the home asks all members what they have
//! of this one key. So a lost actor is back after two round trips, however many actors there are.
//!
//! ```text
//!   claimant          home (no authority)                 every other member
//!      │── Claim ──────────▶│── Inquire ────────────────────────▶│
//!      │                    │◀─ Report: owner, a copy, nothing ──┤   in this epoch
//!      │◀─ Grant, OwnerIs ──│
//! ```
//!
//! A key recovery is a barrier for one key. Databases use the same idea when they restore lost data
//! on demand, before the full restore ends (Graefe et al., *Instant recovery with write-ahead
//! logging*). Why it is safe:
//!
//! - *The reports include the newest state.* A member reports in the epoch of the request, and
//!   accepts no more messages of earlier epochs. A state that was acknowledged before is at its
//!   owner or at all of its keepers, and each of these nodes that is still a member reports it. If
//!   a copy has a live, confirmed owner, its keeper leaves the report to that owner, just as it
//!   leaves replication to that owner after a view change.
//! - *Nobody becomes the owner meanwhile.* In this epoch only this home grants the key, and only
//!   after all members have reported. An owner stays the owner until the next view, or until it
//!   passivates the actor. Other members passivate their actors only after the barrier, which gives
//!   this home authority anyway. So a report stays true, and it does not matter which of two
//!   requests it answers.
//! - *The grant is remembered.* Its record has this epoch as its generation, which no other record of this key can have. So
//!   from then on the home has authority over this key.
//!
//! The barrier proceeds concurrently: copies must be in place before the next loss, and surplus
//! copies must be dropped.
//!
//! Rule: **Key recovery** (directory).
//!
//! [`KeyRecoveries`] tracks which members have reported, and whose claims wait. It stores the reported
//! copies through the [`Keeper`].

use std::collections::{BTreeMap, BTreeSet};

use super::context::StepContext;
use super::effect::Effects;
use super::keeper::Keeper;
use super::layout::Layout;
use super::messages::{Copied, Msg, Report};
use super::slots::{Rec, Slot, Swept};
use crate::protocol::blob::Blob;
use crate::protocol::defect::Defect;
use crate::protocol::types::{Key, NodeId};

/// The most concurrent key recoveries. The home drops further claims, and their senders retransmit
/// them.
const KEY_RECOVERIES_MAX: usize = 4_096;

/// The members that claim a key, each with the `rests` of its claim.
pub(super) type Claims = BTreeMap<NodeId, u64>;

/// The running key recoveries of this epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct KeyRecoveries {
    by_key: BTreeMap<Key, KeyRecovery>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct KeyRecovery {
    claims: Claims,
    /// The members with a locate query for the key, each with the token of its latest query. They
    /// retransmit the earlier ones.
    askers: BTreeMap<NodeId, u64>,
    /// The members that have reported. The slot has the newest state that they reported.
    heard: BTreeSet<NodeId>,
}

/// The result of a key recovery.
pub(super) enum KeyRecoveryResult {
    /// The member that has just reported owns the key. The claimants were notified, and the
    /// recovery has ended.
    Owner,
    /// This home may answer these claims now. The reports are its authority, so the recovery stays
    /// open until [`KeyRecoveries::end`].
    Authority(Claims),
}

impl KeyRecoveries {
    /// Requests a report on `key` from each member that has not sent one. `claim` waits for the
    /// reports. A claimant retransmits its claim until we answer, and each time we repeat our
    /// requests, so lost messages do no harm.
    pub(super) fn ask(
        &mut self,
        layout: &Layout,
        key: &Key,
        claim: Option<(NodeId, u64)>,
        out: &mut dyn Effects,
    ) {
        if let Some(recovery) = self.open(key) {
            recovery.claims.extend(claim);
            recovery.ask(layout, key, out);
        }
    }

    /// As [`ask`](Self::ask), for a member's locate query with this token.
    pub(super) fn ask_for_query(
        &mut self,
        layout: &Layout,
        key: &Key,
        (asker, token): (&NodeId, u64),
        out: &mut dyn Effects,
    ) {
        if let Some(recovery) = self.open(key) {
            recovery.askers.insert(asker.clone(), token);
            recovery.ask(layout, key, out);
        }
    }

    /// Removes and returns the locate queries that wait for the reports on `key`.
    pub(super) fn take_askers(&mut self, key: &Key) -> BTreeMap<NodeId, u64> {
        let recovery = self.by_key.get_mut(key);
        recovery.map_or_else(BTreeMap::new, |it| std::mem::take(&mut it.askers))
    }

    /// Retransmits all requests: a peer that has just connected may have missed them, and the next
    /// claim may come late.
    pub(super) fn ask_again(&self, layout: &Layout, out: &mut dyn Effects) {
        for (key, recovery) in &self.by_key {
            recovery.ask(layout, key, out);
        }
    }

    /// Handles a member's report on `key`. Returns the result, if the recovery now has one.
    pub(super) fn report(
        &mut self,
        keeper: &mut Keeper<'_>,
        from: &NodeId,
        key: Swept<'_>,
        report: Report,
        out: &mut dyn Effects,
    ) -> Option<KeyRecoveryResult> {
        if report == Report::Nothing {
            forget_stale_owner(keeper, from, key, out);
        }
        let recovery = self.by_key.get_mut(&key)?;
        match report {
            Report::Owner => {
                for to in recovery.claims.keys().filter(|to| *to != from) {
                    let (key, owner) = (key.to_key(), from.clone());
                    out.send(to, Msg::OwnerIs { key, owner });
                }
                self.end(&key);
                return Some(KeyRecoveryResult::Owner);
            }
            Report::Copy { gen_, ver, data } => {
                if !keeper.merge(from, key, Copied::hold(gen_, ver, &data), true, out) {
                    return None;
                }
            }
            Report::Nothing => {}
        }
        recovery.heard.insert(from.clone());
        let cx = keeper.cx;
        let is_over = is_granted(cx, keeper.slots.get(key)) || recovery.has_all_reports(cx);
        is_over.then(|| KeyRecoveryResult::Authority(std::mem::take(&mut recovery.claims)))
    }

    /// Whether every member has reported on `key` in this epoch. The open recovery shows that, or
    /// the grant that followed it.
    pub(super) fn has_heard_all(&self, cx: &StepContext, key: &Key, slot: Option<&Slot>) -> bool {
        let has_all = |recovery: &KeyRecovery| recovery.has_all_reports(cx);
        is_granted(cx, slot) || self.by_key.get(key).is_some_and(has_all)
    }

    pub(super) fn end(&mut self, key: &Key) {
        self.by_key.remove(key);
    }

    /// Ends all key recoveries. Returns the claims that waited for them.
    pub(super) fn end_all(&mut self) -> impl Iterator<Item = (Key, Claims)> + use<> {
        let all = std::mem::take(&mut self.by_key).into_iter();
        all.map(|(key, recovery)| (key, recovery.claims))
    }

    pub(super) fn is_within_limit(&self) -> bool {
        self.by_key.len() <= KEY_RECOVERIES_MAX
    }

    /// Finds or starts the recovery of `key`. None if the limit is reached.
    fn open(&mut self, key: &Key) -> Option<&mut KeyRecovery> {
        let has_room = self.by_key.len() < KEY_RECOVERIES_MAX || self.by_key.contains_key(key);
        has_room.then(|| self.by_key.entry(key.clone()).or_default())
    }
}

impl KeyRecovery {
    fn ask(&self, layout: &Layout, key: &Key, out: &mut dyn Effects) {
        for to in layout.peers().filter(|id| !self.heard.contains(id)) {
            out.send(to, Msg::RecoverKey { key: key.clone() });
        }
    }

    fn has_all_reports(&self, cx: &StepContext) -> bool {
        cx.layout.peers().all(|id| self.heard.contains(id))
            || cx.planted.has(Defect::PartialKeyRecovery) && !self.heard.is_empty()
    }
}

/// The report that a member with this slot sends to the home.
pub(super) fn report_of(cx: &StepContext, slot: Option<&Slot>) -> Report {
    match slot {
        Some(Slot::Own(_)) => Report::Owner,
        Some(Slot::Rec(rec)) if !rec.has_confirmed_owner(cx) => Report::Copy {
            gen_: rec.gen_,
            ver: rec.ver,
            data: Blob::from(&*rec.data),
        },
        Some(Slot::Rec(_)) | None => Report::Nothing,
    }
}

/// Whether the slot is the record of a grant of this epoch.
fn is_granted(cx: &StepContext, slot: Option<&Slot>) -> bool {
    matches!(slot, Some(Slot::Rec(rec)) if rec.gen_ == cx.layout.epoch())
}

/// Forgets that `member` owns `key`, since it has reported nothing for that key. Our record
/// predates the passivation of the actor, and all later copies are lost. A late report is harmless:
/// since then, `member` can only have become the owner by a grant of this epoch, and the record of
/// such a grant has this epoch as its generation.
fn forget_stale_owner(
    keeper: &mut Keeper<'_>,
    member: &NodeId,
    key: Swept<'_>,
    out: &mut dyn Effects,
) {
    if let Some(Slot::Rec(rec)) = keeper.slots.get(key)
        && rec.gen_ < keeper.cx.layout.epoch()
        && rec.owner.as_deref() == Some(member)
    {
        let rec = Rec::without_owner(rec.gen_, rec.ver, &rec.data);
        keeper.store(key, rec, None, out);
    }
}

#[cfg(test)]
mod tests;
