//! One node: the shipped [`Durability`], with a memory and a disk that hold one actor.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::durability::{
    Checkpoint, DiskProgress, Durability, Effect, FAILED_AFTER, Input, Manifest, StoreInfo,
    StoreSummary,
};
use statekeeper_protocol::types::{Epoch, Member, Millis, NodeId, StoreId};
use statekeeper_protocol::view::View;

/// The index of a node: 0 for a, and so on.
pub(super) type NodeIndex = usize;

pub(super) const NODES: usize = 3;

pub(super) const NAMES: [&str; NODES] = ["a", "b", "c"];

/// After this time a regular checkpoint is due.
const DUE: Millis = Millis(1_000);

/// A copy of x. The greater one has the later version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Version {
    Old = 1,
    /// x after its change. If the change deletes x, this is the tombstone.
    New = 2,
}

/// The persistent state of a node.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    pub(super) id: StoreId,
    pub(super) manifest: Manifest,
    pub(super) x: Option<Version>,
    pub(super) has_failed_checkpoint: bool,
    /// The previous stores that have x: their least [`Manifest::purged`], and their latest version.
    pub(super) previous: Option<(Epoch, Version)>,
}

/// An [`Effect::Clear`] that the disk has not carried out yet.
#[derive(Clone, Debug)]
pub(super) struct Clear {
    pub(super) manifest: Box<Manifest>,
    pub(super) sets_aside: bool,
}

/// The disk's progress in removing a record that was dropped from memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Removal {
    None,
    /// No checkpoint has begun since the drop.
    Dropped,
    /// The record was dropped before the checkpoint of that number.
    Held(u64),
}

/// A running node.
#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) me: Member,
    pub(super) disks: Durability,
    /// Each node has a clock of its own, which moves only when its disk is written or fails.
    now: Millis,
    pub(super) x: Option<Version>,
    /// The version that the next checkpoint writes. It stays if x is dropped from memory.
    pub(super) unwritten: Option<Version>,
    pub(super) removal: Removal,
    /// The version that the node has read from its store, for a view that waits.
    pub(super) recovered: Option<Version>,
    /// The version that the node has read from its previous stores.
    pub(super) recovered_previous: Option<Version>,
    pub(super) to_clear: Option<Clear>,
    pub(super) is_full: bool,
    /// Whether [`Effect::Purged`] has come in the installed view.
    pub(super) is_purged: bool,
    /// Whether [`Effect::Recorded`] has come in the installed view.
    pub(super) is_recorded: bool,
    /// The latest progress received from each node in the installed view.
    pub(super) heard: [DiskProgress; NODES],
    /// This node's latest sync round in that view.
    pub(super) asks: u64,
    /// The checkpoint after which this node began its last sync round.
    pub(super) asked_after: u64,
    /// While a durable reply waits: whether a checkpoint was written since.
    pub(super) durable_wait: Option<bool>,
    /// Whether [`Effect::Durable`] has just reported the reply as durable.
    pub(super) is_durable: bool,
}

impl Disk {
    /// An empty store. Its id encodes its node.
    pub(super) fn empty(place: NodeIndex, lost_before: u64) -> Self {
        Self {
            id: StoreId(place as u64 + NODES as u64 * lost_before),
            manifest: Manifest::default(),
            x: None,
            has_failed_checkpoint: false,
            previous: None,
        }
    }

    /// The latest version in the store and in the previous ones.
    pub(super) fn newest(&self) -> Option<Version> {
        self.x.max(self.previous.map(|(_, x)| x))
    }

    /// Begins a new store. No node reads the records that are set aside, so the model forgets them.
    fn replace(&mut self, clear: Clear) {
        let own = self.x.map(|_| self.manifest.purged);
        let purged = own.into_iter().chain(self.previous.map(|(it, _)| it)).min();
        self.previous = purged.zip(self.newest()).filter(|_| !clear.sets_aside);
        (self.manifest, self.x, self.has_failed_checkpoint) = (*clear.manifest, None, false);
    }

    fn found(&self) -> StoreSummary {
        StoreSummary {
            manifest: self.manifest.clone(),
            has_records: self.x.is_some(),
            has_failed_checkpoint: self.has_failed_checkpoint,
            previous: self.previous.map(|(purged, _)| purged),
            ..StoreSummary::default()
        }
    }
}

pub(super) fn index_of(store: Option<StoreId>) -> NodeIndex {
    store.expect("each node has a store").0 as usize % NODES
}

