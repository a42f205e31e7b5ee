//! Tracks whether every actor still has a replica after members have vanished, as far as this node
//! knows.
//!
//! Rule: **Copies left** (views).
//!
//! [`CopyTracker`] owns the members that held copies at the last complete barrier, and the vanished
//! members and rankings since then. It reads only views.

use std::collections::BTreeMap;

use crate::outage::{RANKINGS_MAX, Ranking};
use crate::site::{self, Site};
use crate::types::{Epoch, Member, NodeId};
use crate::view::{Restored, View};

/// Members, each with its site.
type Sites = BTreeMap<NodeId, Option<Site>>;

/// The members that held copies, and which of them have vanished.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct CopyTracker {
    /// The members that held all copies at the last complete barrier that this node knows of.
    holders: Sites,
    /// The members that have vanished since then without handing over.
    vanished: Sites,
    /// Whether some changes may have only two copies: see [`Restored::follows_small_view`].
    follows_small_view: bool,
    /// None unless this node has installed every view since that barrier, and these views track
    /// losses.
    history: Option<RankingHistory>,
}

/// The rankings of the views since a complete barrier.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct RankingHistory {
    first: Epoch,
    last: Epoch,
    rankings: Vec<Ranking>,
}

impl CopyTracker {
    /// Records that all copies of `view` are in place.
    pub(crate) fn complete(&mut self, view: &View) {
        self.vanished.clear();
        self.follows_small_view = false;
        self.history = view.tracks_losses().then(|| RankingHistory {
            first: view.epoch,
            last: view.epoch,
            rankings: vec![view.ranking()],
        });
        self.holders = sites(view.members.iter().filter(|m| view.is_active(&m.id)));
        self.discard_unreliable_sites(view);
    }

    /// Records that this node has joined the other members of `view`. Nodes join one at a time,
    /// when all copies are in place. So the others have their copies, unless the view lists
    /// vanished members whose copies are not repaired yet. A group joins only while there are no
    /// actors.
    pub(crate) fn join(&mut self, view: &View, me: &NodeId) {
        let others = view.members.iter().filter(|m| m.id != *me);
        (self.history, self.follows_small_view) = (None, false);
        // This node does not know which placement rule placed their copies.
        self.holders = others.map(|member| (member.id.clone(), None)).collect();
        self.vanished = view.vanished().iter().cloned().collect();
    }

    /// Records that `view` was restored from the stores. If members are missing, some actors have
    /// fewer copies. Any loss has been reported already.
    pub(crate) fn restore(&mut self, view: &View, restored: &Restored) {
        let holders = view.ids().filter(|id| restored.holders.contains(id));
        (self.history, self.follows_small_view) = (None, restored.follows_small_view);
        // This node does not know which placement rule placed the copies.
        self.holders = holders.map(|id| (id.clone(), None)).collect();
        self.vanished = restored
            .missing
            .iter()
            .map(|id| (id.clone(), None))
            .collect();
    }

    /// Discards the holders' sites unless all members report a site: only then does placement
    /// spread copies across sites. See `placement.rs`.
    fn discard_unreliable_sites(&mut self, view: &View) {
        if view.members.iter().any(|member| member.site.is_none()) {
            self.holders.values_mut().for_each(|site| *site = None);
        }
    }

    /// Records that the members in `vanished` are missing from the next `view`. Members that left
    /// gracefully had handed over to those that stay.
    pub(crate) fn vanish(&mut self, vanished: &[Member], view: &View) {
        self.vanished.append(&mut sites(vanished.iter()));
        let gone = &self.vanished;
        self.holders
            .retain(|id, _| view.contains(id) || gone.contains_key(id));
        self.discard_unreliable_sites(view);
        self.history = self.history.take().and_then(|mut history| {
            let follows = history.last.next() == view.epoch;
            history.last = view.epoch;
            history.rankings.push(view.ranking());
            history.rankings.dedup();
            (follows && history.rankings.len() <= RANKINGS_MAX).then_some(history)
        });
    }

    /// The epoch of the last complete barrier, and the rankings from then on. None if this node
    /// does not know all of them.
    pub(crate) fn rankings(&self) -> Option<(Epoch, &[Ranking])> {
        let history = self.history.as_ref()?;
        Some((history.first, &history.rankings))
    }

