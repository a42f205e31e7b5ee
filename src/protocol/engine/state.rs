//! Everything that a part knows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::super::defect::{Defect, Planted};
use super::super::placement::Placement;
use super::super::ring::Issuer;
use super::super::types::{Epoch, Key, Kind, NodeId, NodeName};
use super::super::view::View;
use super::books::Books;
use super::effect::Effect;
use super::messages::{Msg, Page};
use super::slots::{Origin, Own, Pending, Slot, Stamp};
use super::store::index::Index;
use super::store::lagging::Lagging;
use super::store::table::Table;
use super::store::timers::Timers;

/// The most messages of a later epoch that wait for their view, and the most keys that this home asks all members about.
/// Further messages and claims are dropped, and their senders send them again.
pub(super) const PARKED_MAX: usize = 4_096;

/// Messages of a later epoch may use `bytes_max / PARKED_SHARE` bytes, so that they keep no request out.
pub(super) const PARKED_SHARE: usize = 4;

/// Of a state with so many bytes, only what has changed goes to a keeper.
const LARGE: usize = 16 * 1024;

/// How many places one step of a sweep looks at.
const SWEPT_AT_ONCE: usize = 512;

/// Requests for a key that this node does not own yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Wanted {
    pub(super) pending: VecDeque<Pending>,
    pub(super) claimed_at: u64,
    /// How many servers had been put to rest here when the first of these requests came.
    pub(super) rests: u64,
}

/// A request of a client of this node that another node handles.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Forwarded {
    pub(super) to: NodeId,
    pub(super) key: Key,
    pub(super) pending: Pending,
    pub(super) sent_at: u64,
    /// The nodes that died with it: see `suspects`.
    pub(super) dead: Vec<NodeName>,
    /// Whether `to` may have received it. Not if the connection was down whenever we sent it.
    pub(super) has_left: bool,
}

/// The requests of this node's clients that were with a node when it died: see `suspects`. They count as waiting requests, whose
/// number is limited.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Suspects {
    /// Those that have not left yet.
    pub(super) waiting: VecDeque<Suspect>,
    /// Whether all copies are in place in this view.
    pub(super) is_calm: bool,
    /// The one that left last. None once it is answered.
    pub(super) trial: Option<Trial>,
    /// The tick when the first one left. None once no other waits.
    pub(super) since: Option<u64>,
    /// The nodes that are not in this view because they handed over and left.
    pub(super) left: Vec<NodeId>,
    /// The latest losses of members, the oldest first.
    pub(super) losses: VecDeque<Loss>,
}

/// The loss of a member. Further losses before the barrier belong to the same one: no suspect has left in between.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Loss {
    pub(super) name: NodeName,
    /// When `timers` noticed the loss, in milliseconds since 1970.
    pub(super) noticed: Option<u64>,
}

/// The suspect that left last.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Trial {
    pub(super) key: Key,
    /// The token under which it was forwarded.
    pub(super) token: u64,
    /// The tick when it left.
    pub(super) since: u64,
}

/// A request that was with a node when it died.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Suspect {
    pub(super) key: Key,
    pub(super) pending: Pending,
    /// The nodes that died with it.
    pub(super) dead: Vec<NodeName>,
}

impl Suspects {
    /// Has a request wait for its turn.
    pub(super) fn add(&mut self, suspect: Suspect) {
        self.waiting.push_back(suspect);
    }

    /// Whether a request for `key` waits, or has just left and `is_awaited` under its token. No answer ends the trial of a request
    /// whose client gave up.
    pub(super) fn has(&self, key: &Key, is_awaited: impl Fn(u64) -> bool) -> bool {
        let trial = self.trial.iter().filter(|trial| is_awaited(trial.token));
        let trial = trial.map(|trial| &trial.key);
        let mut keys = self.waiting.iter().map(|suspect| &suspect.key).chain(trial);
        keys.any(|of| of == key)
    }

    /// Takes out the request of a client that gave up.
    pub(super) fn withdraw(&mut self, token: u64) -> Option<Pending> {
        let is_it = |suspect: &Suspect| suspect.pending.origin == Origin::Local(token);
        let at = self.waiting.iter().position(is_it)?;
        self.waiting.remove(at).map(|suspect| suspect.pending)
    }
}

