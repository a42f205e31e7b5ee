//! Brings a cluster back from its folders: after a stop of all, and when the memories may have lost something.
//!
//! ```text
//!   founded, and a folder has been in the cluster ──┐
//!   too many members vanish ────────────────────────┴─▶ the view waits ──▶ restored ──▶ barrier, as in any view
//!                                                       answers nobody,    all members take their
//!                                                       admits, reads      records at once
//! ```
//!
//! Rule: **Restore** (disks).
//!
//! A view that *waits* is agreed like any other, so a newcomer knows that it must not answer. The parts do not install it. Its members
//! read their folders, and show them to each other in their greetings. When the [`Roll`] of these folders waits for nobody, a member
//! proposes the view that goes on. If members brought their records one by one, the first two would answer with old states.
//!
//! A linked node whose folder knows a later view than all members is admitted first. They may never have heard of it, if their disks were full.
//!
//! A folder is waited for until an operator forgets its node. If the others have everything, they wait for [`PATIENCE`] only. This is
//! so for one missing member, or for several that are known not to run: two may have gone on with a vote that a third has forgotten.
//! Nodes that begin by number need no majority when that many are there: their platform has replaced the others, with their folders. If all
//! members of the latest view are there, the other known nodes are waited for as long. Time never gives up a store that is needed, unless an
//! operator has set a limit.
//!
//! A node that shows the folder of a former member has taken its place, whatever it is called now.
//!
//! [`Restore`] owns whom nobody waits for, and who had which folder. [`Folders`] lists what the rule reads.

use std::collections::BTreeSet;

use super::contacts::Contacts;
use super::facts::Facts;
use super::greetings::Greetings;
use super::health::Health;
use super::messages::{Greeting, Role};
use super::sound::LINKS_MAX;
use crate::protocol::defect::Defect;
use crate::protocol::disks::{Absence, Folder, Roll};
use crate::protocol::types::{ClusterId, FolderId, Millis, NodeId, NodeName, OnPossibleLoss};
use crate::protocol::view::View;

/// For how long the others wait for a member if they have everything.
const PATIENCE: Millis = Millis(60_000);

/// What a node remembers while it waits for folders. It outlasts a life. The sets have at most [`LINKS_MAX`] lives, and take no more
/// beyond that.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Restore {
    /// The lives whose folders nobody waits for.
    unawaited: BTreeSet<NodeId>,
    /// Whether an operator has accepted the loss of all folders that are missing.
    is_accepted: bool,
    /// Since when the others have everything.
    enough_since: Option<Millis>,
    /// Which lives have shown which folders.
    holders: BTreeSet<(FolderId, NodeId)>,
    /// Since when most members wait for stores that are needed.
    needed_since: Option<Millis>,
    limits: Limits,
}

/// For how long a node waits for missing stores.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Limits {
    /// The time that was configured in the place of [`PATIENCE`].
    pub(super) patience: Option<Millis>,
    /// After this time, stores are given up although they are needed. None unless an operator has set it.
    pub(super) give_up_after: Option<Millis>,
}

impl Limits {
    /// For how long the others wait for a member if they have everything.
    pub(super) fn for_one_store(self) -> Millis {
        self.patience.unwrap_or(PATIENCE)
    }
}

/// The folders of this node and of the linked ones.
#[derive(Clone, Copy)]
pub(super) struct Folders<'a> {
    pub(super) facts: &'a Facts,
    pub(super) contacts: &'a Contacts,
    pub(super) greetings: &'a Greetings,
    pub(super) own: Option<&'a Folder>,
}

