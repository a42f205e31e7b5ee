//! Begins and ends [restore mode](crate::restore_mode), gives it to one command, and abandons the
//! awaited stores for a recovery.
//!
//! Rule: **Restore commands** (durability).
//!
//! No view serves between the abandonment and the mode:
//!
//! - *Vouching abandons no store.* A recovery first declares the silent nodes dead, as `forget`
//!   does. With disks, that leads to a waiting view or an outage, whichever node proposes it.
//! - *One proposal does both.* No hello carries the abandonment. So only a node with the command
//!   proposes a view without the stores, and that view is in restore mode.
//! - *No store that is present is abandoned.* The proposal waits until each linked node with
//!   records of the cluster is a member.
//!
//! A command holds only in the view in which it arrives, and only for a short time. So a command
//! whose operator has gone does not stop the cluster later.
//!
//! [`PendingRestore`] owns the command. It reads the facts and the hellos.

use crate::defect::Defect;
use crate::membership::facts::{Facts, TIMEOUT_HEARTBEATS};
use crate::membership::joining::hello::Hellos;
use crate::membership::messages::Role;
use crate::restore_mode::{LatestRestore, RestoreModeCommand};
use crate::types::Millis;
use crate::view::View;

/// The latest command in the installed view, and when it expires.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct PendingRestore(Option<(RestoreModeCommand, Millis)>);

impl PendingRestore {
    pub(crate) fn set(&mut self, facts: &Facts, command: RestoreModeCommand) {
        if facts.role == Role::Member {
            self.0 = Some((command, facts.now + facts.heartbeats(TIMEOUT_HEARTBEATS)));
        }
    }

    /// Whether this node's next proposal abandons the awaited stores.
    pub(crate) fn abandons(&self, facts: &Facts, hellos: &Hellos) -> bool {
        let outside = hellos.iter().filter(|(id, _)| !facts.view.contains(id));
        let mut stores = outside.filter_map(|(_, hello)| hello.store.as_deref());
        self.command(facts) == Some(RestoreModeCommand::Recover)
            && !stores.any(|store| store.has_records_of(facts.view.cluster))
    }

    /// The view with the same members that carries out the command, if that changes anything.
    pub(crate) fn next_view(&self, facts: &Facts, hellos: &Hellos) -> Option<View> {
        let view = &facts.view;
        let command = self.command(facts).filter(|_| !view.waits())?;
        let mut next = view.next(&[], None, &[]);
        let mut open = view.latest_restore().filter(|_| view.is_restoring());
        match (command, &mut open) {
            (RestoreModeCommand::End(after, end), Some(restore)) if after == view.epoch => {
                restore.end = Some(end);
            }
            (RestoreModeCommand::TakeOver(id), Some(restore)) if !restore.is_taken_by(id) => {
                restore.take_over(next.epoch, id, facts.planted);
            }
            _ => {}
        }
        next.record_restore(open);
        if self.abandons(facts, hellos) {
            for outage in view.outages() {
                next.abandon_outage(outage.since);
            }
        }
        self.begin_in(facts, &mut next);
        (next.recovery != view.recovery).then_some(next)
    }

    /// Puts a view that this node proposes into restore mode, if the command asks for that. A
    /// waiting view is too early: the stores may have later generations than its epoch.
    pub(crate) fn begin_in(&self, facts: &Facts, next: &mut View) {
        let begins = match self.command(facts) {
            Some(RestoreModeCommand::Begin | RestoreModeCommand::Recover) => {
                !(facts.view.waits() && facts.planted.has(Defect::ServedBeforeRestoreMode))
            }
            Some(RestoreModeCommand::TakeOver(_) | RestoreModeCommand::End(..)) | None => false,
        };
        if begins && !next.waits() && !next.is_restoring() {
            next.record_restore(Some(LatestRestore::new(next.epoch)));
        }
    }

    fn command(&self, facts: &Facts) -> Option<RestoreModeCommand> {
        let (command, until) = self.0?;
        (facts.now < until).then_some(command)
    }
}