/// One part of the key space at one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Engine {
    pub(super) me: NodeId,
    pub(super) backups: usize,
    /// The most requests that wait here. Further ones are refused.
    pub(super) pending_max: usize,
    /// The most bytes of requests, replies and messages that wait here.
    pub(super) bytes_max: usize,
    /// How many keys this part may have, owned or copied, before it refuses new servers.
    pub(super) slots_max: usize,
    /// Of a state with so many bytes, only what has changed goes to a keeper.
    pub(super) large: usize,
    /// The highest version of the blanks that this node dropped while it served alone. Its epoch never ends, and a new server may not have
    /// the versions of one before.
    pub(super) dropped_at: u64,
    /// For how many ticks a blank stays at least: as long as clients may try again what they asked of the deleted server.
    pub(super) blank_for: u64,

    pub(super) view: View,
    /// The members of `view`. All records share these ids to name their owners.
    pub(super) ids: Vec<Arc<NodeId>>,
    pub(super) placement: Placement,
    /// The placement of the last barrier that this node completed, then all that were installed since. Empty if there is none.
    pub(super) lineage: Vec<Placement>,
    /// The copies that this epoch needs and that are not in place yet. After this node has sent its `Done`, only copies of
    /// servers that go to rest are left.
    pub(super) healing: Healing,
    pub(super) sweep: Sweep,
    pub(super) blanks: Blanks,
    pub(super) done_sent: bool,
    pub(super) done_from: BTreeSet<NodeId>,
    pub(super) complete: bool,

    pub(super) slots: Table<Slot>,
    pub(super) wanted: BTreeMap<Key, Wanted>,
    pub(super) forwarded: Index<Forwarded>,
    /// For the token of each local request that we forwarded: the token under which we forwarded it.
    pub(super) forwarded_as: Index<u64>,
    pub(super) suspects: Suspects,
    /// The peers whose connection has ended, until any peer is connected.
    pub(super) unlinked: BTreeSet<NodeId>,
    pub(super) locating: BTreeMap<u64, Key>,
    /// The lists of keys under way: see `census`.
    pub(super) censuses: BTreeMap<u64, Census>,
    /// Owned keys with a keeper that lacks the latest version, or with replies that only wait for the lease. A key that only
    /// the sync of this epoch waits for is in `healing` alone.
    pub(super) lagging: Lagging,
    pub(super) parked: Vec<(NodeId, Epoch, Msg)>,
    /// The keys that this node asks all members about, as a home without authority: see `inquiry`.
    pub(super) inquiries: BTreeMap<Key, Inquiry>,
    /// How many servers were put to rest here: see `rest`.
    pub(super) rests: u64,
    pub(super) timers: Timers,

    pub(super) books: Books,
    /// The bytes of `parked`.
    pub(super) parked_bytes: usize,
    pub(super) next_token: u64,
    pub(super) tick: u64,
    pub(super) quiescing: bool,
    pub(super) quiet_said: bool,
    pub(super) planted: Planted,
}

/// The copies that this epoch needs and that are not in place.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Healing {
    /// How many keys have such copies.
    pub(super) unsettled: usize,
    /// The keys whose copies were not sent yet.
    pub(super) open: Vec<Key>,
    /// The keys whose copies were sent.
    pub(super) sent: VecDeque<Key>,
}

/// The progress of the sweep that follows an install: see `sweep`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Sweep {
    /// The number of the latest install.
    pub(super) stamp: Stamp,
    /// The next place to look at; none after the last one.
    pub(super) next: Option<usize>,
    /// [`Table::moves`] when the first place was looked at.
    pub(super) moves: u32,
    /// The new members, if the barrier was complete and no active member left. Otherwise the sweep looks at every slot.
    pub(super) growth: Option<Growth>,
    /// How many places one step looks at.
    pub(super) at_once: usize,
    /// Records that do not belong here any more: dropped when the barrier is complete.
    pub(super) surplus: Vec<Key>,
}

impl Default for Sweep {
    fn default() -> Self {
        Self {
            stamp: 0,
            next: None,
            moves: 0,
            growth: None,
            at_once: SWEPT_AT_ONCE,
            surplus: Vec::new(),
        }
    }
}

/// The members that a new placement adds, if it keeps all members of the placement before.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Growth {
    /// The position of this node in the new placement.
    pub(super) me: usize,
    /// The positions of the new members.
    pub(super) new: Vec<usize>,
}

/// One inquiry: the home of a key asks all members what they have of it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Inquiry {
    /// The members that claim the key meanwhile, each with the `rests` of its claim.
    pub(super) claims: BTreeMap<NodeId, u64>,
    /// The members that have reported. The slot has the newest state that they reported.
    pub(super) heard: BTreeSet<NodeId>,
}

/// A list of keys under way.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Census {
    pub(super) kind: Kind,
    /// The lowest hash.
    pub(super) from: u64,
    /// The tick when it began.
    pub(super) since: u64,
    /// The members that have answered in this epoch.
    pub(super) heard: BTreeMap<NodeId, Page>,
}

