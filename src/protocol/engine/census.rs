//! Lists and counts the keys of servers, those at rest too, a range of hashes at a time.
//!
//! ```text
//!   the node that lists                       every member, for the keys whose home it is
//!     │── ListKeys{from, to, selection} ──────▶│  only with a lease and a complete barrier
//!     │◀─ Keys{from ≤ hash < to} ──────────────┤
//!     │ all have answered in one epoch, for one range: its keys are listed
//! ```
//!
//! A home whose barrier is complete knows all servers of its keys. All answers for a range come from one view, in which each key
//! has one home. So a server that exists all the time is listed exactly once, however many views there are between two ranges.
//!
//! The homes select and count, so only wanted names travel. A member with many keys may answer for a shorter range. The others are then asked
//! again for that range, since a count cannot be cut.
//!
//! A list may have the backups of its servers. Each has all that was acknowledged before the list began. Its home is the owner or a keeper,
//! and so has what was acknowledged in this epoch. The barrier has brought it what was acknowledged in earlier epochs. A later epoch
//! acknowledges nothing before one of our members has installed it, and all of them were still in our epoch when they answered.
//!
//! During an outage, a list leaves out the unavailable keys, and says that it is incomplete.
//!
//! Rule: **Census** (directory).
//!
//! [`Censuses`] owns the lists under way. [`Lister`] only reads the context and the slots.

use std::collections::BTreeMap;
use std::ops::Range;

use super::context::Context;
use super::effect::{Effect, Effects};
use super::messages::{Answer, Msg};
use super::selection::{Page, Selection};
use super::slots::{Slot, Slots};
use crate::protocol::defect::Defect;
use crate::protocol::snapshot::is_blank;
use crate::protocol::types::{Kind, NodeId};

/// About how many keys of its own a node has in the range that it asks for. A member answers for twice as many at most.
const PAGE: u64 = 4_096;

/// The most lists that a part makes at a time. Further ones are refused.
pub(crate) const CENSUSES_MAX: usize = 16;

