//! One process: the two machines, the servers, and the driver between them, as the real one is.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use statekeeper::protocol::PARTS;
use statekeeper::protocol::blob::Blob;
use statekeeper::protocol::defect::Planted;
use statekeeper::protocol::engine::{Engine, Ran, Request};
use statekeeper::protocol::growing;
use statekeeper::protocol::members::{Members, Memory, Timings};
use statekeeper::protocol::part::Exchange;
use statekeeper::protocol::ring::{Known, Ring};
use statekeeper::protocol::snapshot::{Content, Snapshot};
use statekeeper::protocol::types::{ClusterId, Epoch, Key, Kind, Member, Millis, NodeId};
use statekeeper::protocol::view::View;

use super::invariants::OpId;
use super::network::{LinkId, Payload, Place};
use super::plan::Plan;

/// Most requests that wait in one part.
const PENDING_MAX: usize = 160;

/// Most frames of another line that wait for a view.
pub const EARLY_MAX: usize = 64;

/// How a server behaves, by its server type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sort {
    /// Mostly written to.
    Ledger,
    /// Mostly read.
    Board,
    /// Some calls panic, which ends the server.
    Fragile,
}

impl Sort {
    const ALL: [Self; 3] = [Self::Ledger, Self::Board, Self::Fragile];

    /// Of the key with that number.
    pub fn of(n: usize) -> Self {
        Self::ALL[n % Self::ALL.len()]
    }

    pub fn of_key(key: &Key) -> Self {
        Self::of(key.kind().0 as usize)
    }

    /// How many of a hundred calls read, and how many fail.
    pub fn habits(self) -> (u64, u64) {
        match self {
            Self::Ledger => (20, 3),
            Self::Board => (85, 1),
            Self::Fragile => (20, 15),
        }
    }
}

/// The key with that number: servers of different types have the same names.
pub fn key(n: usize) -> Key {
    let name = format!("k{}", n / Sort::ALL.len());
    Key::new(Kind(Sort::of(n) as u32), name)
}

/// The part that a key belongs to.
pub fn part_of(key: &Key) -> usize {
    (key.hash() % PARTS as u64) as usize
}

/// What a client asks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    pub key: usize,
    pub op: OpId,
    pub is_read: bool,
    /// The server fails when it handles this for the first time, and would not the next time.
    pub fails: bool,
    /// It deletes the server.
    pub deletes: bool,
}

/// What it gets: the operations that were applied, with its own; a read gets all of them, and so does the report of a
/// failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Counted {
    pub key: usize,
    pub op: OpId,
    pub is_read: bool,
    pub count: u64,
    pub log: Vec<OpId>,
    /// It was not applied.
    pub failed: bool,
}

pub fn encode<T: Serialize>(value: &T) -> Blob {
    postcard::to_stdvec(value).expect("it encodes").into()
}

pub fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> T {
    postcard::from_bytes(bytes).expect("it decodes")
}

/// A server: a list of the operations that were applied, behind the ring that recognises retries.
#[derive(Clone, Debug)]
pub struct Server {
    pub gen_: Epoch,
    pub instance: u64,
    /// Requests of its part, and of clients, by their tokens.
    pub running: VecDeque<(Option<u64>, Request)>,
    /// In which view the keepers have which version.
    pub backed_up: Option<(ClusterId, Epoch, u64)>,
    /// The version of its state, as its part will count it.
    pub ver: u64,
    ring: Ring,
    /// How many replies that remembers.
    ring_len: usize,
    log: Vec<OpId>,
    remembers: bool,
    /// Whether it remembers requests that its part has not been told of.
    is_ahead: bool,
    planted: Planted,
}

/// What a server did.
pub struct Done {
    /// The client whose request it was; none if its part gave the request.
    pub token: Option<u64>,
    pub request: Request,
    pub ran: Ran,
    /// The handler failed.
    pub failed: bool,
}

impl Server {
    pub fn start(gen_: Epoch, instance: u64, data: &Blob, ver: u64, plan: &Plan) -> Self {
        let snapshot: Snapshot = if data.is_empty() {
            Snapshot::default()
        } else {
            growing::read(data).expect("it is whole")
        };
        let state = snapshot.content.state();
        let log = state.map_or(Vec::new(), |state| decode(state));
        Self {
            gen_,
            instance,
            running: VecDeque::new(),
            backed_up: None,
            ver,
            ring: snapshot.ring,
            ring_len: plan.ring_len,
            log,
            remembers: plan.remembers,
            is_ahead: false,
            planted: plan.planted,
        }
    }

