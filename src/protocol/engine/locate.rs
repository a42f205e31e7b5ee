//! Locate queries: a client may ask where an actor and its copies are. The home of the key answers
//! if it has authority and a lease. The client's node retransmits the query until it has an answer.
//!
//! A new home gets its authority from the barrier, which a degraded cluster does not complete.
//! There the home starts a key recovery. It may lack the memory for a record that names the owner,
//! so the client's node asks all members, and the owner answers for itself.
//!
//! Rule: **Locate** (directory).
//!
//! [`LocateQueries`] owns the open queries of this node's clients. [`Locator`] counts them in
//! [`PendingRequests`], reads slots, and starts key recoveries.

use std::collections::BTreeMap;

use super::books::{LocateQuery, PendingRequests};
use super::context::StepContext;
use super::directory::has_authority;
use super::effect::{Effect, Effects};
use super::inquiry::KeyRecoveries;
use super::messages::{CallAnswer, Located, Msg};
use super::slots::{Slot, Slots, Swept};
use super::store::table::{SlotRole, Tagged};
use crate::protocol::types::{Key, NodeId};

/// The locate queries that have no answer yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LocateQueries {
    by_token: BTreeMap<u64, LocateQuery>,
}

impl LocateQueries {
    pub(super) fn tokens(&self) -> Vec<u64> {
        self.by_token.keys().copied().collect()
    }
}

/// The locate rule, with everything that it may touch.
pub(super) struct Locator<'a> {
    pub(super) cx: &'a StepContext,
    pub(super) queries: &'a mut LocateQueries,
    pub(super) pending_requests: &'a mut PendingRequests,
    pub(super) slots: &'a mut Slots,
    pub(super) key_recoveries: &'a mut KeyRecoveries,
}

impl Locator<'_> {
    /// Starts a client's query for the location of an actor.
    pub(super) fn locate(&mut self, leased: bool, token: u64, key: &Key, out: &mut dyn Effects) {
        if self.queries.by_token.len() < self.pending_requests.pending_max()
            && let Some(query) = self.pending_requests.open_query(key)
        {
            self.queries.by_token.insert(token, query);
            self.ask_home(leased, token, out);
        } else {
            out.answer(token, CallAnswer::Overloaded);
        }
    }

    /// Retransmits all open queries.
    pub(super) fn ask_again(&mut self, leased: bool, out: &mut dyn Effects) {
        for token in self.queries.tokens() {
            self.ask_home(leased, token, out);
        }
    }

    /// Answers the query of a member, which may be this node, if this node is allowed to answer.
    pub(super) fn answer(
        &mut self,
        leased: bool,
        to: &NodeId,
        token: u64,
        key: Swept<'_>,
        out: &mut dyn Effects,
    ) {
        let (cx, slot) = (self.cx, self.slots.get(key));
        let is_here = to == cx.layout.me();
        let is_owner = self.is_degraded() && self.slots.is_owned(key);
        if !is_owner && !has_authority(cx, self.key_recoveries, &key, slot) {
            if self.is_degraded() && cx.layout.is_home(&key) {
                self.key_recoveries
                    .ask_for_query(&cx.layout, &key, (to, token), out);
            }
        } else if self.slots.is_unavailable(cx, &key) {
            match is_here {
                true => self.reject_unavailable(&key, out),
                false => out.send(to, Msg::Unavailable { key: key.to_key() }),
            }
        } else if let Some(found) = self.look_up(leased, key) {
            match is_here {
                true => self.found(token, found, out),
                false => out.send(to, Msg::Located { token, found }),
            }
        }
    }

    /// Answers the queries that have waited for the recovery of `key`.
    pub(super) fn answer_askers(&mut self, leased: bool, key: Swept<'_>, out: &mut dyn Effects) {
        for (to, token) in self.key_recoveries.take_askers(&key) {
            self.answer(leased, &to, token, key, out);
        }
    }

    /// Passes the answer of the home on to the client, if the client still waits.
    pub(super) fn found(&mut self, token: u64, found: Option<Located>, out: &mut dyn Effects) {
        if self.close(token) {
            out.push(Effect::Found { token, found });
        }
    }

    /// Rejects all queries, since this node does not serve.
    pub(super) fn refuse(&mut self, out: &mut dyn Effects) {
        for token in self.queries.tokens() {
            self.close(token);
            out.answer(token, CallAnswer::NotServing);
        }
    }

    /// Rejects the queries for `key`, which is unavailable.
    pub(super) fn reject_unavailable(&mut self, key: &Key, out: &mut dyn Effects) {
        let all = self.queries.by_token.iter();
        let about = all.filter(|(_, query)| query.key() == key);
        for token in about.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.close(token);
            out.answer(token, CallAnswer::Unavailable);
        }
    }

    /// Removes a query. Returns false if there is no such query.
    pub(super) fn close(&mut self, token: u64) -> bool {
        let query = self.queries.by_token.remove(&token);
        query
            .map(|it| self.pending_requests.close_query(it))
            .is_some()
    }

    /// Sends this query to the home of its key, or answers it if this node is the home.
    fn ask_home(&mut self, leased: bool, token: u64, out: &mut dyn Effects) {
        let Some(query) = self.queries.by_token.get(&token) else {
            return;
        };
        let (key, layout) = (query.key().clone(), &self.cx.layout);
        let (home, is_degraded) = (layout.placement().home(&key), self.is_degraded());
        for to in layout.peers().filter(|it| is_degraded || home == Some(it)) {
            let key = key.clone();
            out.send(to, Msg::Locate { key, token });
        }
        let key = self.slots.touch(self.cx, &key, out);
        self.answer(leased, layout.me(), token, key, out);
    }

    /// Whether the barrier may be blocked by a lack of memory.
    fn is_degraded(&self) -> bool {
        !self.cx.room.refusing.is_empty() && !self.cx.barrier.is_complete()
    }

    /// The location of `key`: `Some(None)` if there is no such actor, none if this node may not answer. Without a lease, this node
    /// may no longer be the home or the owner.
    fn look_up(&self, leased: bool, key: Swept<'_>) -> Option<Option<Located>> {
        let (layout, slot) = (&self.cx.layout, self.slots.get(key));
        if !leased || !layout.serves() {
            return None;
        }
        let found = slot.filter(|slot| slot.role() != SlotRole::Tombstone);
        if found.is_some_and(Slot::has_lost_its_state) {
            // The actor has lost its state, and its keepers may not know that yet. It will soon be
            // passivated, or get a state again.
            return None;
        }
        Some(found.map(|slot| match slot {
            Slot::Own(own) => Located {
                owner: Some(layout.me().clone()),
                keepers: own.keeper_ids().cloned().collect(),
                version: own.ver,
            },
            Slot::Rec(rec) => Located {
                owner: rec.owner.as_deref().cloned(),
                keepers: match &rec.owner {
                    Some(owner) => layout.keepers(&key, owner).cloned().collect(),
                    None => layout.top(&key).cloned().collect(),
                },
                version: rec.ver,
            },
        }))
    }
}

#[cfg(test)]
mod tests;
