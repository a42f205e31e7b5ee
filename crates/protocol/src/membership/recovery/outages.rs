//! Opens an [outage](crate::outage), takes the returning stores back, and ends it. Also
//! carries out `accept_loss` and `forget` for the losses that a view carries.
//!
//! Rule: **Outages** (durability).
//!
//! Invariant: the keys of an outage stay unavailable until their stores are back, or until an
//! operator or a configured timeout abandons them.
//!
//! - *The proposer opens the outage* in the view that evicts the members, so no request runs in
//!   between.
//! - *No tombstone is dropped during an outage*: see `durability/gc.rs`. So the missing stores
//!   revive no deleted actor when they return.
//! - *A store returns through a waiting view.* All members read their stores, and merge them as in
//!   a cold start: see `cold_start.rs`.
//! - *If some stores stay away*, those that have returned count as witnesses
//!   (`engine/epoch/proof.rs`) again after a minute. Their records must be on the other disks by
//!   then, since each may be the only copy.
//!
//! [`Outages`] owns the pending commands, and the time at which this node learnt of each outage.

use super::cold_start::RecoveryTimeouts;
use crate::defect::Defect;
use crate::durability::{Absence, Manifest, MemberEntry, StoreInfo};
use crate::membership::commands::PendingCommands;
use crate::membership::facts::Facts;
use crate::membership::interface::{CommandFailure, Effect, answer};
use crate::outage::{Absent, OUTAGES_MAX, Outage, Ranking};
use crate::types::{Epoch, Member, Millis, NodeId, NodeName};
use crate::view::View;

/// The pending commands, and the start times of the timeouts that end the outages of this node's
/// view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Outages {
    commands: PendingCommands<LossCommand>,
    /// The first epoch of each outage, and when this node learnt of it.
    seen: Vec<(Epoch, Millis)>,
    /// The last view that merged the stores, and when this node learnt of it.
    merged: (Epoch, Millis),
}

/// An operator's command that the next view carries out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum LossCommand {
    /// End all outages and loss reports up to this epoch.
    Accept(Epoch),
    /// Stop waiting for the stores of these incarnations.
    Forget(Vec<NodeId>),
}

impl Outages {
    /// Answers the command `token` as soon as a view has carried it out.
    pub(crate) fn command(
        &mut self,
        facts: &Facts,
        command: LossCommand,
        token: u64,
        out: &mut Vec<Effect>,
    ) {
        match self.commands.is_full() {
            true => out.push(answer(token, Err(CommandFailure::Overtaken))),
            false => self.commands.push(facts, command, token),
        }
    }

