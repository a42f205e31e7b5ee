//! A view: the membership of one epoch, agreed by all (see [`super::agreement`]).

use serde::{Deserialize, Serialize};

use super::growing::{self, Later};
use super::outage::{Absent, Loss, Outage, Ranking};
use super::site::Site;
use super::types::{ClusterId, Epoch, FolderId, Mark, Member, NodeId, NodeName, Terms};

/// The most possible losses that are reported. The oldest one is dropped for a further one.
pub(crate) const LOSSES_MAX: usize = 16;

/// The membership of one epoch of one cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct View {
    /// The line of views that this one belongs to.
    pub cluster: ClusterId,
    /// The number of this view in its line.
    pub epoch: Epoch,
    /// All members, sorted by identity, one per name.
    pub members: Vec<Member>,
    /// Members that are about to leave: they hold no copies and own nothing.
    pub leaving: Vec<NodeId>,
    /// The settings in force.
    pub terms: Terms,
    /// The state of the recovery from lost members and stores.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub recovery: Option<Box<Recovery>>,
    /// What later releases add. All members must have the same view, so a node passes this on.
    #[serde(default, deserialize_with = "growing::short")]
    pub later: Later,
}

/// A view's record of lost members, and of the stores of its members: see `members/restore.rs`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Recovery {
    /// Whether the members answer nobody, since they wait for folders.
    pub waits: bool,
    /// The last view that went on from the folders.
    pub restored: Option<Restored>,
    /// The last epoch that went on after a possible loss.
    pub lost_at: Epoch,
    /// The possible losses that no operator has accepted, oldest first. They count only in a view that [tracks them](View::tracks_losses).
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub losses: Vec<Loss>,
    /// The outages of those losses whose stores may still come back.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub outages: Vec<Outage>,
    /// The members that were lost since the last complete barrier, if a newcomer was admitted before the next one. Only newcomers read this.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub vanished: Vec<(NodeId, Option<Site>)>,
    /// What later releases add.
    #[serde(default, deserialize_with = "growing::short")]
    pub later: Later,
}

/// How a view went on from the folders.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Restored {
    /// Its epoch.
    pub epoch: Epoch,
    /// The members whose records count.
    pub disks: Vec<NodeId>,
    /// The members that have not stopped, and whose memories count.
    pub memories: Vec<NodeId>,
    /// The members that bring all their copies of the base. The others have only what has reached them since.
    pub holders: Vec<NodeId>,
    /// The members whose folders have less than they should have, or have been in no view since the base.
    pub behind: Vec<NodeId>,
    /// The former members that do not bring what they had.
    pub missing: Vec<NodeId>,
    /// Whether some server may have had all its copies on these.
    pub is_lossy: bool,
    /// The members whose previous stores count.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub previous: Vec<NodeId>,
    /// How many changes each store had. A node that comes later and remembers more of them proves that these were old copies.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub changes: Vec<(FolderId, u64)>,
}

impl View {
    /// The view that every node starts with: a cluster of itself, which serves nobody.
    pub fn alone(cluster: ClusterId, me: Member) -> Self {
        Self {
            cluster,
            epoch: Epoch(1),
            terms: me.terms,
            members: vec![me],
            leaving: Vec::new(),
            recovery: None,
            later: Later::default(),
        }
    }

    /// The mark that identifies this view.
    pub fn mark(&self) -> Mark {
        Mark {
            epoch: self.epoch,
            cluster: self.cluster,
        }
    }

    /// The identities of all members, in order.
    pub fn ids(&self) -> impl Iterator<Item = &NodeId> {
        self.members.iter().map(|m| &m.id)
    }

    /// Whether this very life of a node is a member.
    pub fn contains(&self, id: &NodeId) -> bool {
        self.ids().any(|m| m == id)
    }

    /// The member of that name, whichever its incarnation.
    pub fn named(&self, name: &NodeName) -> Option<&Member> {
        self.members.iter().find(|m| m.id.name == *name)
    }

    /// Members that hold copies and own servers: all but the leaving.
    pub fn active(&self) -> impl Iterator<Item = &NodeId> {
        self.ids().filter(|id| !self.leaving.contains(id))
    }

    /// Whether `id` is an active member.
    pub fn is_active(&self, id: &NodeId) -> bool {
        self.active().any(|a| a == id)
    }

    /// Whether all members know the rules for moves and for full members.
    pub fn shares_load(&self) -> bool {
        self.members.iter().all(|member| member.reports_load)
    }

    /// The settings that all active members were started with, if these are others than those in force.
    pub fn wanted_terms(&self) -> Option<Terms> {
        let active = |member: &&Member| !self.leaving.contains(&member.id);
        let mut members = self.members.iter().filter(active);
        let first = members.next()?.terms;
        let agreed = members.all(|member| member.terms == first);
        (agreed && first != self.terms).then_some(first)
    }

