//! The simulated network. Normally a connection is ordered and reliable in each of its lanes, until
//! it closes and loses whatever was in flight. Across a partition nothing arrives, neither messages
//! nor the notice that the connection has closed.
//!
//! In a lossy network, single messages of both the shards and the membership are lost, duplicated
//! or reordered. The state machines must tolerate that: they rely on a connection only for the
//! identity of the sender.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use statekeeper_protocol::engine::{Copied, Msg};
use statekeeper_protocol::membership;
use statekeeper_protocol::shard::{FRAME_BYTES, FrameHead, FrameMessage, FrameWriter};
use statekeeper_protocol::types::{ClusterId, Key, NodeId, NodeName};

use statekeeper_harness::rng::Rng;

/// The address of a process.
pub type Place = usize;

/// The name of each incarnation at this place.
pub fn name_at(place: Place) -> NodeName {
    NodeName::new(format!("n{place}@h"))
}

/// Identifies a connection.
pub type LinkId = u64;

/// The content of a network message.
#[derive(Clone, Debug)]
pub enum Payload {
    Control(membership::Msg),
    Frame(Frame),
}

/// What a shard sends to the same shard on another node.
#[derive(Clone, Debug)]
pub struct Frame {
    pub shard: usize,
    pub cluster: ClusterId,
    pub head: FrameHead,
    pub page: Page,
}

impl Payload {
    /// Messages of one lane stay in order.
    fn lane(&self) -> usize {
        match self {
            Self::Control(_) => 0,
            Self::Frame(frame) => 1 + frame.shard,
        }
    }
}

/// The messages of a frame. A few fill it, so that a shard often needs several frames.
#[derive(Clone, Debug, Default)]
pub struct Page(pub Vec<Msg>);

/// How many messages fill a frame.
const PAGE: usize = 6;

impl FrameWriter for Page {
    fn push(&mut self, msg: &Msg) {
        self.0.push(msg.clone());
    }

    fn copy(&mut self, key: &Key, copied: Copied<'_>) {
        self.0.push(copied.to_msg(key.clone()));
    }

    fn len(&self) -> usize {
        self.0.len() * FRAME_BYTES / PAGE
    }
}

impl Page {
    /// What the receiver reads.
    pub fn read(&self) -> impl Iterator<Item = Result<FrameMessage<'_>, String>> {
        self.0.iter().map(|msg| Ok(msg.into()))
    }
}

/// The network conditions: delay, loss, duplication and reordering of single messages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Conditions {
    /// The longest delay of a message, in milliseconds.
    pub delay_max: u64,
    /// How many of a thousand messages are lost, and how many are duplicated.
    lost: u64,
    doubled: u64,
    /// Whether messages are reordered.
    reordered: bool,
}

impl Conditions {
    pub const RELIABLE: Self = Self {
        delay_max: 5,
        lost: 0,
        doubled: 0,
        reordered: false,
    };

    pub fn lossy(rng: &mut Rng) -> Self {
        Self {
            delay_max: rng.pick(&[5, 30, 150]).unwrap_or_default(),
            lost: rng.pick(&[0, 5, 30, 100]).unwrap_or_default(),
            doubled: rng.pick(&[0, 20, 200]).unwrap_or_default(),
            reordered: rng.percent(70),
        }
    }
}

/// One end of a connection.
#[derive(Clone, Debug)]
pub struct End {
    pub place: Place,
    /// The number of the process. Another one may listen at the same place later.
    pub process: u64,
    pub id: NodeId,
}

#[derive(Debug)]
struct Link {
    ends: [End; 2],
    /// By receiving end and lane: when the last message arrives.
    last: BTreeMap<(usize, usize), u64>,
    /// By receiving end: the messages held up by a partition, in order.
    stalled: [VecDeque<Payload>; 2],
}

/// A message that arrives.
#[derive(Clone, Debug)]
pub struct Arrival {
    pub link: LinkId,
    /// Which end receives it.
    pub end: usize,
    pub payload: Payload,
}

/// All connections.
#[derive(Debug)]
pub struct Network {
    links: BTreeMap<LinkId, Link>,
    next: LinkId,
    /// The directed pairs of places that are partitioned.
    partitions: BTreeSet<(Place, Place)>,
    pub conditions: Conditions,
    /// When the last message sent so far arrives, not counting duplicates.
    busy_until: u64,
}

impl Network {
    pub fn new() -> Self {
        Self {
            links: BTreeMap::new(),
            next: 1,
            partitions: BTreeSet::new(),
            conditions: Conditions::RELIABLE,
            busy_until: 0,
        }
    }

    pub fn is_partitioned(&self, from: Place, to: Place) -> bool {
        self.partitions.contains(&(from, to))
    }