impl<'a> Folders<'a> {
    /// The roll of all folders that this node sees, for that cluster.
    pub(super) fn roll_for(self, cluster: ClusterId) -> Roll<'a> {
        self.roll_where(cluster, |_, _| true)
    }

    /// The same for this node's own cluster, or else for the latest that a folder names. None if no folder has been in it.
    pub(super) fn roll(self) -> Option<Roll<'a>> {
        let marks = self.shown().filter_map(|(.., folder)| folder.note().mark());
        let cluster = match self.facts.role {
            Role::Member => self.facts.view.cluster,
            Role::Looks | Role::Follows(_) => self.contacts.latest().or(marks.max())?.cluster,
        };
        Some(self.roll_for(cluster)).filter(|roll| !roll.is_empty())
    }

    /// The members of a waiting view that have not said yet what they have read.
    pub(super) fn reading(self) -> impl Iterator<Item = &'a NodeId> {
        let Facts { me, view, .. } = self.facts;
        let with_folder = view.members.iter().filter(|it| it.folder.is_some());
        with_folder.map(|it| &it.id).filter(move |id| {
            let greeting = self.greetings.of(id).filter(|it| is_in(view, it));
            let theirs = greeting.and_then(|greeting| greeting.folder.as_deref());
            let folder = if **id == me.id { self.own } else { theirs };
            folder.is_none_or(|folder| folder.is_read.is_none())
        })
    }

    /// Whether a linked node of that name belongs to another cluster than this node.
    pub(super) fn is_foreign(self, name: &NodeName) -> bool {
        let own = self.contacts.latest();
        let named = self.greetings.iter().filter(|(id, _)| id.name == *name);
        let mut clusters = named.filter_map(|(_, greeting)| greeting.latest.zip(own));
        clusters.any(|(theirs, own)| theirs.cluster != own.cluster)
    }

    /// The linked nodes of other names that have a copy of this node's store.
    pub(super) fn twins(self) -> impl Iterator<Item = &'a NodeId> {
        let is_twin = move |(id, _, folder): &(&NodeId, _, &Folder)| {
            self.own.is_some_and(|own| own.id == folder.id) && id.name != self.facts.me.id.name
        };
        self.shown().filter(is_twin).map(|(id, ..)| id)
    }

    /// Whether no living cluster is in sight, so that the folders may be needed.
    pub(super) fn are_needed(self) -> bool {
        let facts = self.facts;
        let own = self.contacts.latest().map(|latest| latest.cluster);
        let mut views = self.greetings.iter().filter_map(|(_, it)| it.view.as_ref());
        match facts.role {
            Role::Member => facts.view.waits() || !facts.is_quorum(facts.living()),
            Role::Looks => !views.any(|view| own.is_none_or(|own| own == view.cluster)),
            Role::Follows(_) => false,
        }
    }

    fn shown(self) -> impl Iterator<Item = (&'a NodeId, &'a Greeting, &'a Folder)> {
        let greetings = self.greetings.iter();
        greetings.filter_map(|(id, greeting)| Some((id, greeting, greeting.folder.as_deref()?)))
    }

    fn roll_where(
        self,
        cluster: ClusterId,
        counts: impl Fn(&NodeId, &Greeting) -> bool,
    ) -> Roll<'a> {
        let lives = |id: &NodeId| !self.facts.dead.contains(id);
        let theirs = self
            .shown()
            .filter(|(id, it, _)| lives(id) && counts(id, it));
        let own = self.own.map(|own| (&self.facts.me.id, own));
        let there = theirs.map(|(id, _, folder)| (id, folder)).chain(own);
        Roll::of(cluster, there.collect(), self.facts.planted)
    }
}

impl Restore {
    pub(super) fn limits(&self) -> Limits {
        self.limits
    }

    pub(super) fn limits_mut(&mut self) -> &mut Limits {
        &mut self.limits
    }

    /// The lives whose folders nobody waits for.
    pub(super) fn unawaited(&self) -> Vec<NodeId> {
        self.unawaited.iter().cloned().collect()
    }

    /// Waits for the folders of these lives no longer.
    pub(super) fn forget(&mut self, lives: impl IntoIterator<Item = NodeId>) {
        let room = LINKS_MAX.saturating_sub(self.unawaited.len());
        self.unawaited.extend(lives.into_iter().take(room));
    }

    /// Lets the view that waits go on with the folders that are there.
    pub(super) fn accept(&mut self) {
        self.is_accepted = true;
    }

