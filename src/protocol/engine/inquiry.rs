//! A home without authority does not wait for the barrier, which waits for all keys. When a key is claimed, the home asks all
//! members what they have of this one key. So a lost server is back after two round trips, however many servers there are.
//!
//! ```text
//!   claimant          home (no authority)                 every other member
//!      │── Claim ──────────▶│── Inquire ────────────────────────▶│
//!      │                    │◀─ Report: owner, a copy, nothing ──┤   in this epoch
//!      │◀─ Grant, OwnerIs ──│
//! ```
//!
//! An inquiry is a barrier for one key. Databases use the same idea when they restore lost data on demand, before all of it is
//! back (Graefe et al., *Instant recovery with write-ahead logging*). Why it is safe:
//!
//! - *The reports include the newest state.* A member reports in the epoch of the question, and takes no more messages of
//!   earlier epochs. A state that was acknowledged before is at its owner or at all of its keepers, and each of them that is
//!   still a member reports it. If a copy has a live, confirmed owner, its keeper leaves the report to this owner, as it leaves
//!   the copies to it at an install.
//! - *Nobody becomes the owner meanwhile.* In this epoch only this home grants the key, and only after all members have
//!   reported. An owner stays the owner until the next view, or until its server goes to rest. Servers go to rest only after the
//!   barrier, which gives this home authority anyway. So a report stays true, and it does not matter which of two questions it
//!   answers.
//! - *The grant is remembered.* Its record has this epoch as its generation, which no other record of this key can have. So
//!   from then on the home has authority over this key.
//!
//! The barrier goes on at the same time: copies must be in place before the next loss, and surplus ones must be dropped.

use std::collections::BTreeMap;

use super::super::blob::Blob;
use super::super::defect::Defect;
use super::super::types::{Key, NodeId};
use super::effect::{Effect, Effects};
use super::messages::{Msg, Report};
use super::slots::{Rec, Slot};
use super::state::{Engine, Inquiry, PARKED_MAX};

impl Engine {
    /// Asks all members that have not reported yet what they have of `key`. `claim` waits for their reports. A claimant repeats
    /// its claim until we answer, and we then repeat the questions, so that lost messages do no harm.
    pub(super) fn inquire(
        &mut self,
        key: &Key,
        claim: Option<(NodeId, u64)>,
        out: &mut dyn Effects,
    ) {
        if self.inquiries.len() >= PARKED_MAX && !self.inquiries.contains_key(key) {
            return;
        }
        let inquiry = self.inquiries.entry(key.clone()).or_default();
        inquiry.claims.extend(claim);
        for to in self.view.ids() {
            if *to != self.me && !inquiry.heard.contains(to) {
                out.push(Effect::Send {
                    to: to.clone(),
                    msg: Msg::Inquire { key: key.clone() },
                });
            }
        }
    }

    /// Repeats all questions: a peer was connected that may have missed them, and the next claim may come late.
    pub(super) fn inquire_again(&mut self, out: &mut dyn Effects) {
        let keys: Vec<Key> = self.inquiries.keys().cloned().collect();
        for key in keys {
            self.inquire(&key, None, out);
        }
    }

    /// Reports to the home what this node has of `key`.
    pub(super) fn inquired(&self, home: NodeId, key: Key, out: &mut dyn Effects) {
        let report = match self.slots.get(&key) {
            Some(Slot::Own(_)) => Report::Owner,
            Some(Slot::Rec(rec)) if !self.is_settled(rec) => Report::Copy {
                gen_: rec.gen_,
                ver: rec.ver,
                data: Blob::from(&*rec.data),
            },
            Some(Slot::Rec(_)) | None => Report::Nothing,
        };
        let msg = Msg::Report { key, report };
        out.push(Effect::Send { to: home, msg });
    }

    /// Takes the report of a member about `key`.
    pub(super) fn report(&mut self, from: NodeId, key: Key, report: Report, out: &mut dyn Effects) {
        if report == Report::Nothing {
            self.disbelieve(&from, &key, out);
        }
        if !self.inquiries.contains_key(&key) {
            return;
        }
        match report {
            Report::Owner => return self.found(key, &from, out),
            Report::Copy { gen_, ver, data } => {
                if !self.merge(&from, &key, gen_, ver, &data, out) {
                    return;
                }
            }
            Report::Nothing => {}
        }
        let Some(inquiry) = self.inquiries.get_mut(&key) else {
            return;
        };
        inquiry.heard.insert(from);
        if self.has_inquired(&key)
            && let Some(inquiry) = self.inquiries.get_mut(&key)
        {
            // The inquiry stays until the claims are answered: its reports are our authority to answer them.
            let claims = std::mem::take(&mut inquiry.claims);
            self.claims(&key, claims, out);
            self.kick(&key, out);
            self.inquiries.remove(&key);
        }
    }

    /// Forgets that `member` owns `key`, since it has nothing of that key. Our record is from before the server went to rest,
    /// and all later copies are lost. The report may come late: since then `member` can only have become the owner by a grant
    /// of this epoch, and the record of that grant has this epoch as its generation.
    fn disbelieve(&mut self, member: &NodeId, key: &Key, out: &mut dyn Effects) {
        if let Some(Slot::Rec(rec)) = self.slots.get(key)
            && rec.gen_ < self.view.epoch
            && rec.owner.as_deref() == Some(member)
        {
            let rec = Rec::without_owner(rec.gen_, rec.ver, &rec.data);
            self.store(key, rec, None, out);
        }
    }

    /// Sends all claimants of `key` to its owner, and our own waiting requests as well.
    fn found(&mut self, key: Key, owner: &NodeId, out: &mut dyn Effects) {
        let Some(Inquiry { claims, .. }) = self.inquiries.remove(&key) else {
            return;
        };
        for to in claims.into_keys().filter(|to| to != owner) {
            let msg = Msg::OwnerIs {
                key: key.clone(),
                owner: owner.clone(),
            };
            out.push(Effect::Send { to, msg });
        }
        self.owner_is(&key, owner, out);
    }

    /// Answers all claims that wait for reports, since this home now has authority over all keys.
    pub(super) fn end_inquiries(&mut self, out: &mut dyn Effects) {
        for (key, inquiry) in std::mem::take(&mut self.inquiries) {
            self.claims(&key, inquiry.claims, out);
        }
    }

    fn claims(&mut self, key: &Key, claims: BTreeMap<NodeId, u64>, out: &mut dyn Effects) {
        for (from, rests) in claims {
            self.claim(from, key.clone(), rests, out);
        }
    }

    /// Whether every member has reported in this epoch what it has of `key`: the inquiry says so, or the grant after it.
    pub(super) fn has_inquired(&self, key: &Key) -> bool {
        let granted = match self.slots.get(key) {
            Some(Slot::Rec(rec)) => rec.gen_ == self.view.epoch,
            Some(Slot::Own(_)) | None => false,
        };
        let heard = |inquiry: &Inquiry| {
            let reported = |id: &NodeId| *id == self.me || inquiry.heard.contains(id);
            self.view.ids().all(reported)
                || self.planted.has(Defect::PartialInquiry) && !inquiry.heard.is_empty()
        };
        granted || self.inquiries.get(key).is_some_and(heard)
    }
}
