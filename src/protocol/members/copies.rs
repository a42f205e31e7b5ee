//! Whether something may be lost with the members that vanished, as far as this node knows.
//!
//! Rule: **Copies left** (views).
//!
//! [`Copies`] owns who had copies at the last complete barrier, who vanished since, and the rankings since. It reads only views.

use std::collections::BTreeMap;

use crate::protocol::outage::{RANKINGS_MAX, Ranking};
use crate::protocol::site::{self, Site};
use crate::protocol::types::{Epoch, Member, NodeId};
use crate::protocol::view::{Restored, View};

/// Members, and where each of them ran.
type Sites = BTreeMap<NodeId, Option<Site>>;

/// Who had copies, and who of them vanished.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Copies {
    /// The members that had all copies at the last complete barrier that this node knows of.
    holders: Sites,
    /// The members that vanished since, without having handed over.
    vanished: Sites,
    /// None unless this node has installed every view since that barrier, and these views track losses.
    history: Option<History>,
}

/// The views since a complete barrier.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct History {
    first: Epoch,
    last: Epoch,
    rankings: Vec<Ranking>,
}

impl Copies {
    /// All copies of that view are in place.
    pub(super) fn complete(&mut self, view: &View) {
        self.vanished.clear();
        self.history = view.tracks_losses().then(|| History {
            first: view.epoch,
            last: view.epoch,
            rankings: vec![view.ranking()],
        });
        self.holders = sites(view.members.iter().filter(|m| view.is_active(&m.id)));
        self.doubt(view);
    }

    /// This node has joined the other members of that view. Nodes join one at a time, when all copies are in place. So the others have
    /// their copies, unless the view names vanished members whose copies they have not replaced yet.
    pub(super) fn join(&mut self, view: &View, me: &NodeId) {
        let others = view.members.iter().filter(|m| m.id != *me);
        self.history = None;
        // By which rule their copies were placed, this node does not know.
        self.holders = others.map(|member| (member.id.clone(), None)).collect();
        self.vanished = view.vanished().iter().cloned().collect();
    }

    /// That view goes on from the folders. Some servers have fewer copies if members are missing. A loss has been told once.
    pub(super) fn restore(&mut self, view: &View, restored: &Restored) {
        let holders = view.ids().filter(|id| restored.holders.contains(id));
        self.history = None;
        // By which rule the copies were placed, this node does not know.
        self.holders = holders.map(|id| (id.clone(), None)).collect();
        self.vanished = restored
            .missing
            .iter()
            .map(|id| (id.clone(), None))
            .collect();
    }

    /// Copies keep apart only while all members say where they run: see `placement.rs`.
    fn doubt(&mut self, view: &View) {
        if view.members.iter().any(|member| member.site.is_none()) {
            self.holders.values_mut().for_each(|site| *site = None);
        }
    }

    /// Those in `vanished` are not in the next `view` any more. Members that left without a loss had handed over to those that stay.
    pub(super) fn vanish(&mut self, vanished: &[Member], view: &View) {
        self.vanished.append(&mut sites(vanished.iter()));
        let gone = &self.vanished;
        self.holders
            .retain(|id, _| view.contains(id) || gone.contains_key(id));
        self.doubt(view);
        self.history = self.history.take().and_then(|mut history| {
            let follows = history.last.next() == view.epoch;
            history.last = view.epoch;
            history.rankings.push(view.ranking());
            history.rankings.dedup();
            (follows && history.rankings.len() <= RANKINGS_MAX).then_some(history)
        });
    }

    /// The epoch of the last complete barrier, and the rankings from then on. None if this node does not know all of them.
    pub(super) fn rankings(&self) -> Option<(Epoch, &[Ranking])> {
        let history = self.history.as_ref()?;
        Some((history.first, &history.rankings))
    }

    /// Whether each server has a copy left, if it had `backups` of them. Those that are leaving in `view` have no new ones.
    pub(super) fn stand(&self, backups: usize, view: &View) -> bool {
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
            Some(site::stands(backups, &gone, &all))
        };
        few && !all || machines().unwrap_or(false)
    }

    /// Whether at least as many members have vanished as `view` has left.
    pub(super) fn outnumber(&self, view: &View) -> bool {
        self.vanished.len() >= view.members.len()
    }

    /// Who vanished.
    pub(super) fn vanished(&self) -> impl Iterator<Item = &NodeId> {
        self.vanished.keys()
    }

    /// The members that vanished, each with its site.
    pub(super) fn vanished_sites(&self) -> Vec<(NodeId, Option<Site>)> {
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
    use crate::protocol::types::ClusterId;

    /// A member for each of these, on the machine with that number; 0: it does not say where it runs.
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

    /// Whether nothing is lost with the first two members, if these views came one after the other. Only of the first one, all copies are
    /// in place.
    fn stands(views: &[&[u64]]) -> bool {
        let mut copies = Copies::default();
        copies.complete(&view(views[0]));
        for later in &views[1..] {
            copies.vanish(&[], &view(later));
        }
        let last = view(views[views.len() - 1]);
        let rest = View {
            members: last.members[2..].to_vec(),
            ..last.clone()
        };
        copies.vanish(&last.members[..2], &rest);
        copies.stand(1, &rest)
    }

    #[test]
    fn a_machine_that_is_lost_takes_nothing_with_it_if_all_members_say_where_they_run() {
        assert!(stands(&[&[1, 1, 2, 3]]));
        assert!(!stands(&[&[1, 2, 3, 4]]), "two machines, one backup");
        assert!(!stands(&[&[1, 1, 2, 0]]), "one is of an old release");
        assert!(!stands(&[&[1, 1, 2, 3], &[1, 1, 2, 3, 0]]), "one has come");
        assert!(!stands(&[&[1, 1, 2, 3, 0], &[1, 1, 2, 3]]), "one has left");
    }
}
