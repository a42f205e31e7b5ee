//! How a cluster takes over other settings: the members are restarted with them, one after the other.
//!
//! The view says which [`Terms`] are in force, and each member says which ones it was started with. When all active members were
//! started with the same other terms, the next view has them. It changes nothing else, and is proposed only when all copies are in
//! place: then every member has installed the view before, and knows how long its promises under the old terms last (see
//! [`Lease::install`](crate::protocol::lease::Lease::install)). A newcomer knows only the view that admits it, so that view must
//! not change them.
//!
//! Rule: **Terms** (views).
//!
//! [`InForce`] owns the settings that this node keeps to. It touches nothing else.

use serde::{Deserialize, Serialize};

use crate::protocol::defect::{Defect, Planted};
use crate::protocol::types::{Millis, OnPossibleLoss, Terms};
use crate::protocol::view::View;

/// The timings of one node, in milliseconds. The members of a cluster keep to the lease and the promise that all of them were
/// started with last.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Timings {
    /// How often every member is pinged.
    pub heartbeat: Millis,
    /// How long a pong counts for the pinger, from when its ping was sent.
    pub lease: Millis,
    /// How long the ponger promises not to vote the pinger out; longer than `lease`, for clocks that drift.
    pub promise: Millis,
    /// How long a member may be silent until it is suspected.
    pub suspicion: Millis,
    /// How long a proposer waits for answers before it tries again, plus up to two thirds of this time at random.
    pub retry: Millis,
}

impl Default for Timings {
    fn default() -> Self {
        let Terms { lease, promise, .. } = Terms::default();
        Self {
            heartbeat: Millis(200),
            lease,
            promise,
            suspicion: Millis(2_000),
            retry: Millis(300),
        }
    }
}

/// The settings that this node keeps to.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct InForce {
    started: Timings,
    timings: Timings,
    backups: usize,
    on_possible_loss: OnPossibleLoss,
}

impl InForce {
    /// The settings of a node that is in no cluster: its `own`.
    pub(super) fn new(started: Timings, own: Terms) -> Self {
        Self {
            started,
            timings: started,
            backups: own.backups as usize,
            on_possible_loss: own.on_possible_loss,
        }
    }

    /// The timings that this node was started with.
    pub(super) fn started(&self) -> Timings {
        self.started
    }

    pub(super) fn timings(&self) -> &Timings {
        &self.timings
    }

    /// How many backups of every server are in place.
    pub(super) fn backups(&self) -> usize {
        self.backups
    }

    pub(super) fn on_possible_loss(&self) -> OnPossibleLoss {
        self.on_possible_loss
    }

    /// Keeps to the terms of the view just installed. `same_line`: whether it follows the view before.
    pub(super) fn install(&mut self, view: &View, same_line: bool, own: Terms, planted: Planted) {
        let terms = match planted.has(Defect::OwnTerms) {
            true => own,
            false => view.terms,
        };
        let started = self.started;
        // The lease needs three heartbeats, and no member is suspected before its lease ends, whatever this node was started with.
        self.timings = Timings {
            heartbeat: started.heartbeat.min(Millis(terms.lease.0.div_ceil(3))),
            lease: terms.lease,
            promise: terms.promise,
            suspicion: started.suspicion.max(terms.lease),
            ..started
        };
        self.on_possible_loss = terms.on_possible_loss;
        let backups = terms.backups as usize;
        self.backups = match same_line {
            true => self.backups.min(backups),
            false => backups,
        };
    }

    /// Counts on the backups that `view` wants, since they are in place.
    pub(super) fn on_synced(&mut self, view: &View) {
        self.backups = view.terms.backups as usize;
    }
}

/// The next view if the cluster is to have other terms.
pub(super) fn next_view(view: &View, synced: bool) -> Option<View> {
    let terms = view.wanted_terms().filter(|_| synced)?;
    Some(View {
        terms,
        ..view.next(&[], None, &[])
    })
}

#[cfg(test)]
mod tests;
