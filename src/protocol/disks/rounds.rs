//! Finds out when the disks of the other members have all that their memories have now.
//!
//! ```text
//!   this node                        each other member with a folder
//!      │── ping: asks 7 ───────────────▶│ begins a cut after this ping
//!      │◀─ ping: answers 7 ─────────────│ the cut is on disk
//! ```
//!
//! Rule: **Rounds** (disks).
//!
//! One cut answers all rounds that have arrived before it began, so many that wait share one sync. A new view voids all rounds.
//!
//! [`Rounds`] owns what the other members have said of their disks, and what they have been told.

use std::collections::BTreeMap;

use super::progress::Progress;
use crate::protocol::types::{Millis, NodeId};
use crate::protocol::view::View;

/// The rounds of the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Rounds {
    /// The other members. Empty if no member has a folder.
    peers: BTreeMap<NodeId, Peer>,
    /// See [`Progress::asks`].
    asks: u64,
    /// See [`Progress::hurries`].
    hurries: u64,
    serial: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Peer {
    has_folder: bool,
    /// What it has said last, and when.
    heard: (Progress, Millis),
    /// Its latest round when our last cut began.
    in_cut: u64,
    /// Its latest round that our disk has caught up with.
    answered: u64,
    /// The [`news`] of our last ping to it.
    told: Progress,
}

impl Rounds {
    pub(super) fn install(&mut self, me: &NodeId, view: &View) {
        let is_on = view.members.iter().any(|member| member.folder.is_some());
        let others = view.members.iter().filter(|it| is_on && it.id != *me);
        let peers = others.map(|member| {
            let (before, at) = self
                .peers
                .get(&member.id)
                .map(|it| it.heard)
                .unwrap_or_default();
            // What it has said of its disk still holds.
            let of_disk = Progress {
                asks: 0,
                hurries: 0,
                answers: 0,
                ..before
            };
            let peer = Peer {
                has_folder: member.folder.is_some(),
                heard: (of_disk, at),
                ..Peer::default()
            };
            (member.id.clone(), peer)
        });
        (self.peers, self.asks, self.hurries) = (peers.collect(), 0, 0);
    }

    /// Takes what a member says. Returns false if it has said something later already.
    pub(super) fn hear(&mut self, now: Millis, from: &NodeId, progress: Progress) -> bool {
        let peer = self.peers.get_mut(from);
        let peer = peer.filter(|peer| peer.heard.0.serial < progress.serial);
        peer.map(|peer| peer.heard = (progress, now)).is_some()
    }

    /// Begins a round, and returns its number. Unless it `hurries`, the others answer it with their next regular cuts.
    pub(super) fn ask(&mut self, hurries: bool) -> u64 {
        self.asks += 1;
        if hurries {
            self.hurries = self.asks;
        }
        self.asks
    }

    /// Whether all other disks that are not given up have answered that round.
    pub(super) fn is_answered(&self, round: u64) -> bool {
        self.disks().all(|it| it.is_given_up || it.answers >= round)
    }

    /// Whether another member waits for our next cut.
    pub(super) fn is_hurried(&self) -> bool {
        let mut peers = self.peers.values();
        peers.any(|peer| peer.heard.0.hurries > peer.answered)
    }

    /// Notes that a cut begins.
    pub(super) fn on_ordered(&mut self) {
        for peer in self.peers.values_mut() {
            peer.in_cut = peer.heard.0.asks;
        }
    }

    /// Notes that the last cut is on disk.
    pub(super) fn on_written(&mut self) {
        for peer in self.peers.values_mut() {
            peer.answered = peer.in_cut;
        }
    }

    /// What the other members with folders have said last.
    pub(super) fn disks(&self) -> impl Iterator<Item = &Progress> {
        let with_folder = self.peers.values().filter(|peer| peer.has_folder);
        with_folder.map(|peer| &peer.heard.0)
    }

    /// How many disks of the other members are given up.
    pub(super) fn given_up(&self) -> usize {
        self.disks().filter(|it| it.is_given_up).count()
    }

    /// The other members. Each that has a folder comes with what it has said last, and when.
    pub(super) fn members(&self) -> impl Iterator<Item = (&NodeId, Option<(Progress, Millis)>)> {
        let peers = self.peers.iter();
        peers.map(|(id, peer)| (id, peer.has_folder.then_some(peer.heard)))
    }

    /// The members that have not been told our news. They count as told from now on: the next heartbeat repeats a ping that is lost.
    pub(super) fn take_untold(&mut self, own: Progress) -> Vec<NodeId> {
        let own = self.with_rounds(own);
        let mut untold = Vec::new();
        for (id, peer) in &mut self.peers {
            let news = news(own, peer);
            if std::mem::replace(&mut peer.told, news) != news {
                untold.push(id.clone());
            }
        }
        untold
    }

    /// What the next ping tells that member.
    pub(super) fn progress_for(&mut self, to: &NodeId, own: Progress) -> Progress {
        self.serial += 1;
        Progress {
            serial: self.serial,
            answers: self.peers.get(to).map_or(0, |peer| peer.answered),
            ..self.with_rounds(own)
        }
    }

    fn with_rounds(&self, own: Progress) -> Progress {
        Progress {
            asks: self.asks,
            hurries: self.hurries,
            ..own
        }
    }
}

/// The part of our progress that cannot wait for the next heartbeat.
fn news(own: Progress, peer: &Peer) -> Progress {
    Progress {
        behind: Millis(0),
        changes: 0,
        asks: 0,
        answers: peer.answered.min(peer.heard.0.hurries),
        ..own
    }
}