    /// Handles the oldest request. A failure of some servers is their end. `failed` has the operations that have failed.
    pub fn run(&mut self, failed: &mut BTreeSet<OpId>) -> Option<Done> {
        let (token, request) = self.running.pop_front()?;
        let before = failed.len();
        let ran = self.handle(&request, failed);
        if matches!(ran, Ran::Done { data: Some(_), .. }) {
            self.ver += 1;
        }
        Some(Done {
            token,
            request,
            ran,
            failed: failed.len() > before,
        })
    }

    fn handle(&mut self, request: &Request, failed: &mut BTreeSet<OpId>) -> Ran {
        let ids = request.ids();
        match self.ring.judge(ids, self.planted) {
            Known::New => {}
            Known::Replied(reply) => {
                return Ran::Done {
                    reply: Blob::from(reply),
                    data: None,
                };
            }
            Known::Forgotten => return Ran::Unknown,
        }
        let Call {
            key,
            op,
            is_read,
            fails,
            deletes,
        } = decode(request.condemned().map_or(request.call(), |(_, call)| call));
        // The handler does not get a condemned request, and has not failed on it.
        let is_condemned = request.condemned().is_some();
        let deletes = deletes && !is_condemned;
        let failed = is_condemned || fails && failed.insert(op);
        let sees = is_read || failed;
        if deletes {
            self.log.clear();
        } else if !sees {
            self.log.push(op);
        }
        let reply = encode(&Counted {
            key,
            op,
            is_read: sees,
            count: self.log.len() as u64,
            log: if sees { self.log.clone() } else { Vec::new() },
            failed,
        });
        let has_id = ids.id.is_some() || ids.once.is_some();
        let ends = failed && !is_condemned && Sort::of(key) == Sort::Fragile;
        let is_known = match self.remembers {
            true => has_id || ends && self.is_ahead,
            false => failed && has_id,
        };
        if sees && !is_known {
            return Ran::Done { reply, data: None };
        }
        self.ring.remember(ids, &reply, self.ring_len);
        self.is_ahead = self.remembers && sees && ids.once.is_none() && !ends;
        if self.is_ahead {
            return Ran::Done { reply, data: None };
        }
        let data = Some(self.snapshot(deletes));
        Ran::Done { reply, data }
    }

    /// What the server remembers and its part has not been told of, with the version that this belongs to.
    pub fn last_words(&self) -> Option<(u64, Blob)> {
        let is_deleted = self.log.is_empty();
        self.is_ahead.then(|| (self.ver, self.snapshot(is_deleted)))
    }

    fn snapshot(&self, deletes: bool) -> Blob {
        let snapshot = Snapshot {
            content: match deletes {
                true => Content::Nothing,
                false => Content::State(encode(&self.log)),
            },
            ring: self.ring.clone(),
            ..Snapshot::default()
        };
        let mut written = Vec::new();
        growing::write(&snapshot, &mut written).expect("it has a form");
        written.into()
    }
}

/// How far the parts are with the barrier of `epoch`: one bit each.
#[derive(Clone, Copy, Debug, Default)]
pub struct Barrier {
    pub epoch: Epoch,
    pub sent: u32,
    pub complete: u32,
}

/// All parts, one bit each.
pub const ALL: u32 = (1 << PARTS) - 1;

/// How a leave goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leaving {
    No,
    /// Parts that are not quiet yet, one bit each.
    Quiescing(u32),
    Asked,
}

/// A process.
#[derive(Debug)]
pub struct Process {
    pub number: u64,
    pub place: Place,
    pub members: Members,
    pub parts: Vec<Engine>,
    /// Whose parts they are: a part hears later than its node that a life is over.
    pub lives: Vec<NodeId>,
    /// The process's own clock: an offset and a rate in thousandths.
    clock: (u64, u64),
    /// How long an item takes from one server of the node to another.
    pub latency: u64,
    /// When the last item arrives that one server of the node gave to another.
    pub passed: u64,
    pub barrier: Barrier,
    pub was_leased: bool,
    pub unleased_since: Option<u64>,
    pub links: BTreeMap<NodeId, LinkId>,
    pub dialling: BTreeSet<Place>,
    pub servers: BTreeMap<(usize, Key), Server>,
    pub instances: u64,
    /// By part: what waits for its peers.
    pub exchanges: Vec<Exchange>,
    /// Parts that are about to send.
    pub sending: BTreeSet<usize>,
    /// Who was shown or asked for a view since the last tick of the part.
    pub told: BTreeSet<(usize, NodeId)>,
    pub early: Vec<(usize, NodeId, Payload)>,
    pub paused_until: u64,
    pub leaving: Leaving,
    /// The operator has seen that it refuses to answer after a possible loss.
    pub is_noticed: bool,
    /// It ends before it does so many more things, whatever they are.
    pub doom: Option<u32>,
}

