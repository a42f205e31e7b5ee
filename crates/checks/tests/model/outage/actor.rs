//! The copies of one actor in the memories and the stores, and what clients may see of it. The
//! shipped [`Proof`] decides when it waits.

use std::fmt;

use statekeeper_protocol::engine::Proof;
use statekeeper_protocol::types::{Epoch, Key};

use super::node::{NAMES, NODES, NodeIndex, NodeSet, bit, each};
use super::search::Situation;

/// A broken promise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Violation {
    /// A client reads a state that is older than an acknowledged one.
    StaleRead,
    /// `init` runs for an actor that has a state.
    Lost,
    /// A deleted actor is back.
    Revived,
    /// The actor waits, although its owner or all its witnesses are left.
    WaitsNeedlessly,
    /// Some keys wait or a loss is reported for ever, although all stores come back.
    Stuck,
}

/// What a step of the cluster does to each actor.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Stop(NodeSet),
    /// The members install a view that does not wait. `is_clean`: whether all of them were purged
    /// in the view before.
    Install {
        is_clean: bool,
    },
    Barrier,
    /// The store takes what the memory has. If it `removes`, it also drops what the memory has
    /// dropped.
    Write {
        place: NodeIndex,
        removes: bool,
        keeps_previous: bool,
    },
    Replace {
        place: NodeIndex,
        sets_aside: bool,
    },
    Restore {
        place: NodeIndex,
        has_disk: bool,
        has_previous: bool,
        has_memory: bool,
    },
    /// An operator abandons the keys that wait.
    AcceptLoss,
}

/// What happens to one actor alone. A call names the owner, which activates the actor unless it is
/// active.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Call {
    Change(NodeIndex),
    Delete(NodeIndex),
    Passivate,
}

/// What the actor depends on in one state of the cluster.
pub(super) struct Setting<'a> {
    pub(super) key: &'a Key,
    pub(super) proof: &'a Proof,
    pub(super) epoch: Epoch,
    /// The first two members of the key's ranking. The first is its home.
    pub(super) top: [NodeIndex; 2],
    pub(super) is_synced: bool,
    /// The members that answer clients.
    pub(super) serving: NodeSet,
    /// The members whose stores take records.
    pub(super) writable: NodeSet,
    /// The first epochs of the outages in any view or manifest.
    pub(super) outages: &'a [Epoch],
}

/// One copy. The greater one has the later version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    gen_: Epoch,
    ver: u8,
    /// The number of the change that has made this state. None in a tombstone.
    state: Option<u8>,
}

/// The GC stage of the tombstone: see `engine/slots/tombstones.rs`.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Tombstone {
    #[default]
    Unmarked,
    /// It existed when the view was installed.
    Marked,
    /// The barrier of the view drops it.
    Due,
}

#[derive(Clone, Default)]
pub(super) struct Actor {
    memories: [Option<Record>; NODES],
    stores: [Option<Record>; NODES],
    previous: [Option<Record>; NODES],
    /// What a former owner has dropped after a passivation, until its store removes that: see
    /// `engine/slots/retained.rs`.
    retained: [Option<Record>; NODES],
    owner: Option<NodeIndex>,
    tombstone: Tombstone,
    /// The last state that was acknowledged. None if the actor was deleted, or has never existed.
    acknowledged: Option<u8>,
    changes: u8,
    /// How many changes and deletions may still happen.
    pub(super) calls: u8,
    /// The homes since the last complete barrier, and whether one of them has stopped.
    witnesses: NodeSet,
    lacks_witness: bool,
    /// Whether a view came when neither the witnesses nor an owner were left.
    may_wait: bool,
    /// Whether an operator has abandoned the actor. No promise holds after that.
    pub(super) is_abandoned: bool,
}

impl Actor {
    pub(super) fn new(at: &Setting<'_>) -> Self {
        Self {
            witnesses: bit(at.top[0]),
            ..Self::default()
        }
    }

    /// Judges what a client would find.
    pub(super) fn judge(&self, at: &Setting<'_>) -> Result<(), Violation> {
        if at.serving == 0 {
            return Ok(());
        }
        if self.waits(at) {
            return self
                .may_wait
                .then_some(())
                .ok_or(Violation::WaitsNeedlessly);
        }
        match (self.latest().and_then(|it| it.state), self.acknowledged) {
            (seen, acknowledged) if seen == acknowledged => Ok(()),
            (None, _) => Err(Violation::Lost),
            (_, None) => Err(Violation::Revived),
            _ => Err(Violation::StaleRead),
        }
    }