    /// Takes the view just installed.
    pub(super) fn install(&mut self, view: &View, own: Option<&Folder>) {
        if !view.waits() {
            let seats = own.into_iter().flat_map(|own| &own.note().seats);
            let has_seat = |life: &NodeId| seats.clone().any(|seat| seat.life == *life);
            self.unawaited.retain(has_seat);
            (self.is_accepted, self.enough_since, self.needed_since) = (false, None, None);
            self.holders.clear();
        }
    }

    /// The lives whose folders this node waits for, and why.
    pub(super) fn awaited(&self, folders: Folders<'_>) -> Vec<(NodeId, Absence)> {
        let roll = folders.are_needed().then(|| folders.roll()).flatten();
        roll.map_or_else(Vec::new, |roll| self.awaited_in(&roll))
    }

    /// Whether [`give_up`](Self::give_up) will end the wait for folders, if nothing changes.
    pub(super) fn runs_out(&self) -> bool {
        self.enough_since.is_some()
    }

    /// Whether only an operator can end the wait of the view, or the return of members that were lost while others ran.
    pub(super) fn refuses(&self, folders: Folders<'_>) -> bool {
        let refuses = |roll: Roll<'_>| {
            roll.is_lossy() && (roll.has_survivor() || self.awaited_in(&roll).is_empty())
        };
        let facts = folders.facts;
        facts.view.waits()
            && facts.terms.on_possible_loss() == OnPossibleLoss::Refuse
            && !self.is_accepted
            && folders.roll().is_some_and(refuses)
    }

    /// The view that goes on from the folders, if the installed one waits for nobody any more.
    pub(super) fn next_view(&self, folders: Folders<'_>, dice: u64) -> Option<View> {
        let Facts {
            me, view, planted, ..
        } = folders.facts;
        if !view.waits() || folders.reading().next().is_some() {
            return None;
        }
        let roll = folders.roll_where(view.cluster, |id, it| view.contains(id) && is_in(view, it));
        let is_lossy = roll.is_lossy();
        let refuses = is_lossy && view.terms.on_possible_loss == OnPossibleLoss::Refuse;
        let waits = !self.awaited_in(&roll).is_empty() && !planted.has(Defect::FirstFoldersGoOn);
        let is_outdated = folders.roll_for(view.cluster).latest() > roll.latest();
        if (waits || refuses || is_outdated) && !self.is_accepted {
            return None;
        }
        let epoch = roll.last_epoch().max(view.epoch).after_stop(dice, &me.id);
        let mut next = roll.restore(view, epoch);
        if let Some(recovery) = next.recovery.as_mut().filter(|_| self.is_accepted) {
            recovery.outages.clear();
        }
        Some(next)
    }

    /// The lives that have been waited for long enough. Nobody waits for their folders from now on. `are_all_there`: whether the view
    /// has as many members as there can be. `unmet` are the known nodes without a link that a founder has to ask.
    pub(super) fn give_up(
        &mut self,
        folders: Folders<'_>,
        are_all_there: bool,
        unmet: Vec<NodeId>,
    ) -> Vec<NodeId> {
        let Some(roll) = folders.are_needed().then(|| folders.roll()).flatten() else {
            (self.enough_since, self.needed_since) = (None, None);
            return Vec::new();
        };
        let awaited = self.awaited_in(&roll);
        let may_run = |(life, why): &&(NodeId, Absence)| {
            *why == Absence::NotThere && !are_all_there && !folders.contacts.is_excused(&life.name)
        };
        let are_most_there = are_all_there || roll.has_majority();
        let has_enough =
            are_most_there && !roll.is_lossy() && awaited.iter().filter(may_run).count() <= 1;
        let mut lives: Vec<NodeId> = awaited.into_iter().map(|(life, _)| life).collect();
        let has_waited = |since: &mut Option<Millis>, waits: bool, limit: Option<Millis>| {
            let now = folders.facts.now;
            *since = since.or(Some(now)).filter(|_| waits);
            since
                .zip(limit)
                .is_some_and(|(since, limit)| now - since >= limit)
        };
        let is_any_missing = !lives.is_empty() || !unmet.is_empty();
        let is_late = has_waited(
            &mut self.needed_since,
            are_most_there && is_any_missing,
            self.limits.give_up_after,
        );
        let others = unmet
            .into_iter()
            .filter(|_| is_late || roll.has_everybody());
        let others: Vec<NodeId> = others.collect();
        let waits = has_enough && lives.len() + others.len() > 0;
        if !has_waited(
            &mut self.enough_since,
            waits,
            Some(self.limits.for_one_store()),
        ) && !is_late
        {
            return Vec::new();
        }
        self.forget(lives.clone());
        lives.extend(others);
        lives
    }

    /// The lives whose folders a newcomer has under another name. They are over, unless this node still hears them.
    pub(super) fn replaced(&mut self, folders: Folders<'_>, health: &Health) -> Vec<NodeId> {
        let facts = folders.facts;
        let shown = folders.shown().filter(|(_, it, _)| it.role != Role::Member);
        let own = folders.own.filter(|_| facts.role != Role::Member);
        let own = own.map(|own| (&facts.me.id, own));
        let newcomers = shown.map(|(id, _, folder)| (id, folder)).chain(own);
        let newcomers: Vec<(&NodeId, &Folder)> = newcomers.collect();
        let mut replaced = BTreeSet::new();
        for (id, folder) in &newcomers {
            if self.holders.len() < LINKS_MAX {
                self.holders.insert((folder.id, (*id).clone()));
            }
            let notes = newcomers.iter().map(|(_, it)| *it).chain(folders.own);
            let seats = notes.flat_map(|it| &it.note().seats);
            let seats = seats.map(|seat| (seat.folder, &seat.life));
            let members = facts.view.members.iter().map(|it| (it.folder, &it.id));
            let holders = self.holders.iter().map(|(id, life)| (Some(*id), life));
            let before = seats.chain(members).chain(holders);
            let before = before.filter(|(it, life)| *it == Some(folder.id) && life.name != id.name);
            replaced.extend(before.map(|(_, life)| life.clone()));
        }
        let is_heard = |life: &NodeId| match facts.view.contains(life) {
            true => *life == facts.me.id || health.heard_lately(facts, life),
            false => facts.links.contains(life),
        };
        replaced.retain(|life| !is_heard(life));
        replaced.into_iter().collect()
    }

    fn awaited_in(&self, roll: &Roll<'_>) -> Vec<(NodeId, Absence)> {
        let is_forgotten = |life: &NodeId| self.unawaited.contains(life);
        let awaited = roll.awaited().into_iter();
        let mut awaited = Vec::from_iter(awaited.map(|(seat, why)| (seat.life.clone(), why)));
        awaited.retain(|(life, _)| !is_forgotten(life));
        // An operator who forgets a node has accepted the loss, so the outdated stores need no word of their own. Nor is
        // the operator asked while a node is missing, which may bring everything.
        let outdated = roll.outdated();
        let mut lives = outdated.iter().map(|(life, _)| (*life).clone());
        if outdated.is_empty()
            || awaited.iter().any(|(_, why)| *why == Absence::NotThere)
            || lives.any(|it| is_forgotten(&it))
            || roll.left_out().iter().any(is_forgotten)
        {
            return awaited;
        }
        awaited.retain(|(life, _)| outdated.iter().all(|(it, _)| it.name != life.name));
        awaited.extend(outdated.into_iter().map(|(life, why)| (life.clone(), why)));
        awaited
    }
}

/// The lives of that name that a note remembers, or that show an outdated store.
pub(super) fn lives_of(folders: Folders<'_>, name: &NodeName) -> Vec<NodeId> {
    let roll = folders.roll();
    let seats = roll.iter().flat_map(Roll::seats).map(|seat| &seat.life);
    let outdated = roll.iter().flat_map(Roll::outdated).map(|(life, _)| life);
    let lives = seats.chain(outdated).filter(|life| life.name == *name);
    lives.cloned().collect()
}

/// Whether the sender has greeted in that view. What it has said before may be outdated.
fn is_in(view: &View, greeting: &Greeting) -> bool {
    let theirs = greeting.view.as_ref();
    theirs.is_some_and(|theirs| theirs.mark() == view.mark())
}