    /// The next view of this line, with these changes applied: `out` removed, `join` admitted in the place
    /// of an earlier life of the same name, `leaving` marked.
    #[must_use]
    pub fn next(&self, out: &[NodeId], join: Option<&Member>, leaving: &[NodeId]) -> Self {
        let mut members: Vec<Member> = self
            .members
            .iter()
            .filter(|m| !out.contains(&m.id) && join.is_none_or(|j| j.id.name != m.id.name))
            .cloned()
            .chain(join.cloned())
            .collect();
        members.sort();
        let mut gone: Vec<NodeId> = self.leaving.iter().chain(leaving).cloned().collect();
        gone.retain(|id| members.iter().any(|m| m.id == *id));
        gone.sort();
        gone.dedup();
        Self {
            cluster: self.cluster,
            epoch: self.epoch.next(),
            members,
            leaving: gone,
            terms: self.terms,
            recovery: self.recovery.clone(),
            later: self.later.clone(),
        }
    }
}

// The folders.
impl View {
    /// Whether each member has a folder.
    pub fn has_folders(&self) -> bool {
        self.members.iter().all(|member| member.folder.is_some())
    }

    /// See [`Recovery::waits`].
    pub fn waits(&self) -> bool {
        self.recovery.as_ref().is_some_and(|it| it.waits)
    }

    /// See [`Recovery::restored`].
    pub fn restored(&self) -> Option<&Restored> {
        self.recovery.as_ref()?.restored.as_ref()
    }

    /// See [`Recovery::lost_at`].
    pub fn lost_at(&self) -> Epoch {
        self.recovery.as_ref().map_or(Epoch(0), |it| it.lost_at)
    }

    /// The same view, which waits for folders.
    #[must_use]
    pub fn waiting(mut self) -> Self {
        self.recovery.get_or_insert_default().waits = true;
        self
    }

    /// The same view, which goes on after a possible loss.
    #[must_use]
    pub fn after_loss(mut self) -> Self {
        self.recovery.get_or_insert_default().lost_at = self.epoch;
        self
    }

    /// The same members, who go on from their folders.
    #[must_use]
    pub fn with_restored(mut self, restored: Restored) -> Self {
        self.epoch = restored.epoch;
        let recovery = self.recovery.get_or_insert_default();
        (recovery.waits, recovery.restored) = (false, Some(restored));
        self
    }
}

// The open losses.
impl View {
    /// Whether the view carries the open losses, and can have outages. If not, each member reports the losses that it has seen itself.
    pub fn tracks_losses(&self) -> bool {
        self.members.iter().all(|member| member.knows_outages)
    }

    /// See [`Recovery::losses`].
    pub fn losses(&self) -> &[Loss] {
        self.recovery.as_ref().map_or(&[], |it| &it.losses)
    }

    /// See [`Recovery::outages`].
    pub fn outages(&self) -> &[Outage] {
        self.recovery.as_ref().map_or(&[], |it| &it.outages)
    }

    /// See [`Recovery::vanished`].
    pub fn vanished(&self) -> &[(NodeId, Option<Site>)] {
        self.recovery.as_ref().map_or(&[], |it| &it.vanished)
    }

    /// Sets [`Recovery::vanished`].
    pub fn set_vanished(&mut self, vanished: Vec<(NodeId, Option<Site>)>) {
        if vanished != self.vanished() {
            self.recovery.get_or_insert_default().vanished = vanished;
        }
    }

    /// Whether a member has brought that store back.
    pub fn has_back(&self, absent: &Absent) -> bool {
        absent.back.as_ref().is_some_and(|id| self.contains(id))
    }

    /// What decides where the copies are in this view.
    pub fn ranking(&self) -> Ranking {
        let has_sites = self.members.iter().all(|member| member.site.is_some());
        let active = self
            .members
            .iter()
            .filter(|it| !self.leaving.contains(&it.id));
        let members = active.map(|it| (it.id.clone(), it.site.filter(|_| has_sites)));
        Ranking {
            backups: self.terms.backups,
            members: members.collect(),
        }
    }

    /// Adds a possible loss, unless the view has it already.
    pub fn report_loss(&mut self, loss: Loss) {
        let losses = &mut self.recovery.get_or_insert_default().losses;
        if !losses.contains(&loss) {
            losses.push(loss);
            losses.drain(..losses.len().saturating_sub(LOSSES_MAX));
        }
    }

    /// Puts `rest` in the place of the outage that began in the epoch `since`, if any. None ends the outage and its report: nothing is lost.
    pub fn continue_outage(&mut self, since: Epoch, rest: Option<Outage>) {
        self.give_up_outage(since);
        let recovery = self.recovery.get_or_insert_default();
        match rest {
            Some(rest) => recovery.outages.push(rest),
            None => recovery.losses.retain(|(epoch, _)| *epoch != since),
        }
        recovery.outages.sort();
    }

    /// Ends the outage that began in the epoch `since`. Its report stays until an operator accepts the loss.
    pub fn give_up_outage(&mut self, since: Epoch) {
        if let Some(recovery) = &mut self.recovery {
            recovery.outages.retain(|it| it.since != since);
        }
    }
}