impl Process {
    pub fn new(
        number: u64,
        me: Member,
        place: Place,
        memory: &Memory,
        plan: &Plan,
        seed: u64,
        clock: (u64, u64),
    ) -> Self {
        let backups = plan.backups;
        let mut members = Members::new(
            me.clone(),
            ClusterId(seed ^ 0xc105),
            Timings::default(),
            backups,
            seed,
        );
        members.plant(plan.planted);
        let members = members
            .with_on_possible_loss(plan.on_possible_loss)
            .with_begin(if plan.by_number { plan.nodes } else { 0 })
            .with_absence(plan.absence)
            .with_memory(memory);
        let parts = parts(&me.id, members.view(), plan);
        let barrier = Barrier {
            epoch: members.view().epoch,
            ..Barrier::default()
        };
        Self {
            number,
            place,
            members,
            lives: vec![me.id.clone(); parts.len()],
            parts,
            clock,
            latency: seed % 3,
            passed: 0,
            barrier,
            was_leased: false,
            unleased_since: None,
            links: BTreeMap::new(),
            dialling: BTreeSet::new(),
            servers: BTreeMap::new(),
            instances: 0,
            exchanges: vec![Exchange::default(); PARTS],
            sending: BTreeSet::new(),
            told: BTreeSet::new(),
            early: Vec::new(),
            paused_until: 0,
            leaving: Leaving::No,
            is_noticed: false,
            doom: None,
        }
    }

    /// The process's own clock.
    pub fn clock(&self, now: u64) -> Millis {
        Millis(self.clock.0 + now * self.clock.1 / 1_000)
    }

    pub fn is_leased(&self, now: u64) -> bool {
        self.clock(now) < self.members.leased_until()
    }

    /// Whether a part may answer: the lease is of one view, which the part may not have heard of yet.
    pub fn may_answer(&self, now: u64, part: usize) -> bool {
        let (mine, of_part) = (self.members.view(), self.parts[part].view());
        self.is_leased(now) && (mine.cluster, mine.epoch) == (of_part.cluster, of_part.epoch)
    }

    /// Whether the server may answer by itself from its state.
    pub fn server_may_answer(&self, now: u64, server: &Server) -> bool {
        let mine = self.members.view();
        self.is_leased(now) && server.backed_up == Some((mine.cluster, mine.epoch, server.ver))
    }

    pub fn id(&self) -> &NodeId {
        &self.members.me().id
    }

    /// A new identity: everything of the old one is gone.
    pub fn renew(&mut self, index: usize, me: NodeId, view: &View, plan: &Plan) -> Engine {
        let fresh = parts(&me, view, plan).swap_remove(index);
        self.lives[index] = me;
        std::mem::replace(&mut self.parts[index], fresh)
    }

    /// Whether every part has the node's view and its complete barrier.
    pub fn is_whole(&self) -> bool {
        let view = self.members.view();
        self.parts
            .iter()
            .all(|part| part.view() == view && part.is_complete())
    }

    /// Whether every part has said `Done` of that view.
    pub fn has_synced(&self, view: &View) -> bool {
        self.parts
            .iter()
            .all(|part| part.view() == view && part.done_sent())
    }
}

fn parts(me: &NodeId, view: &View, plan: &Plan) -> Vec<Engine> {
    let part = |n| {
        let mut part = Engine::new(
            me.clone(),
            view.clone(),
            plan.backups,
            PENDING_MAX,
            n as u16,
        )
        .with_blanks_for(plan.blanks_for);
        part.plant(plan.planted);
        part.sweep_at_once(plan.swept_at_once);
        part.large_from(plan.large_from);
        part
    };
    (0..PARTS).map(part).collect()
}