impl Process {
    pub(super) fn start(disk: &Disk, incarnation: u64, planted: Planted) -> Self {
        let id = NodeId::new(NAMES[index_of(Some(disk.id))], incarnation);
        Self {
            me: Member {
                store: Some(disk.id),
                knows_outages: true,
                ..Member::new(id, "")
            },
            disks: Durability::new(Some(StoreInfo::new(disk.id, disk.found())), planted),
            now: Millis(0),
            x: None,
            unwritten: None,
            removal: Removal::None,
            recovered: None,
            recovered_previous: None,
            to_clear: None,
            is_full: false,
            is_purged: false,
            is_recorded: false,
            heard: Default::default(),
            asks: 0,
            asked_after: 0,
            durable_wait: None,
            is_durable: false,
        }
    }

    pub(super) fn store(&self) -> &StoreInfo {
        self.disks.store().expect("each node has a store")
    }

    pub(super) fn install(&mut self, disk: &mut Disk, view: &View) {
        self.is_recorded = false;
        (self.is_purged, self.heard, self.asks, self.asked_after) = Default::default();
        let mut effects = Vec::new();
        self.disks
            .install(self.now, &self.me.id, view, &mut effects);
        if !view.waits() {
            self.disks.record_losses(view.losses());
        }
        effects.into_iter().for_each(|it| self.carry_out(disk, it));
    }

    pub(super) fn on_synced(&mut self) {
        self.disks.on_synced();
    }

    pub(super) fn wait_for_disks(&mut self, view: &View) {
        let since = view.epoch;
        self.disks.handle(self.now, Input::Durable { since });
        self.durable_wait = Some(false);
    }

    /// Puts a copy into the memory, or drops the one that is there.
    pub(super) fn keep(&mut self, x: Option<Version>) {
        match x {
            _ if x == self.x => {}
            Some(_) => (self.unwritten, self.removal) = (x, Removal::None),
            None => self.removal = Removal::Dropped,
        }
        self.x = x;
    }

    pub(super) fn progress_for(&mut self, to: &NodeId) -> DiskProgress {
        let progress = self.disks.progress_for(self.now, to);
        let progress = progress.expect("each node has a store");
        self.asks = progress.asks;
        progress
    }

    pub(super) fn hear(&mut self, from: &Member, progress: DiskProgress) {
        self.heard[index_of(from.store)] = progress;
        self.disks.hear(self.now, &from.id, progress);
    }

    /// Runs the rules, and returns whether they have updates for other members. A checkpoint that
    /// they request fails, and only [`Self::write`] makes up for it. So the disk may lag
    /// arbitrarily.
    pub(super) fn drive(&mut self, disk: &mut Disk, view: &View) -> bool {
        let mut effects = Vec::new();
        let untold = self.disks.drive(self.now, view, &mut effects);
        effects.into_iter().for_each(|it| self.carry_out(disk, it));
        !untold.is_empty()
    }

    /// Replaces the store if that is pending, or else writes one checkpoint. `has_others`: the
    /// checkpoint has records of other actors.
    pub(super) fn write(&mut self, disk: &mut Disk, view: &View, has_others: bool) {
        self.is_full = false;
        if self.to_clear.is_some() {
            return self.clear(disk);
        }
        self.now = self.now + DUE;
        let Some(checkpoint) = checkpoint_of(&mut self.disks, self.now, view) else {
            return;
        };
        let has_records = self.copy(disk, &checkpoint) || has_others;
        let written = checkpoint.written(has_records, self.removal != Removal::None);
        (disk.manifest, disk.has_failed_checkpoint) = (written.manifest.clone(), false);
        disk.previous
            .take_if(|_| disk.manifest.supersedes_previous());
        let asks = self.latest_round();
        self.disks
            .handle(self.now, Input::Written(Box::new(written)));
        if self.latest_round() > asks {
            self.asked_after = checkpoint.number;
        }
        self.durable_wait = self.durable_wait.map(|_| true);
    }

    /// Lets checkpoints fail until the disk is marked failed.
    pub(super) fn fill(&mut self, disk: &mut Disk, view: &View, hangs: bool) {
        (self.is_full, disk.has_failed_checkpoint) = (true, !hangs);
        for time in [DUE, FAILED_AFTER] {
            self.now = self.now + time;
            self.drive(disk, view);
        }
    }

    /// Reads the store for a view that waits. The checkpoint that is still due before that fails.
    pub(super) fn finish_reading(&mut self, disk: &mut Disk, view: &View) {
        while self.store().is_read.is_none() {
            self.now = self.now + DUE;
            self.drive(disk, view);
        }
    }