    /// Whether every actor still has a copy, given that it had `backups` backups. Members that are
    /// leaving in `view` have no new copies.
    pub(crate) fn all_survive(&self, backups: usize, view: &View) -> bool {
        let backups = if self.follows_small_view { 1 } else { backups };
        let few = self.vanished.len() <= backups;
        let has_vanished = |id: &NodeId| self.vanished.contains_key(id);
        let all = !self.holders.is_empty() && self.holders.keys().all(has_vanished);
        let stay = self
            .holders
            .iter()
            .filter(|(id, _)| !view.leaving.contains(id));
        let machines = || {
            let gone = self
                .vanished
                .values()
                .copied()
                .collect::<Option<Vec<Site>>>()?;
            let all = stay.map(|(_, site)| *site).collect::<Option<Vec<Site>>>()?;
            Some(site::survives(backups, &gone, &all))
        };
        few && !all || machines().unwrap_or(false)
    }

    /// Whether at least as many members have vanished as remain in `view`.
    pub(crate) fn outnumber(&self, view: &View) -> bool {
        self.vanished.len() >= view.members.len()
    }

    /// The vanished members.
    pub(crate) fn vanished(&self) -> impl Iterator<Item = &NodeId> {
        self.vanished.keys()
    }

    /// The members that vanished, each with its site.
    pub(crate) fn vanished_sites(&self) -> Vec<(NodeId, Option<Site>)> {
        self.vanished.clone().into_iter().collect()
    }
}

fn sites<'a>(members: impl Iterator<Item = &'a Member>) -> Sites {
    members
        .map(|member| (member.id.clone(), member.site))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ClusterId;

    /// A view with one member on each of these numbered machines. 0 means that the member reports
    /// no site.
    fn view(machines: &[u64]) -> View {
        let member = |(at, machine): (usize, &u64)| Member {
            site: (*machine > 0).then_some(Site {
                zone: 0,
                machine: *machine,
            }),
            ..Member::new(NodeId::new(format!("n{at}@h"), 1), "")
        };
        let members: Vec<Member> = machines.iter().enumerate().map(member).collect();
        View {
            members: members.clone(),
            ..View::alone(ClusterId(1), members[0].clone())
        }
    }

    /// Whether all actors survive the loss of the first two members after this sequence of views.
    /// Only the first view has all its copies in place.
    fn survives(views: &[&[u64]]) -> bool {
        let mut copies = CopyTracker::default();
        copies.complete(&view(views[0]));
        for later in &views[1..] {
            copies.vanish(&[], &view(later));
        }
        let last = view(views[views.len() - 1]);
        let remaining = View {
            members: last.members[2..].to_vec(),
            ..last.clone()
        };
        copies.vanish(&last.members[..2], &remaining);
        copies.all_survive(1, &remaining)
    }

    #[test]
    fn after_a_small_view_only_one_member_may_vanish_until_the_copies_are_in_place() {
        let all = view(&[1, 2, 3, 4, 5]);
        let survives = |vanished: usize, follows_small_view, is_complete| {
            let restored = Restored {
                holders: all.ids().cloned().collect(),
                follows_small_view,
                ..Restored::default()
            };
            let mut copies = CopyTracker::default();
            copies.restore(&all, &restored);
            if is_complete {
                copies.complete(&all);
            }
            let remaining = View {
                members: all.members[vanished..].to_vec(),
                ..all.clone()
            };
            copies.vanish(&all.members[..vanished], &remaining);
            copies.all_survive(2, &remaining)
        };
        assert!(survives(2, false, false));
        assert!(survives(1, true, false));
        assert!(!survives(2, true, false));
        assert!(survives(2, true, true));
    }

    #[test]
    fn a_machine_that_is_lost_takes_nothing_with_it_if_all_members_say_where_they_run() {
        assert!(survives(&[&[1, 1, 2, 3]]));
        assert!(!survives(&[&[1, 2, 3, 4]]), "two machines, one backup");
        assert!(!survives(&[&[1, 1, 2, 0]]), "one has no site");
        assert!(
            !survives(&[&[1, 1, 2, 3], &[1, 1, 2, 3, 0]]),
            "one has come"
        );
        assert!(
            !survives(&[&[1, 1, 2, 3, 0], &[1, 1, 2, 3]]),
            "one has left"
        );
    }
}
