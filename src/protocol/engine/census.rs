//! Lists the keys of all servers, those at rest too, a range of hashes at a time.
//!
//! ```text
//!   the node that lists                       every member, for the keys whose home it is
//!     │── ListKeys{from} ─────────────────────▶│  only with a lease and a complete barrier
//!     │◀─ Keys{from ≤ hash < to} ──────────────┤
//!     │ all have answered in one epoch: the keys up to the lowest `to` are listed
//! ```
//!
//! A home whose barrier is complete knows all servers of its keys. All answers for a range come from one view, in which each key
//! has one home. So a server that exists all the time is listed exactly once, however many views there are between two ranges.

use super::super::snapshot::is_blank;
use super::super::types::{Key, Kind, NodeId};
use super::effect::{Effect, Effects};
use super::messages::{Answer, Msg, Page};
use super::state::{Census, Engine};

/// About how many keys a member lists at a time.
const PAGE: u64 = 4_096;

/// The most lists that a part makes at a time. Further ones are refused.
const CENSUSES_MAX: usize = 16;

/// After so many ticks, a list without all answers is given up.
const PATIENCE: u64 = 100;

impl Engine {
    /// Begins to list the keys of a server type whose hashes are `from` or greater.
    pub(super) fn list(
        &mut self,
        leased: bool,
        (token, kind, from): (u64, Kind, u64),
        out: &mut dyn Effects,
    ) {
        if self.censuses.len() >= CENSUSES_MAX {
            return out.answer(token, Answer::Overloaded);
        }
        let census = Census {
            kind,
            from,
            since: self.tick,
            heard: Default::default(),
        };
        self.censuses.insert(token, census);
        self.ask_for_keys(leased, token, out);
    }

    /// Asks the members that have not answered.
    fn ask_for_keys(&mut self, leased: bool, token: u64, out: &mut dyn Effects) {
        let Some(Census {
            kind, from, heard, ..
        }) = self.censuses.get(&token)
        else {
            return;
        };
        let (kind, from, knows_own) = (*kind, *from, heard.contains_key(&self.me));
        let silent = self.view.ids().filter(|id| !heard.contains_key(id));
        for to in silent.filter(|id| **id != self.me) {
            let (to, msg) = (to.clone(), Msg::ListKeys { token, kind, from });
            out.push(Effect::Send { to, msg });
        }
        if !knows_own && let Some(page) = self.page(leased, kind, from) {
            self.listed(self.me.clone(), token, page, out);
        }
    }

    /// Asks again for all lists, and gives up old ones. Their clients hear that from the driver.
    pub(super) fn list_again(&mut self, leased: bool, out: &mut dyn Effects) {
        let tick = self.tick;
        self.censuses
            .retain(|_, census| tick - census.since < PATIENCE);
        let tokens: Vec<u64> = self.censuses.keys().copied().collect();
        for token in tokens {
            self.ask_for_keys(leased, token, out);
        }
    }

    /// The first keys from this hash on whose home this node is. None while it may not know all of them.
    pub(super) fn page(&self, leased: bool, kind: Kind, from: u64) -> Option<Page> {
        if !leased || !self.complete || !self.has_enough_members() {
            return None;
        }
        // The hashes are spread evenly. `u64::MAX` is the end: no hash is as great.
        let span = u64::MAX / (self.slots.len() as u64 + 1);
        let to = from.saturating_add(span.saturating_mul(PAGE));
        let places = 0..self.slots.places();
        let key_at = |place| {
            let (hash, _) = self.slots.role_at(place)?;
            let (key, slot) = self.slots.content_at(place)?;
            let is_there =
                (from..to).contains(&hash) && key.kind() == kind && !is_blank(slot.data());
            is_there.then(|| key.with(hash))
        };
        let keys = places.filter_map(key_at).filter(|key| self.is_home(key));
        Some(Page {
            to,
            keys: keys.collect(),
        })
    }

    /// Takes the answer of a member.
    pub(super) fn listed(&mut self, from: NodeId, token: u64, page: Page, out: &mut dyn Effects) {
        let Some(census) = self.censuses.get_mut(&token) else {
            return;
        };
        census.heard.insert(from, page);
        if !self.view.ids().all(|id| census.heard.contains_key(id)) {
            return;
        }
        let Some(Census { heard, .. }) = self.censuses.remove(&token) else {
            return;
        };
        let to = heard.values().map(|page| page.to).min();
        let to = to.unwrap_or(u64::MAX);
        let keys = heard.into_values().flat_map(|page| page.keys);
        let mut keys: Vec<Key> = keys.filter(|key| key.hash() < to).collect();
        keys.sort_unstable();
        let page = Page { to, keys };
        out.push(Effect::Listed { token, page });
    }
}