/// A blank that was here when a view was installed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Note {
    pub(super) gen_: Epoch,
    pub(super) ver: u64,
    /// The tick of that install.
    pub(super) since: u64,
}

/// Blanks by their keys.
pub(super) type Noted = BTreeMap<Key, Note>;

/// The blanks of a part, and whether it may drop them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Blanks {
    /// The blanks that were here when this view was installed.
    pub(super) noted_now: Noted,
    /// The blanks that were here when the view before was installed, if its barrier is complete here.
    pub(super) noted_before: Noted,
    /// Whether this node has nothing left of earlier views: neither older copies nor requests.
    pub(super) clean_here: bool,
    /// Whether this node and all members that have sent their `Done` of this view have nothing left of earlier views.
    pub(super) clean_everywhere: bool,
    /// The tick when this view was installed. 0 if blanks go without a wait.
    pub(super) since: u64,
}

impl Blanks {
    /// Wipes what no later step depends on: see [`Engine::forget_history`].
    pub(super) fn forget_history(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.noted_now.is_empty() && self.noted_before.is_empty()
    }
}

impl Engine {
    /// The part number `part` of a node that is alone.
    pub fn new(me: NodeId, view: View, backups: usize, pending_max: usize, part: u16) -> Self {
        let placement = Placement::of(&view);
        Self {
            books: Books::new(Issuer::new(&me, part)),
            me,
            backups,
            pending_max,
            bytes_max: usize::MAX,
            slots_max: usize::MAX,
            large: LARGE,
            blank_for: 0,
            dropped_at: 0,
            ids: view.ids().cloned().map(Arc::new).collect(),
            view,
            lineage: vec![placement.clone()],
            placement,
            healing: Healing::default(),
            sweep: Sweep::default(),
            blanks: Blanks::default(),
            done_sent: true,
            done_from: BTreeSet::new(),
            complete: true,
            slots: Table::default(),
            wanted: BTreeMap::new(),
            forwarded: Index::default(),
            forwarded_as: Index::default(),
            suspects: Suspects::default(),
            unlinked: BTreeSet::new(),
            locating: BTreeMap::new(),
            censuses: BTreeMap::new(),
            lagging: Lagging::default(),
            parked: Vec::new(),
            inquiries: BTreeMap::new(),
            rests: 0,
            timers: Timers::default(),
            parked_bytes: 0,
            next_token: 0,
            tick: 0,
            quiescing: false,
            quiet_said: false,
            planted: Planted::NONE,
        }
    }

    /// Plants defects, which break rules on purpose. Only builds with debug assertions have any.
    #[doc(hidden)]
    pub fn plant(&mut self, planted: impl Into<Planted>) {
        self.planted = planted.into();
    }

    /// The defect that is planted, if any.
    pub(crate) fn planted(&self) -> Planted {
        self.planted
    }

    /// The shared copy of `id` that records use.
    pub(super) fn shared(&self, id: &NodeId) -> Arc<NodeId> {
        let known = self.ids.iter().find(|known| ***known == *id);
        known.cloned().unwrap_or_else(|| Arc::new(id.clone()))
    }

    pub(super) fn own(&self, key: &Key) -> Option<&Own> {
        match self.slots.get(key) {
            Some(Slot::Own(own)) => Some(own),
            Some(Slot::Rec(_)) | None => None,
        }
    }

    pub(super) fn own_mut(&mut self, key: &Key) -> Option<&mut Own> {
        match self.slots.get_mut(key) {
            Some(Slot::Own(own)) => Some(own),
            Some(Slot::Rec(_)) | None => None,
        }
    }

    /// Whether the view has at least two active members, so that there can be a backup. Without backups, one is enough.
    pub(super) fn has_enough_members(&self) -> bool {
        self.placement.len() > self.backups.min(1)
    }

    /// Whether `id` takes part in serving: it is active, in a view with enough members.
    pub(super) fn can_serve(&self, id: &NodeId) -> bool {
        self.has_enough_members() && self.placement.is_active(id)
    }

    /// The node that may own `key` when `wants` asks for it: `wants` itself, if it hosts the server type. None if no member does.
    pub(super) fn owner_for(&self, key: &Key, wants: &NodeId) -> Option<NodeId> {
        if self.placement.hosts(wants, key.kind()) || self.planted.has(Defect::AnybodyHosts) {
            return Some(wants.clone());
        }
        self.placement.first_host(key).cloned()
    }
}

impl Forwarded {
    pub(super) fn message(&self, token: u64) -> Effect {
        let msg = Msg::Forward {
            key: self.key.clone(),
            token,
            request: self.pending.request.clone(),
        };
        Effect::Send {
            to: self.to.clone(),
            msg,
        }
    }
}
