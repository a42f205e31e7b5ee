//! One node: the shipped [`Durability`], and a store that has only its manifest. The records of the
//! actor are in `actor.rs`.

use std::hash::{Hash, Hasher};

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::durability::{
    Durability, Effect, Input, Manifest, StoreInfo, StoreSummary,
};
use statekeeper_protocol::types::{Member, Millis, NodeId, StoreId};
use statekeeper_protocol::view::View;

use super::actor::Event;

/// The index of a node: 0 for a, and so on.
pub(super) type NodeIndex = usize;

/// A set of nodes, one bit each.
pub(super) type NodeSet = u8;

pub(super) const NAMES: &str = "abcdefg";

pub(super) const NODES: usize = NAMES.len();

/// After this time a regular checkpoint is due.
const DUE: Millis = Millis(400);

#[derive(Clone)]
pub(super) struct Node {
    /// The running incarnation, or else the last one.
    pub(super) me: Member,
    /// What a reader finds in the store. A store that was ever written has records of other actors.
    pub(super) store: StoreSummary,
    /// None if the node does not run.
    disks: Option<Durability>,
    /// The clock moves only when the store is written or read.
    now: Millis,
    /// The manifest of a pending [`Effect::Clear`], and whether to set the records aside.
    pub(super) to_clear: Option<(Box<Manifest>, bool)>,
    /// Whether [`Effect::Purged`] has come in the installed view.
    pub(super) is_purged: bool,
}

impl Node {
    pub(super) fn new(place: NodeIndex) -> Self {
        Self {
            me: Member {
                store: Some(StoreId(place as u64)),
                knows_outages: true,
                ..Member::new(NodeId::new(&NAMES[place..=place], 0), "")
            },
            store: StoreSummary::default(),
            disks: None,
            now: Millis(0),
            to_clear: None,
            is_purged: false,
        }
    }

    pub(super) fn start(&mut self, planted: Planted) {
        self.me.id.incarnation += 1;
        let store_info = StoreInfo::new(StoreId(self.place() as u64), self.store.clone());
        (self.disks, self.now) = (Some(Durability::new(Some(store_info), planted)), Millis(0));
    }

    pub(super) fn stop(&mut self) {
        (self.disks, self.to_clear, self.is_purged) = (None, None, false);
    }

    pub(super) fn runs(&self) -> bool {
        self.disks.is_some()
    }

    pub(super) fn disks(&self) -> &Durability {
        self.disks.as_ref().expect("the node runs")
    }

    pub(super) fn disks_mut(&mut self) -> &mut Durability {
        self.disks.as_mut().expect("the node runs")
    }

    pub(super) fn store_info(&self) -> &StoreInfo {
        self.disks().store().expect("each node has a store")
    }

    /// See [`Durability::have_all`].
    pub(super) fn have_all(&self, view: &View) -> bool {
        self.disks().have_all(self.now, view).is_some()
    }

    /// Installs a view. If the view waits, the node reads its store, and the checkpoint before that
    /// fails.
    pub(super) fn install(&mut self, view: &View, events: &mut Vec<Event>) {
        let (now, me, mut effects) = (self.now, self.me.id.clone(), Vec::new());
        self.is_purged = false;
        self.disks_mut().install(now, &me, view, &mut effects);
        self.carry_out(effects, false, events);
        if !view.waits() {
            self.disks_mut().record_losses(view.losses());
        }
        while view.waits() && self.store_info().is_read.is_none() {
            self.drive(view, false, events);
        }
    }

    /// Advances the clock until a checkpoint is due, and runs the rules. The checkpoint fails
    /// unless the node `writes`.
    pub(super) fn drive(&mut self, view: &View, writes: bool, events: &mut Vec<Event>) {
        self.now = self.now + DUE;
        let (now, mut effects) = (self.now, Vec::new());
        self.disks_mut().drive(now, view, &mut effects);
        self.carry_out(effects, writes, events);
    }

