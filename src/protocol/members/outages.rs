//! Opens an [outage](crate::protocol::outage), takes the returning stores back, and ends it. Also
//! carries out `accept_loss` and `forget` for the losses that a view carries.
//!
//! Rule: **Outages** (durability).
//!
//! Invariant: the keys of an outage stay unavailable until their stores are back, or until an
//! operator or a configured timeout gives them up.
//!
//! - *The proposer opens the outage* in the view that evicts the members, so no request runs in between.
//! - *No tombstone is dropped during an outage*: see `disks/settling.rs`. So the missing stores
//!   revive no deleted actor when they return.
//! - *A store returns through a waiting view.* All members read their stores, and merge them as in
//!   a cold start: see `restore.rs`.
//! - *If some stores stay away*, those that have returned count as witnesses again after a minute.
//!   Their records must be on the other disks by then, since each may be the only copy.
//!
//! [`Outages`] owns the pending commands, and the time at which this node learnt of each outage.

use super::commands::PendingCommands;
use super::facts::Facts;
use super::interface::{Effect, Failure, answer};
use super::restore::RecoveryTimeouts;
use crate::protocol::defect::Defect;
use crate::protocol::disks::{Absence, Manifest, MemberEntry, StoreInfo};
use crate::protocol::outage::{Absent, OUTAGES_MAX, Outage, Ranking};
use crate::protocol::types::{Epoch, Member, Millis, NodeId, NodeName};
use crate::protocol::view::View;

/// The pending commands, and the start times of the timeouts that end the outages of this node's
/// view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Outages {
    commands: PendingCommands<LossCommand>,
    /// The first epoch of each outage, and when this node learnt of it.
    seen: Vec<(Epoch, Millis)>,
    /// The last view that merged the stores, and when this node learnt of it.
    merged: (Epoch, Millis),
}

/// An operator's command that the next view carries out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum LossCommand {
    /// End all outages and loss reports up to this epoch.
    Accept(Epoch),
    /// Stop waiting for the stores of these incarnations.
    Forget(Vec<NodeId>),
}

impl Outages {
    /// Answers the command `token` as soon as a view has carried it out.
    pub(super) fn command(
        &mut self,
        facts: &Facts,
        command: LossCommand,
        token: u64,
        out: &mut Vec<Effect>,
    ) {
        match self.commands.is_full() {
            true => out.push(answer(token, Err(Failure::Overtaken))),
            false => self.commands.push(facts, command, token),
        }
    }

    /// Whether a command is pending. Only this node knows of it, so no other member will propose
    /// the view.
    pub(super) fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Records the newly installed view, and answers the commands that it has carried out.
    pub(super) fn install(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
        let (view, now) = (&facts.view, facts.now);
        let seen = |it: &Outage| (it.since, self.seen_at(it).unwrap_or(now));
        self.seen = view.outages().iter().map(seen).collect();
        if let Some(restored) = view.restored().filter(|it| it.epoch != self.merged.0) {
            self.merged = (restored.epoch, now);
        }
        let is_done = |command: &LossCommand| {
            let mut next = view.clone();
            command.carry_out(&mut next);
            next == *view
        };
        self.commands.answer(|it| is_done(&it.about), &Ok(()), out);
    }

    /// Fails the commands that have timed out because the `missing` nodes do not answer.
    pub(super) fn fail_late(&mut self, now: Millis, missing: Vec<NodeName>, out: &mut Vec<Effect>) {
        let failure = Err(Failure::Waits(missing));
        self.commands.answer(|it| it.is_late(now), &failure, out);
    }

    /// Fails all commands, because this incarnation is ending.
    pub(super) fn abandon(&mut self, out: &mut Vec<Effect>) {
        self.commands
            .answer(|_| true, &Err(Failure::Overtaken), out);
    }