    /// Whether a command is pending. Only this node knows of it, so no other member will propose
    /// the view.
    pub(crate) fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Records the newly installed view, and answers the commands that it has carried out.
    pub(crate) fn install(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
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
    pub(crate) fn fail_late(&mut self, now: Millis, missing: Vec<NodeName>, out: &mut Vec<Effect>) {
        let failure = Err(CommandFailure::Waits(missing));
        self.commands.answer(|it| it.is_late(now), &failure, out);
    }

    /// Fails all commands, because this incarnation is ending.
    pub(crate) fn abandon(&mut self, out: &mut Vec<Effect>) {
        self.commands
            .answer(|_| true, &Err(CommandFailure::Overtaken), out);
    }

    /// The next view, if a loss or an outage changes. `is_durable`: whether all copies of the
    /// installed view are on the disks.
    pub(crate) fn next_view(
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
            let is_late = limits.abandon_after.is_some_and(|it| waited >= it)
                || facts.planted.has(Defect::AbandonedByTimeout)
                    && waited >= limits.for_one_store();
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
                next.abandon_outage(outage.since);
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
/// `base`, and `manifest` is the proposer's manifest. None if the proposer cannot determine which
/// keys are affected.
pub fn open<'a>(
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
pub(crate) fn is_missed(view: &View, joiner: &Member, shown: Option<&StoreInfo>) -> bool {
    let mut absent = view.outages().iter().flat_map(|it| &it.absent);
    absent.any(|it| {
        let has_records = shown.is_none_or(|store| store.manifest().begun <= it.until);
        it.store == joiner.store && has_records && !view.has_back(it)
    })
}

/// The incarnations whose stores the outages of `view` wait for, and why.
pub(crate) fn awaited(view: &View) -> impl Iterator<Item = (NodeId, Absence)> {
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

/// The awaited incarnations whose stores no store that is back can stand in for.
pub(crate) fn needed(view: &View) -> impl Iterator<Item = NodeId> {
    let remainders = view.outages().iter().filter_map(|outage| {
        let mut remainder = outage.clone();
        remainder
            .absent
            .retain(|absent| !(view.has_back(absent) && absent.has_all));
        remainder.narrowed()
    });
    let absent = remainders.flat_map(|outage| outage.absent);
    absent
        .filter(|absent| is_awaited(view, absent))
        .map(|absent| absent.incarnation)
}

fn is_awaited(view: &View, absent: &Absent) -> bool {
    !absent.is_forgotten && !view.has_back(absent)
}

/// Whether a member has the store of the absent incarnation, whatever is left in it.
fn has_store(view: &View, absent: &Absent) -> bool {
    view.members.iter().any(|it| it.store == absent.store)
}

#[cfg(test)]
mod tests {
    //! Tests how members with stores open and end an outage. Of five members, d and e go missing.

    use crate::durability::Manifest;
    use crate::membership::tests::stores::*;
    use crate::membership::tests::*;

    #[test]
    fn a_majority_serves_and_names_the_missing_nodes_for_as_long_as_they_are_away() {
        breaks(Defect::AbandonedByTimeout, |planted| {
            let mut cluster = Cluster::planted(5, planted);
            cluster.crash_two();
            cluster.run(2 * MINUTE);
            let names_both = |sim: &Sim| sim.node.waiting_for() == [name(D), name(E)];
            cluster.net.serving(&[0, 1, 2])
                && cluster.has_outage()
                && cluster.net.sims[..D].iter().all(names_both)
        });
    }

    /// Only in the view that admitted e are more members missing than there are backups.
    #[test]
    fn an_outage_has_the_rankings_of_views_whose_barrier_was_not_complete() {
        breaks(Defect::FirstRankingOnly, |planted| {
            let mut cluster = Cluster::planted(4, planted);
            cluster.net.sync = false;
            cluster.join(E);
            let joined = cluster.net.sims[E].node.view().ranking();
            cluster.run(100);
            cluster.crash_two();
            matches!(cluster.view().outages(), [outage] if outage.rankings == [joined])
        });
    }

    /// c was lost just before d and e. The barrier in between was complete, but its copies may not
    /// be on any disk.
    #[test]
    fn no_outage_opens_while_an_earlier_member_may_have_the_only_durable_copy() {
        let all = Cluster::planted(5, Planted::NONE).view().clone();
        let ids = Vec::from_iter(all.ids().cloned());
        let four = all.next(&ids[2..D], None, &[]);
        let next = four.next(&ids[D..], None, &[]);
        let open = |manifest: &Manifest| {
            super::open(
                &next,
                (four.epoch, &[four.ranking()]),
                ids[D..].iter(),
                manifest,
            )
        };
        let mut manifest = Manifest::default();
        manifest.enter(&all);
        manifest.enter(&four);
        assert_eq!(open(&manifest), None);
        manifest.advance_base();
        assert!(open(&manifest).is_some());
    }

    #[test]
    fn the_outage_and_its_alarm_end_when_the_stores_are_back() {
        let mut cluster = Cluster::in_outage();
        cluster.run(1_000);
        cluster.start(D);
        cluster.start(E);
        cluster.until("all serve", |it| it.is_whole(&[0, 1, 2, D, E]));
        assert_eq!(cluster.view().restored().map(|it| it.disks.len()), Some(5));
    }

    #[test]
    fn a_store_that_is_back_stands_in_for_the_other_one_after_a_minute() {
        let mut cluster = Cluster::in_outage();
        cluster.start(D);
        cluster.until("d is back", |it| it.net.serving(&[0, 1, 2, D]));
        cluster.run(MINUTE / 2);
        assert!(cluster.has_outage());
        cluster.until("four serve", |it| it.is_whole(&[0, 1, 2, D]));
    }

    #[test]
    fn an_operator_ends_the_outage_and_its_alarm() {
        let mut cluster = Cluster::in_outage();
        cluster.run(100);
        cluster.net.input(1, Input::AcceptLoss { token: 1 });
        cluster.until("three serve", |it| it.is_whole(&[0, 1, 2]));
        assert_eq!(cluster.net.answer(1), Some(Ok(())));
    }

    #[test]
    fn forgetting_the_missing_nodes_ends_the_outage_and_keeps_the_alarm() {
        let mut cluster = Cluster::in_outage();
        cluster.run(100);
        let names = vec![name(D), name(E)];
        cluster.net.input(1, Input::Forget { names, token: 1 });
        cluster.until("the outage ends", |it| !it.has_outage());
        assert_eq!(cluster.view().losses().len(), 1);
    }

    #[test]
    fn the_option_of_an_operator_ends_the_outage_in_its_time_and_keeps_the_alarm() {
        let mut cluster = Cluster::of(5, |node| node.with_abandon_after(Millis(2_000)));
        cluster.crash_two();
        cluster.run(1_900);
        assert!(cluster.has_outage());
        cluster.until("the outage ends", |it| !it.has_outage());
        assert_eq!(cluster.view().losses().len(), 1);
    }

    #[test]
    fn a_newcomer_that_has_vanished_before_its_first_checkpoint_brings_back_all_that_it_had() {
        let mut cluster = Cluster::in_outage_after_a_join(E);
        assert!(cluster.has_outage());
        cluster.start(D);
        cluster.start(E);
        cluster.until("all serve", |it| it.is_whole(&[0, 1, 2, D, E]));
    }

    /// Some keys may be only in the store of d. If the outage ended at once, d could crash again
    /// without an alarm.
    #[test]
    fn stores_that_lack_copies_end_the_outage_only_when_the_disks_have_all_copies() {
        let mut cluster = Cluster::in_outage_after_a_join(D);
        cluster.start(E);
        cluster.until("e is back", |it| it.net.serving(&[0, 1, 2, E]));
        cluster.run(1_000);
        cluster.start(D);
        cluster.until("d is back", |it| {
            it.view().members.len() == 5 && !it.view().waits()
        });
        assert!(cluster.has_outage());
        cluster.until("all serve", |it| it.is_whole(&[0, 1, 2, D, E]));
    }

    /// The store of e gets a new base after its return. It still lacks the keys that only d has.
    #[test]
    fn a_store_that_lacks_copies_never_stands_in_not_even_after_a_cold_start() {
        let mut cluster = Cluster::in_outage_after_a_join(D);
        let four = [0, 1, 2, E];
        cluster.start(E);
        cluster.until("e is back", |it| it.net.serving(&four));
        cluster.run(1_000);
        four.into_iter()
            .for_each(|place| cluster.net.power_off(place));
        four.into_iter().for_each(|place| cluster.start(place));
        cluster.until("four serve", |it| it.net.serving(&four));
        cluster.run(2 * MINUTE);
        assert!(cluster.has_outage());
    }
}