    pub(super) fn ping(&mut self, to: &mut Self) {
        let (now, later) = (self.now, to.now);
        let progress = self.disks_mut().progress_for(now, &to.me.id);
        let progress = progress.expect("each node has a store");
        to.disks_mut().hear(later, &self.me.id, progress);
    }

    fn carry_out(&mut self, effects: Vec<Effect>, writes: bool, events: &mut Vec<Event>) {
        for effect in effects {
            let answer = self.answer(effect, writes, events);
            let now = self.now;
            answer
                .into_iter()
                .for_each(|it| self.disks_mut().handle(now, it));
        }
    }

    fn answer(&mut self, effect: Effect, writes: bool, events: &mut Vec<Event>) -> Option<Input> {
        match effect {
            Effect::Read => {
                self.clear(events);
                return Some(Input::Read(Some(Box::new(self.store.clone()))));
            }
            Effect::Checkpoint(checkpoint) if writes => {
                self.clear(events);
                let written = checkpoint.written(false, false);
                self.store.manifest.clone_from(&written.manifest);
                self.store
                    .previous
                    .take_if(|_| written.manifest.supersedes_previous());
                return Some(Input::Written(Box::new(written)));
            }
            Effect::Checkpoint(_) => return Some(Input::NotWritten),
            Effect::Restore {
                has_disk,
                has_previous,
                has_memory,
                ..
            } => {
                events.push(Event::Restore {
                    place: self.place(),
                    has_disk,
                    has_previous,
                    has_memory,
                });
            }
            Effect::Clear {
                manifest,
                sets_aside,
            } => self.to_clear = Some((manifest, sets_aside)),
            Effect::Recorded(_) => {}
            Effect::Purged(_) => self.is_purged = true,
            Effect::Stalled | Effect::Durable(_) | Effect::AwaitDrained | Effect::End(_) => {
                unreachable!("no disk hangs, and no node is told to stop")
            }
        }
        None
    }

    fn clear(&mut self, events: &mut Vec<Event>) {
        let Some((manifest, sets_aside)) = self.to_clear.take() else {
            return;
        };
        let own = self.store.has_records.then_some(self.store.manifest.purged);
        let previous = own.into_iter().chain(self.store.previous).min();
        self.store = StoreSummary {
            manifest: *manifest,
            has_records: true,
            previous: previous.filter(|_| !sets_aside),
            ..StoreSummary::default()
        };
        events.push(Event::Replace {
            place: self.place(),
            sets_aside,
        });
    }

    fn place(&self) -> NodeIndex {
        index_of(&self.me.id)
    }
}

/// [`Durability`] has clocks and counters that only grow. So only what it exposes distinguishes two
/// nodes.
impl Hash for Node {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let shown = self
            .disks
            .as_ref()
            .map(|it| (it.store(), it.holds_answers()));
        (
            self.me.id.incarnation,
            &self.store,
            shown,
            &self.to_clear,
            self.is_purged,
        )
            .hash(state);
    }
}

pub(super) fn index_of(id: &NodeId) -> NodeIndex {
    usize::from(id.name.as_str().as_bytes()[0] - b'a')
}

pub(super) const fn bit(place: NodeIndex) -> NodeSet {
    1 << place
}

pub(super) fn each(places: NodeSet) -> impl Iterator<Item = NodeIndex> + Clone {
    (0..NODES).filter(move |place| places & bit(*place) != 0)
}

/// The nodes of these names.
pub(super) const fn named(names: &str) -> NodeSet {
    let (mut places, mut remainder) = (0, names.as_bytes());
    while let [name, others @ ..] = remainder {
        (places, remainder) = (places | bit((*name - b'a') as NodeIndex), others);
    }
    places
}

pub(super) fn names(places: NodeSet) -> String {
    each(places).map(|place| &NAMES[place..=place]).collect()
}