    /// The situation of the actor, if the cluster serves during an outage.
    pub(super) fn situation(&self, at: &Setting<'_>) -> Option<Situation> {
        if at.serving == 0 || at.proof.is_needless() || self.changes == 0 {
            return None;
        }
        Some(match (self.waits(at), self.acknowledged) {
            (true, _) => Situation::KeyWaits,
            (false, Some(_)) => Situation::KeyServed,
            (false, None) => Situation::DeletionServed,
        })
    }

    /// The actor after that call. None if the call cannot be made.
    pub(super) fn after_call(&self, at: &Setting<'_>, call: Call) -> Option<Self> {
        let (owner, state) = match call {
            Call::Passivate if self.owner.is_none() || !at.is_synced => return None,
            Call::Passivate => return Some(self.clone().passivated(at)),
            Call::Delete(_) if self.acknowledged.is_none() => return None,
            Call::Delete(owner) => (owner, None),
            Call::Change(owner) => (owner, Some(self.changes)),
        };
        let holders = bit(owner) | bit(at.keeper_of(owner));
        let is_possible = self.calls > 0 && holders & !(at.serving & at.writable) == 0;
        if !is_possible || self.owner.is_some_and(|it| it != owner) || self.waits(at) {
            return None;
        }
        let (latest, mut next) = (self.latest(), self.clone());
        let own = latest.filter(|_| self.owner.is_some());
        let record = Some(Record {
            gen_: own.map_or(at.epoch, |it| it.gen_),
            ver: latest.map_or(0, |it| it.ver + 1),
            state,
        });
        each(holders).for_each(|it| (next.memories[it], next.stores[it]) = (record, record));
        (next.acknowledged, next.tombstone) = (state, Tombstone::Unmarked);
        (next.calls, next.changes) = (self.calls - 1, self.changes + 1);
        next.owner = state.map(|_| owner);
        Some(if state.is_none() && at.is_synced {
            next.passivated(at)
        } else {
            next
        })
    }

    /// Takes an event of a step that leads from the setting `before` to `at`.
    pub(super) fn take(&mut self, event: Event, before: &Setting<'_>, at: &Setting<'_>) {
        match event {
            Event::Stop(places) => {
                each(places).for_each(|it| (self.memories[it], self.retained[it]) = (None, None));
                self.owner.take_if(|it| places & bit(*it) != 0);
                self.lacks_witness |= places & self.witnesses != 0;
            }
            Event::Install { is_clean } => self.install(at, is_clean),
            Event::Barrier => self.barrier(at),
            Event::Write {
                place,
                removes,
                keeps_previous,
            } => {
                self.stores[place] =
                    self.memories[place].or(self.stores[place].filter(|_| !removes));
                self.previous[place].take_if(|_| !keeps_previous);
                self.retained[place].take_if(|_| removes);
            }
            Event::Replace { place, sets_aside } => {
                let all = self.stores[place].take().max(self.previous[place]);
                self.previous[place] = all.filter(|_| !sets_aside);
            }
            Event::Restore {
                place,
                has_disk,
                has_previous,
                has_memory,
            } => {
                let own = self.stores[place].filter(|_| has_disk);
                let read = own.max(self.previous[place].filter(|_| has_previous));
                self.memories[place] = read.max(self.memories[place].filter(|_| has_memory));
                (self.owner, self.retained[place], self.tombstone) = Default::default();
            }
            Event::AcceptLoss => self.is_abandoned = self.waits(before),
        }
    }