    /// The next view, if a loss or an outage changes. `is_durable`: whether all copies of the installed view are on the disks.
    pub(super) fn next_view(
        &self,
        facts: &Facts,
        limits: RecoveryTimeouts,
        is_durable: bool,
    ) -> Option<View> {
        let view = &facts.view;
        if view.waits() || view.outages().is_empty() && self.commands.is_empty() {
            return None;
        }
        let mut next = view.next(&[], None, &[]);
        for command in self.commands.iter() {
            command.about.carry_out(&mut next);
        }
        let has_waited = facts.now - self.merged.1 >= limits.for_one_store();
        for outage in next.outages().to_vec() {
            let waited = facts.now - self.seen_at(&outage).unwrap_or(facts.now);
            let is_late = limits.give_up_after.is_some_and(|it| waited >= it)
                || facts.planted.has(Defect::TimeGivesUp) && waited >= limits.for_one_store();
            let are_all_back = outage.absent.iter().all(|it| view.has_back(it));
            let is_witness = |it: &Absent| view.has_back(it) && (it.has_all || are_all_back);
            let may_come = |it: &Absent| is_awaited(view, it) && !has_store(view, it);
            if outage.absent.iter().any(is_witness) {
                if is_durable && (has_waited || is_late || !outage.absent.iter().any(may_come)) {
                    let mut remainder = outage.clone();
                    remainder.absent.retain(|it| !is_witness(it));
                    next.continue_outage(outage.since, remainder.narrowed());
                }
            } else if is_late || !outage.absent.iter().any(|it| is_awaited(view, it)) {
                next.give_up_outage(outage.since);
            }
        }
        (next.recovery != view.recovery).then_some(next)
    }

    fn seen_at(&self, outage: &Outage) -> Option<Millis> {
        let seen = self.seen.iter().find(|(since, _)| *since == outage.since);
        seen.map(|(_, at)| *at)
    }
}

impl LossCommand {
    fn carry_out(&self, view: &mut View) {
        let Some(recovery) = &mut view.recovery else {
            return;
        };
        match self {
            Self::Accept(epoch) => {
                recovery.outages.retain(|it| it.since > *epoch);
                recovery.losses.retain(|(since, _)| since > epoch);
            }
            Self::Forget(incarnations) => {
                let absent = recovery.outages.iter_mut().flat_map(|it| &mut it.absent);
                absent.for_each(|it| it.is_forgotten |= incarnations.contains(&it.incarnation));
            }
        }
    }
}

/// The outage that begins with the view `next`. The `rankings` are those since the barrier of
/// `base`, and `manifest` is the proposer's manifest. None if the proposer cannot determine which keys
/// are affected.
pub(super) fn open<'a>(
    next: &View,
    (base, rankings): (Epoch, &[Ranking]),
    vanished: impl Iterator<Item = &'a NodeId>,
    manifest: &Manifest,
) -> Option<Outage> {
    let absent = |incarnation: &NodeId| {
        let entry = manifest
            .entries
            .iter()
            .find(|entry| entry.incarnation == *incarnation)?;
        Some(Absent {
            incarnation: incarnation.clone(),
            store: entry.store,
            changes: entry.changes,
            until: entry.until,
            is_forgotten: false,
            back: None,
            has_all: false,
        })
    };
    let outage = Outage {
        since: next.epoch,
        base,
        rankings: rankings.to_vec(),
        absent: vanished.map(absent).collect::<Option<_>>()?,
    };
    // A member that left earlier may have the only durable copy of a key, unless a later view has
    // become the base on the disks.
    let is_covered = |entry: &MemberEntry| {
        next.members.iter().any(|it| it.store == entry.store)
            || outage.absent.iter().any(|it| it.store == entry.store)
    };
    let is_determined =
        manifest.entries.iter().all(is_covered) && next.outages().len() < OUTAGES_MAX;
    outage.narrowed().filter(|_| is_determined)
}

/// Whether `joiner` has a store that an outage is missing. `shown` is that store, if the joiner's
/// hello included it.
pub(super) fn is_missed(view: &View, joiner: &Member, shown: Option<&StoreInfo>) -> bool {
    let mut absent = view.outages().iter().flat_map(|it| &it.absent);
    absent.any(|it| {
        let has_records = shown.is_none_or(|store| store.manifest().begun <= it.until);
        it.store == joiner.store && has_records && !view.has_back(it)
    })
}

/// The incarnations whose stores the outages of `view` wait for, and why.
pub(super) fn awaited(view: &View) -> impl Iterator<Item = (NodeId, Absence)> {
    let absent = view.outages().iter().flat_map(|it| &it.absent);
    absent.filter(|it| is_awaited(view, it)).map(|it| {
        let why = match view.named(&it.incarnation.name) {
            _ if has_store(view, it) => Absence::OldCopy,
            Some(_) => Absence::OtherStore,
            None => Absence::NotThere,
        };
        (it.incarnation.clone(), why)
    })
}

fn is_awaited(view: &View, absent: &Absent) -> bool {
    !absent.is_forgotten && !view.has_back(absent)
}

/// Whether a member has the store of the absent incarnation, whatever is left in it.
fn has_store(view: &View, absent: &Absent) -> bool {
    view.members.iter().any(|it| it.store == absent.store)
}

#[cfg(test)]
mod tests;