    /// Whether the two places reach each other.
    pub fn is_open(&self, a: Place, b: Place) -> bool {
        !self.is_partitioned(a, b) && !self.is_partitioned(b, a)
    }

    pub fn is_whole(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Whether each message arrives promptly, with no slow one ahead of it.
    pub fn is_quiescent(&self, now: u64) -> bool {
        self.is_whole()
            && self.conditions == Conditions::RELIABLE
            && self.busy_until <= now + Conditions::RELIABLE.delay_max
    }

    /// Whether a connection is still open.
    pub fn has(&self, link: LinkId) -> bool {
        self.links.contains_key(&link)
    }

    pub fn partition(&mut self, from: Place, to: Place) {
        self.partitions.insert((from, to));
    }

    /// Heals a partition. Returns the messages that it held up, which arrive now.
    pub fn heal(&mut self, from: Place, to: Place) -> Vec<Arrival> {
        self.partitions.remove(&(from, to));
        let mut freed = Vec::new();
        for (id, link) in &mut self.links {
            for end in 0..2 {
                if (link.ends[1 - end].place, link.ends[end].place) == (from, to) {
                    let held = std::mem::take(&mut link.stalled[end]);
                    freed.extend(held.into_iter().map(|payload| Arrival {
                        link: *id,
                        end,
                        payload,
                    }));
                }
            }
        }
        freed
    }

    pub fn partitions(&self) -> Vec<(Place, Place)> {
        self.partitions.iter().copied().collect()
    }

    pub fn connect(&mut self, a: End, b: End) -> LinkId {
        let id = self.next;
        self.next += 1;
        let stalled = [VecDeque::new(), VecDeque::new()];
        self.links.insert(
            id,
            Link {
                ends: [a, b],
                last: BTreeMap::new(),
                stalled,
            },
        );
        id
    }

    /// Closes a connection. Returns its ends, if it was open.
    pub fn close(&mut self, id: LinkId) -> Option<[End; 2]> {
        self.links.remove(&id).map(|link| link.ends)
    }

    /// The connections of a process.
    pub fn of(&self, process: u64) -> Vec<LinkId> {
        let mine = |link: &Link| link.ends.iter().any(|end| end.process == process);
        self.links
            .iter()
            .filter(|(_, link)| mine(link))
            .map(|(id, _)| *id)
            .collect()
    }

    pub fn all(&self) -> Vec<LinkId> {
        self.links.keys().copied().collect()
    }

    /// The connection between two processes, if there is one.
    pub fn joins(&self, a: u64, b: u64) -> Option<LinkId> {
        let both = |link: &Link| {
            let [x, y] = &link.ends;
            (x.process, y.process) == (a, b) || (x.process, y.process) == (b, a)
        };
        self.links
            .iter()
            .find(|(_, link)| both(link))
            .map(|(id, _)| *id)
    }

    /// Sends a message of that process. Returns the arrival of the message and of its duplicate, if
    /// any. Nothing arrives if the connection is closed.
    pub fn send(
        &mut self,
        now: u64,
        id: LinkId,
        process: u64,
        payload: Payload,
        rng: &mut Rng,
    ) -> [Option<(u64, Arrival)>; 2] {
        let Some(link) = self.links.get_mut(&id) else {
            return [None, None];
        };
        let Conditions {
            delay_max,
            lost,
            doubled,
            reordered,
        } = self.conditions;
        if lost > 0 && rng.between(0, 1_000) < lost {
            return [None, None];
        }
        let end = usize::from(link.ends[0].process == process);
        let arrival = |payload| Arrival {
            link: id,
            end,
            payload,
        };
        let duplicate = (doubled > 0 && rng.between(0, 1_000) < doubled)
            .then(|| (now + 1 + rng.between(0, 1_000), arrival(payload.clone())));
        let mut at = now + 1 + rng.between(0, delay_max);
        if !reordered {
            let last = link.last.entry((end, payload.lane())).or_default();
            at = at.max(*last);
            *last = at;
        }
        self.busy_until = self.busy_until.max(at);
        [Some((at, arrival(payload))), duplicate]
    }

    /// A message reaches its end. Returns receiver, sender and payload, or None if it is lost or
    /// held up.
    pub fn arrive(&mut self, arrival: Arrival) -> Option<(End, NodeId, Payload)> {
        let Arrival { link, end, payload } = arrival;
        let link = self.links.get_mut(&link)?;
        let (to, from) = (&link.ends[end], &link.ends[1 - end]);
        if self.partitions.contains(&(from.place, to.place)) || !link.stalled[end].is_empty() {
            link.stalled[end].push_back(payload);
            return None;
        }
        Some((to.clone(), from.id.clone(), payload))
    }
}
