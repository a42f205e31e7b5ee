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
//!
//! Rule: **Census** (directory).
//!
//! [`Censuses`] owns the lists under way. [`Lister`] only reads the context and the slots.

use std::collections::BTreeMap;

use super::context::Context;
use super::effect::{Effect, Effects};
use super::messages::{Answer, Msg, Page};
use super::slots::Slots;
use crate::protocol::snapshot::is_blank;
use crate::protocol::types::{Key, Kind, NodeId};

/// About how many keys a member lists at a time.
const PAGE: u64 = 4_096;

/// The most lists that a part makes at a time. Further ones are refused.
const CENSUSES_MAX: usize = 16;

/// After so many ticks, a list without all answers is given up.
const PATIENCE: u64 = 100;

/// The lists of keys under way.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Censuses {
    by_token: BTreeMap<u64, Census>,
}

/// A list of keys under way.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Census {
    kind: Kind,
    /// The lowest hash.
    from: u64,
    /// The tick when it began.
    since: u64,
    /// The members that have answered in this epoch.
    heard: BTreeMap<NodeId, Page>,
}

impl Censuses {
    pub(super) fn tokens(&self) -> Vec<u64> {
        self.by_token.keys().copied().collect()
    }

    /// Forgets all answers, since the keys may have other homes in a new view.
    pub(super) fn forget_answers(&mut self) {
        for census in self.by_token.values_mut() {
            census.heard.clear();
        }
    }

    /// Rejects all lists, since this node does not serve.
    pub(super) fn refuse(&mut self, out: &mut dyn Effects) {
        for token in std::mem::take(&mut self.by_token).into_keys() {
            out.answer(token, Answer::NotServing);
        }
    }
}

/// The lists, with all that they may read.
pub(super) struct Lister<'a> {
    pub(super) cx: &'a Context,
    pub(super) censuses: &'a mut Censuses,
    pub(super) slots: &'a Slots,
}

impl Lister<'_> {
    /// Begins to list the keys of a server type whose hashes are `from` or greater.
    pub(super) fn list(
        &mut self,
        leased: bool,
        token: u64,
        kind: Kind,
        from: u64,
        out: &mut dyn Effects,
    ) {
        if self.censuses.by_token.len() >= CENSUSES_MAX {
            return out.answer(token, Answer::Overloaded);
        }
        let census = Census {
            kind,
            from,
            since: self.cx.tick,
            heard: BTreeMap::new(),
        };
        self.censuses.by_token.insert(token, census);
        self.ask(leased, token, out);
    }

    /// Asks again for all lists, and gives up old ones. Their clients hear that from the driver.
    pub(super) fn ask_again(&mut self, leased: bool, out: &mut dyn Effects) {
        let all = &mut self.censuses.by_token;
        all.retain(|_, census| self.cx.tick - census.since < PATIENCE);
        for token in self.censuses.tokens() {
            self.ask(leased, token, out);
        }
    }

    /// The first keys from this hash on whose home this node is. None while it may not know all of them.
    pub(super) fn page(&self, leased: bool, kind: Kind, from: u64) -> Option<Page> {
        if !leased || !self.cx.barrier.is_complete() || !self.cx.layout.has_enough_members() {
            return None;
        }
        // The sweep has ended before the barrier.
        let table = self.slots.unswept();
        // The hashes are spread evenly. `u64::MAX` is the end: no hash is as great.
        let span = u64::MAX / (table.len() as u64 + 1);
        let to = from.saturating_add(span.saturating_mul(PAGE));
        let places = 0..table.places();
        let key_at = |place| {
            let (hash, _) = table.role_at(place)?;
            let (key, slot) = table.content_at(place)?;
            let is_there =
                (from..to).contains(&hash) && key.kind() == kind && !is_blank(slot.data());
            is_there.then(|| key.with(hash))
        };
        let keys = places
            .filter_map(key_at)
            .filter(|key| self.cx.layout.is_home(key));
        Some(Page {
            to,
            keys: keys.collect(),
        })
    }

    /// Takes the answer of a member.
    pub(super) fn listed(&mut self, from: NodeId, token: u64, page: Page, out: &mut dyn Effects) {
        let Some(census) = self.censuses.by_token.get_mut(&token) else {
            return;
        };
        census.heard.insert(from, page);
        let mut members = self.cx.layout.view().ids();
        if !members.all(|id| census.heard.contains_key(id)) {
            return;
        }
        let Some(Census { heard, .. }) = self.censuses.by_token.remove(&token) else {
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

    /// Asks the members that have not answered.
    fn ask(&mut self, leased: bool, token: u64, out: &mut dyn Effects) {
        let Some(census) = self.censuses.by_token.get(&token) else {
            return;
        };
        let (layout, kind, from) = (&self.cx.layout, census.kind, census.from);
        for to in layout.peers().filter(|id| !census.heard.contains_key(id)) {
            out.send(to, Msg::ListKeys { token, kind, from });
        }
        if !census.heard.contains_key(layout.me())
            && let Some(page) = self.page(leased, kind, from)
        {
            self.listed(layout.me().clone(), token, page, out);
        }
    }
}

#[cfg(test)]
mod tests;