/// After so many ticks, a member is asked again for backups. The wait then doubles: each question brings a large answer.
const BACKUPS_AGAIN: u64 = 5;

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
    hashes: Range<u64>,
    selection: Selection,
    /// The tick when it began.
    since: u64,
    /// The tick from which those who have not answered are asked again.
    again: u64,
    /// The members that have answered in this epoch, for these hashes.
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
            census.again = 0;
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
        selection: Selection,
        out: &mut dyn Effects,
    ) {
        if self.censuses.by_token.len() >= CENSUSES_MAX {
            return out.answer(token, Answer::Overloaded);
        }
        let census = Census {
            kind,
            hashes: from..self.end(from, PAGE),
            selection,
            since: self.cx.tick,
            again: 0,
            heard: BTreeMap::new(),
        };
        self.censuses.by_token.insert(token, census);
        self.ask(leased, token, out);
    }

    /// Asks again for all lists, and gives up old ones. Their clients hear that from the driver.
    pub(super) fn ask_again(&mut self, leased: bool, out: &mut dyn Effects) {
        let all = &mut self.censuses.by_token;
        all.retain(|_, census| self.cx.tick - census.since < PATIENCE);
        let due = all
            .iter()
            .filter(|(_, census)| census.again <= self.cx.tick);
        for token in due.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.ask(leased, token, out);
        }
    }

    /// The selected keys at the beginning of a range whose home this node is. None while it may not know all of them.
    pub(super) fn page(
        &self,
        leased: bool,
        kind: Kind,
        hashes: Range<u64>,
        selection: &Selection,
    ) -> Option<Page> {
        let knows_all =
            self.cx.barrier.is_complete() || self.cx.planted.has(Defect::ListBeforeBarrier);
        if !leased || !knows_all || !self.cx.layout.has_enough_members() {
            return None;
        }
        // The sweep has ended before the barrier.
        let table = self.slots.unswept();
        let hashes = hashes.start..hashes.end.min(self.end(hashes.start, 2 * PAGE));
        let server_at = |place| {
            let (hash, _) = table
                .role_at(place)
                .filter(|(hash, _)| hashes.contains(hash))?;
            let (key, slot) = table.content_at(place)?;
            let is_wanted = selection.backups || key.kind() == kind;
            (is_wanted && !is_blank(slot.data())).then(|| (key.with(hash), slot))
        };
        let servers = (0..table.places())
            .filter_map(server_at)
            .filter(|(key, _)| selection.has(key.name()) && self.cx.layout.is_home(key))
            .filter(|(key, slot)| !slot.lacks_proof(self.cx, key));
        if !selection.backups {
            return Some(selection.page(hashes.end, servers.map(|(key, _)| key).collect()));
        }
        let backups = servers.map(|(key, slot)| match slot {
            Slot::Own(own) => (key, own.gen_, own.ver, slot.data()),
            Slot::Rec(rec) => (key, rec.gen_, rec.ver, slot.data()),
        });
        Some(Page::of_backups(hashes.end, backups.collect()))
    }

    /// Takes the answer of a member.
    pub(super) fn listed(
        &mut self,
        leased: bool,
        from: NodeId,
        token: u64,
        page: Page,
        out: &mut dyn Effects,
    ) {
        if self.note(from, token, page, out) {
            self.ask(leased, token, out);
        }
    }

    /// Notes an answer, and ends the list if it was the last one. Returns whether it has shortened the range.
    fn note(&mut self, from: NodeId, token: u64, mut page: Page, out: &mut dyn Effects) -> bool {
        let Some(census) = self.censuses.by_token.get_mut(&token) else {
            return false;
        };
        let Census {
            kind,
            hashes,
            selection,
            heard,
            ..
        } = census;
        if page.count.is_none() {
            let to = page.to.min(hashes.end);
            page.keys
                .retain(|key| key.hash() < to && selection.has(key.name()));
            page = selection.page(to, page.keys);
        }
        // It may answer the question for a longer range.
        if page.to > hashes.end || page.to <= hashes.start {
            return false;
        }
        let is_shorter = page.to < hashes.end;
        if is_shorter {
            hashes.end = page.to;
            heard.clear();
        }
        heard.insert(from, page);
        if self.cx.layout.view().ids().all(|id| heard.contains_key(id)) {
            let pages = std::mem::take(heard).into_values();
            let mut page = pages
                .reduce(|all, page| selection.join(page, all))
                .unwrap_or_default();
            page.keys.sort_unstable();
            page.is_incomplete = match selection.backups {
                true => !self.cx.proof.is_needless(),
                false => self.cx.proof.concerns(*kind),
            };
            self.censuses.by_token.remove(&token);
            out.push(Effect::Listed { token, page });
        }
        is_shorter
    }

    /// The end of a range in which this node has about so many keys. The hashes are spread evenly, and none is `u64::MAX`.
    fn end(&self, from: u64, keys: u64) -> u64 {
        let span = u64::MAX / (self.slots.unswept().len() as u64 + 1);
        from.saturating_add(span.saturating_mul(keys))
    }

    /// Asks the members that have not answered. This node is the first, since its answer may shorten the range.
    fn ask(&mut self, leased: bool, token: u64, out: &mut dyn Effects) {
        let me = self.cx.layout.me();
        if let Some(census) = self.censuses.by_token.get(&token)
            && !census.heard.contains_key(me)
            && let Some(page) = self.page(
                leased,
                census.kind,
                census.hashes.clone(),
                &census.selection,
            )
        {
            self.note(me.clone(), token, page, out);
        }
        let Some(census) = self.censuses.by_token.get_mut(&token) else {
            return;
        };
        if census.selection.backups {
            census.again = self.cx.tick + BACKUPS_AGAIN.max(self.cx.tick - census.since);
        }
        for to in self
            .cx
            .layout
            .peers()
            .filter(|id| !census.heard.contains_key(id))
        {
            let msg = Msg::ListKeys {
                token,
                kind: census.kind,
                from: census.hashes.start,
                to: Some(census.hashes.end),
                selection: Some(Box::new(census.selection.clone())),
            };
            out.send(to, msg);
        }
    }
}

#[cfg(test)]
mod tests;
