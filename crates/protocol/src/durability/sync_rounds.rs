//! Sync rounds: finds out when the other members have fsynced everything that they have in memory
//! now.
//!
//! ```text
//!   this node                        each other member with a store
//!      │── ping: asks 7 ───────────────▶│ begins a checkpoint after this ping
//!      │◀─ ping: answers 7 ─────────────│ the checkpoint is durable
//! ```
//!
//! Rule: **Sync rounds** (durability).
//!
//! One checkpoint answers all rounds that arrived before it began, so many waiters share one fsync
//! (group commit). A new view voids all rounds.
//!
//! [`SyncRounds`] owns the progress last received from each other member, and the progress last
//! sent to it.

use std::collections::BTreeMap;

use super::progress::DiskProgress;
use crate::types::{Millis, NodeId};
use crate::view::View;

/// The sync rounds of the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct SyncRounds {
    /// The other members. Empty if no member has a store.
    peers: BTreeMap<NodeId, PeerDisk>,
    /// See [`DiskProgress::asks`].
    asks: u64,
    /// See [`DiskProgress::urgent`].
    urgent: u64,
    serial: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct PeerDisk {
    has_store: bool,
    /// The progress last received from it, and when.
    heard: (DiskProgress, Millis),
    /// Its latest round when our last checkpoint began.
    in_checkpoint: u64,
    /// Its latest round that our disk has caught up with.
    answered: u64,
    /// The [`urgent_fields`] of our last ping to it.
    notified: DiskProgress,
}

impl SyncRounds {
    pub(super) fn install(&mut self, me: &NodeId, view: &View) {
        let is_on = view.members.iter().any(|member| member.store.is_some());
        let others = view.members.iter().filter(|it| is_on && it.id != *me);
        let peers = others.map(|member| {
            let (before, at) = self
                .peers
                .get(&member.id)
                .map(|it| it.heard)
                .unwrap_or_default();
            // The member's last report about its disk still holds.
            let of_disk = DiskProgress {
                asks: 0,
                urgent: 0,
                answers: 0,
                ..before
            };
            let peer = PeerDisk {
                has_store: member.store.is_some(),
                heard: (of_disk, at),
                ..PeerDisk::default()
            };
            (member.id.clone(), peer)
        });
        (self.peers, self.asks, self.urgent) = (peers.collect(), 0, 0);
    }

    /// Records a member's progress. Returns false if a later report has already arrived.
    pub(super) fn hear(&mut self, now: Millis, from: &NodeId, progress: DiskProgress) -> bool {
        let peer = self.peers.get_mut(from);
        let peer = peer.filter(|peer| peer.heard.0.serial < progress.serial);
        peer.map(|peer| peer.heard = (progress, now)).is_some()
    }

    /// Begins a sync round, and returns its number. Unless the round is urgent, the others answer
    /// it with their next regular checkpoints.
    pub(super) fn ask(&mut self, urgent: bool) -> u64 {
        self.asks += 1;
        if urgent {
            self.urgent = self.asks;
        }
        self.asks
    }

    /// Whether all other disks that are not marked failed have answered that round.
    pub(super) fn is_answered(&self, round: u64) -> bool {
        self.disks().all(|it| it.is_failed || it.answers >= round)
    }

    /// Whether another member urgently waits for our next checkpoint.
    pub(super) fn is_urgent(&self) -> bool {
        let mut peers = self.peers.values();
        peers.any(|peer| peer.heard.0.urgent > peer.answered)
    }

    /// Records that a checkpoint begins.
    pub(super) fn on_requested(&mut self) {
        for peer in self.peers.values_mut() {
            peer.in_checkpoint = peer.heard.0.asks;
        }
    }

    /// Records that the last checkpoint is durable.
    pub(super) fn on_written(&mut self) {
        for peer in self.peers.values_mut() {
            peer.answered = peer.in_checkpoint;
        }
    }

    /// The latest progress of each other member with a store.
    pub(super) fn disks(&self) -> impl Iterator<Item = &DiskProgress> {
        let with_store = self.peers.values().filter(|peer| peer.has_store);
        with_store.map(|peer| &peer.heard.0)
    }

    /// How many disks of the other members are marked failed.
    pub(super) fn failed(&self) -> usize {
        self.disks().filter(|it| it.is_failed).count()
    }

    /// The other members. Each one with a store comes with its latest progress, and when that
    /// arrived.
    pub(super) fn members(
        &self,
    ) -> impl Iterator<Item = (&NodeId, Option<(DiskProgress, Millis)>)> {
        let peers = self.peers.iter();
        peers.map(|(id, peer)| (id, peer.has_store.then_some(peer.heard)))
    }

    /// Returns the members that lack an urgent update of our progress, and marks them as notified.
    /// If that ping is lost, the next heartbeat repeats it.
    pub(super) fn take_unnotified(&mut self, own: DiskProgress) -> Vec<NodeId> {
        let own = self.with_rounds(own);
        let mut unnotified = Vec::new();
        for (id, peer) in &mut self.peers {
            let update = urgent_fields(own, peer);
            if std::mem::replace(&mut peer.notified, update) != update {
                unnotified.push(id.clone());
            }
        }
        unnotified
    }

    /// The progress to put into the next ping to that member.
    pub(super) fn progress_for(&mut self, to: &NodeId, own: DiskProgress) -> DiskProgress {
        self.serial += 1;
        DiskProgress {
            serial: self.serial,
            answers: self.peers.get(to).map_or(0, |peer| peer.answered),
            ..self.with_rounds(own)
        }
    }

    fn with_rounds(&self, own: DiskProgress) -> DiskProgress {
        DiskProgress {
            asks: self.asks,
            urgent: self.urgent,
            ..own
        }
    }
}

/// The fields of our progress whose changes cannot wait for the next heartbeat.
fn urgent_fields(own: DiskProgress, peer: &PeerDisk) -> DiskProgress {
    DiskProgress {
        behind: Millis(0),
        changes: 0,
        asks: 0,
        answers: peer.answered.min(peer.heard.0.urgent),
        ..own
    }
}