    /// See [`Durability::have_all`].
    pub(super) fn have_all(&self, view: &View) -> Option<bool> {
        self.disks.have_all(self.now, view)
    }

    /// Whether the next checkpoint removes x from the disk.
    pub(super) fn is_released(&self, view: &View) -> bool {
        let next = || checkpoint_of(&mut self.disks.clone(), self.now + DUE, view);
        match self.removal {
            Removal::None => false,
            Removal::Dropped => {
                next().is_some_and(|checkpoint| checkpoint.number <= checkpoint.released)
            }
            Removal::Held(number) => next().is_some_and(|checkpoint| number <= checkpoint.released),
        }
    }

    /// Whether the disk has all that this node would write.
    pub(super) fn has_caught_up(&self, disk: &Disk) -> bool {
        self.unwritten.is_none()
            && self.removal == Removal::None
            && *self.store().manifest() == disk.manifest
    }

    pub(super) fn is_failed(&mut self) -> bool {
        let me = self.me.id.clone();
        self.progress_for(&me).is_failed
    }

    fn latest_round(&mut self) -> u64 {
        let me = self.me.id.clone();
        self.progress_for(&me).asks
    }

    /// Does what `engine/slots/dirty.rs` does for one slot. Returns whether the checkpoint has
    /// records.
    fn copy(&mut self, disk: &mut Disk, checkpoint: &Checkpoint) -> bool {
        let unwritten = self.unwritten.take();
        disk.x = unwritten.or(disk.x);
        if self.removal == Removal::Dropped {
            self.removal = Removal::Held(checkpoint.number);
        }
        let removes =
            matches!(self.removal, Removal::Held(number) if number <= checkpoint.released);
        if removes {
            (disk.x, self.removal) = (None, Removal::None);
        }
        removes || unwritten.is_some()
    }

    fn carry_out(&mut self, disk: &mut Disk, effect: Effect) {
        match effect {
            Effect::Read => self.read(disk),
            Effect::Restore {
                has_disk,
                has_previous,
                has_memory,
                ..
            } => self.restore(has_disk, has_previous, has_memory),
            Effect::Clear {
                manifest,
                sets_aside,
            } => {
                self.to_clear = Some(Clear {
                    manifest,
                    sets_aside,
                })
            }
            Effect::Checkpoint(_) => self.disks.handle(self.now, Input::NotWritten),
            Effect::Recorded(_) => self.is_recorded = true,
            Effect::Purged(_) => self.is_purged = true,
            Effect::Durable(is_durable) => {
                (self.durable_wait, self.is_durable) = (None, is_durable)
            }
            Effect::Stalled => {}
            Effect::AwaitDrained | Effect::End(_) => unreachable!("nobody tells a node to stop"),
        }
    }

    fn read(&mut self, disk: &mut Disk) {
        if !self.is_full {
            self.clear(disk);
        }
        // A replacement that a full disk has refused counts as done.
        let mut read = disk.clone();
        if let Some(clear) = self.to_clear.clone() {
            read.replace(clear);
            read.has_failed_checkpoint = true;
        }
        (self.recovered, self.recovered_previous) = (read.x, read.previous.map(|(_, x)| x));
        let found = Some(Box::new(read.found()));
        self.disks.handle(self.now, Input::Read(found));
    }

    /// Does what `engine/slots/recovered.rs` does for one slot.
    fn restore(&mut self, has_disk: bool, has_previous: bool, has_memory: bool) {
        let previous = self.recovered_previous.take().filter(|_| has_previous);
        let memory = self.x.filter(|_| has_memory);
        self.x = self.recovered.take().filter(|_| has_disk);
        (self.unwritten, self.removal) = (None, Removal::None);
        self.keep(self.x.max(previous).max(memory));
    }

    fn clear(&mut self, disk: &mut Disk) {
        if let Some(clear) = self.to_clear.take() {
            disk.replace(clear);
        }
    }
}

/// The checkpoint that the rules request at that time. They have no other effects left by then.
fn checkpoint_of(disks: &mut Durability, now: Millis, view: &View) -> Option<Box<Checkpoint>> {
    let mut effects = Vec::new();
    disks.drive(now, view, &mut effects);
    effects.into_iter().find_map(|effect| match effect {
        Effect::Checkpoint(checkpoint) => Some(checkpoint),
        _ => None,
    })
}