    /// Equivalent actors have the same fingerprint. Versions are reduced to their order, and to the
    /// outages that they follow.
    pub(super) fn fingerprint(&self, at: &Setting<'_>, cluster: u32) -> u128 {
        let records = [self.memories, self.stores, self.previous, self.retained];
        let records = records.as_flattened();
        let mut sorted = Vec::with_capacity(8);
        for record in records.iter().flatten() {
            if let Err(at) = sorted.binary_search(record) {
                sorted.insert(at, *record);
            }
        }
        let mut bytes = Vec::with_capacity(64);
        bytes.extend_from_slice(&cluster.to_le_bytes());
        for record in records {
            bytes.push(record.map_or(0, |it| 1 + sorted.partition_point(|less| *less < it) as u8));
        }
        for record in &sorted {
            let outages = at.outages.partition_point(|since| *since <= record.gen_);
            let is_current = record.state == self.acknowledged;
            bytes.extend_from_slice(&[
                outages as u8,
                is_current.into(),
                record.state.is_some().into(),
            ]);
        }
        bytes.extend_from_slice(&[
            self.owner.map_or(0, bit),
            self.tombstone as u8,
            self.acknowledged.is_some().into(),
            self.calls,
            self.witnesses,
            self.lacks_witness.into(),
            self.may_wait.into(),
        ]);
        xxhash_rust::xxh3::xxh3_128(&bytes)
    }

    /// The copy of the owner, or else the latest of all members. The home finds that before it
    /// answers.
    fn latest(&self) -> Option<Record> {
        match self.owner {
            Some(owner) => self.memories[owner],
            None => self.memories.iter().flatten().max().copied(),
        }
    }

    fn waits(&self, at: &Setting<'_>) -> bool {
        !at.proof.is_needless() && at.proof.is_lacking(at.key, self.latest().map(|it| it.gen_))
    }

    /// Moves the latest copy to the first two members. The store of an owner beside them removes it
    /// later.
    fn passivated(mut self, at: &Setting<'_>) -> Self {
        let record = self.latest().map(|it| Record {
            ver: it.ver + 1,
            ..it
        });
        for place in (0..NODES).filter(|it| self.memories[*it].is_some() && !at.top.contains(it)) {
            self.retained[place] = record;
        }
        (self.memories, self.owner) = Default::default();
        for place in at.top {
            self.memories[place] = record;
        }
        self
    }

    fn install(&mut self, at: &Setting<'_>, is_clean: bool) {
        self.witnesses |= bit(at.top[0]);
        self.may_wait |= self.lacks_witness && self.owner.is_none();
        // This is what `Slots::prove_owned` does.
        if let Some(owner) = self.owner.filter(|_| self.waits(at)) {
            self.memories[owner] = self.latest().map(|it| Record {
                gen_: at.epoch,
                ..it
            });
            self.owner = None;
        }
        for (memory, retained) in self.memories.iter_mut().zip(&mut self.retained) {
            let lacking = retained.take_if(|it| at.proof.is_lacking(at.key, Some(it.gen_)));
            *memory = memory.or(lacking);
        }
        self.tombstone = match self.latest().is_some_and(|it| it.state.is_none()) {
            true if is_clean && self.tombstone == Tombstone::Marked => Tombstone::Due,
            true => Tombstone::Marked,
            false => Tombstone::Unmarked,
        };
    }

    /// Puts the copies in place, and drops those of other members. A member among the first two
    /// that is no keeper keeps what it has.
    fn barrier(&mut self, at: &Setting<'_>) {
        let latest = self.latest().filter(|_| self.tombstone != Tombstone::Due);
        let before = std::mem::take(&mut self.memories);
        for place in at.top {
            self.memories[place] = if self.owner.is_some() {
                before[place]
            } else {
                latest
            };
        }
        if let Some(owner) = self.owner {
            (self.memories[owner], self.memories[at.keeper_of(owner)]) = (latest, latest);
        }
        (self.witnesses, self.lacks_witness) = (bit(at.top[0]), false);
        self.may_wait = self.may_wait && self.waits(at);
    }
}

impl Setting<'_> {
    fn keeper_of(&self, owner: NodeIndex) -> NodeIndex {
        self.top[usize::from(self.top[0] == owner)]
    }
}

/// Shows the change that each node has in its memory, its store and its previous stores. A
/// tombstone is an x.
impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, name) in NAMES.chars().enumerate() {
            let mark = if self.owner == Some(place) { '*' } else { ':' };
            write!(f, " {name}{mark}")?;
            for records in [&self.memories, &self.stores, &self.previous] {
                let show = |it: Record| it.state.map_or('x', |state| char::from(b'0' + state));
                write!(f, "{}", records[place].map_or('.', show))?;
            }
        }
        Ok(())
    }
}
