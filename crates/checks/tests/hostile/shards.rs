//! Three nodes with one shard each on a randomized network. Their valid traffic is the source of
//! the hostile messages.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::fmt::Debug;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::{BarrierProgress, CallAnswer, Msg, Ran, Request};
use statekeeper_protocol::shard::{
    Deadline, Effect, FrameAck, FrameHead, Input, KeptCopies, Leased, Settings, Shard, ShardFrame,
};
use statekeeper_protocol::types::{
    ActorKind, ClusterId, Epoch, Key, Member, NodeId, RequestId, StoreId,
};
use statekeeper_protocol::view::View;

use super::coverage::Coverage;
use super::disk::Disk;
use super::mutate;
use statekeeper_harness::rng::Rng;

/// Limits small enough to be reached all the time.
const PENDING_MAX: usize = 64;
pub(crate) const BYTES_MAX: usize = 64 * 1024;
/// No valid step has more effects than this, and a hostile one must not either.
const EFFECTS_MAX: usize = 20_000;
/// How many frames are kept as material for attacks.
const HEARD_MAX: usize = 200;
/// The most rounds of message delivery before a recovering cluster must be quiescent.
const ROUNDS_MAX: usize = 400;

/// No timer is due at that time.
const TICK: Input = Input::Tick { now_ms: 0 };

/// A frame in flight.
#[derive(Clone, Debug, PartialEq)]
struct Packet {
    from: NodeId,
    to: NodeId,
    cluster: ClusterId,
    head: FrameHead,
    messages: Vec<Msg>,
}

/// What a hostile peer does to one node.
pub(crate) struct Attack {
    to: usize,
    from: NodeId,
    cluster: ClusterId,
    epoch: Epoch,
    /// The number of the frame.
    number: u64,
    /// The frame that it acknowledges, and the exceptions.
    taken: Option<(u64, Vec<u32>)>,
    msg: Msg,
    times: u32,
}

struct Node {
    id: NodeId,
    shard: Shard,
    disk: Disk,
    leased: bool,
    /// The mailbox of each actor, oldest request first. An actor that is down has none.
    actors: BTreeMap<Key, (Epoch, VecDeque<Request>)>,
    /// Requests without an answer.
    open: BTreeMap<u64, Key>,
}

pub(crate) struct World {
    pub(crate) rng: Rng,
    nodes: Vec<Node>,
    pub(crate) keys: Vec<Key>,
    net: Vec<Packet>,
    /// A sample of the frames sent, from which hostile messages are made.
    heard: Vec<Packet>,
    view: View,
    tokens: u64,
    /// The settings of all shards, apart from their index.
    settings: Settings,
    pub(crate) coverage: Coverage,
    /// How often messages were refused as invalid, by reason.
    pub(crate) refused: BTreeMap<String, u64>,
    /// How many requests got which kind of answer.
    pub(crate) answers: BTreeMap<&'static str, u64>,
}

fn id(n: usize, incarnation: u64) -> NodeId {
    NodeId::new(format!("node{n}@h"), incarnation)
}

fn member(id: &NodeId, settings: &Settings) -> Member {
    let store = StoreId(xxhash_rust::xxh3::xxh3_64(id.name.as_str().as_bytes()));
    Member {
        store: settings.has_disk.then_some(store),
        ..Member::new(id.clone(), "h:1")
    }
}

fn shard(me: &NodeId, view: View, settings: Settings) -> Shard {
    let index = me.incarnation as u16;
    Shard::new(me.clone(), view, Settings { index, ..settings })
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let settings = Settings {
            waiting_max: PENDING_MAX,
            bytes_max: BYTES_MAX,
            has_disk: rng.percent(50),
            large_from: rng.percent(50).then_some(0),
            offered_from: rng.percent(50).then_some(0),
            ..Settings::default()
        };
        let first = View {
            members: (0..3).map(|n| member(&id(n, 1), &settings)).collect(),
            ..View::alone(ClusterId(1), member(&id(0, 1), &settings))
        };
        let node = |n: usize| Node {
            id: id(n, 1),
            shard: shard(&id(n, 1), first.clone(), settings.clone()),
            disk: Disk::default(),
            leased: true,
            actors: BTreeMap::new(),
            open: BTreeMap::new(),
        };
        Self {
            rng,
            settings: settings.clone(),
            coverage: Coverage::default(),
            nodes: (0..3).map(node).collect(),
            keys: (0..5)
                .map(|n| Key::new(ActorKind(1), format!("key{n}")))
                .collect(),
            net: Vec::new(),
            heard: Vec::new(),
            view: first,
            tokens: 0,
            refused: BTreeMap::new(),
            answers: BTreeMap::new(),
        }
    }

    /// Takes one random step of anything that can happen in a cluster.
    pub(crate) fn random_step(&mut self) {
        let n = self.rng.between(0, 3) as usize;
        if self.rng.percent(20) {
            self.write_disk(n);
        }
        match self.rng.between(0, 100) {
            0..25 => self.ask(n),
            25..60 => self.deliver(),
            60..80 => self.run(n),
            80..84 => self.step(n, TICK),
            84..87 => self.cancel(n),
            87..89 => {
                self.tokens += 1;
                let (token, key) = (self.tokens, self.key());
                self.nodes[n].open.insert(token, key.clone());
                self.step(n, Input::Locate { token, key });
            }
            89..91 => self.crash(n),
            91 => {
                let key = self.key();
                if let Some(gen_) = self.nodes[n].shard.engine().owns(&key) {
                    if self.rng.percent(50) {
                        let to = self.nodes[(n + 1) % 3].id.clone();
                        self.step(
                            n,
                            Input::Move {
                                key: key.clone(),
                                gen_,
                                to,
                            },
                        );
                    }
                    self.step(
                        n,
                        Input::Passivate {
                            key,
                            gen_,
                            snapshot: None,
                        },
                    );
                }
            }
            92 => {
                self.nodes[n].leased = self.rng.percent(70);
                self.step(n, Input::Leased);
            }
            93 => {
                let peer = self.nodes[self.rng.between(0, 3) as usize].id.clone();
                self.step(n, Input::LinkDown(peer));
                self.step(n, Input::LinkUp);
            }
            94 => self.step(n, Input::Refuse),
            95 => drop(self.net.pop()),
            96..98 => {
                let again = self.rng.pick(&self.net);
                self.net.extend(again);
            }
            98 => self.change_view(),
            _ => self.install(n),
        }
    }

    /// A message that no correct node sends, at least not now, to this receiver, or this often.
    pub(crate) fn attack(&mut self) -> Option<Attack> {
        let heard = self.rng.pick(&self.heard)?;
        let mut nodes: Vec<NodeId> = self.nodes.iter().map(|node| node.id.clone()).collect();
        nodes.extend([id(0, 9), id(7, 1), heard.from.clone()]);
        let msg = self.rng.pick(&heard.messages)?;
        let msg = mutate::message(&mut self.rng, &msg, &self.keys, &nodes)?;
        let to = self.rng.between(0, 3) as usize;
        let now = self.nodes[to].shard.engine().epoch().0;
        let epoch = match self.rng.between(0, 4) {
            0 => mutate::number(&mut self.rng, now),
            1 => heard.head.epoch.0,
            _ => now,
        };
        let from = if self.rng.percent(70) {
            self.rng.pick(&nodes)?
        } else {
            heard.from
        };
        let times = if self.rng.percent(1) { 500 } else { 1 };
        let acknowledged = mutate::number(&mut self.rng, heard.head.number);
        let except = (0..self.rng.between(0, 3))
            .map(|at| mutate::number(&mut self.rng, at) as u32)
            .collect();
        Some(Attack {
            to,
            from,
            cluster: ClusterId(if self.rng.percent(3) { 2 } else { 1 }),
            epoch: Epoch(epoch),
            number: mutate::number(&mut self.rng, heard.head.number),
            taken: self.rng.percent(20).then_some((acknowledged, except)),
            msg,
            times,
        })
    }

    /// Delivers the attack.
    pub(crate) fn deliver_attack(&mut self, attack: &Attack) {
        let ack = attack.taken.clone().map(|(number, except)| FrameAck {
            is_backlogged: number.is_multiple_of(2),
            number,
            copies: KeptCopies::Kept { except },
        });
        let packet = Packet {
            from: attack.from.clone(),
            to: self.nodes[attack.to].id.clone(),
            cluster: attack.cluster,
            head: FrameHead {
                epoch: attack.epoch,
                number: attack.number,
                ack,
            },
            messages: vec![attack.msg.clone()],
        };
        (0..attack.times).for_each(|_| self.receive(&packet));
    }

    fn key(&mut self) -> Key {
        self.rng.pick(&self.keys.clone()).expect("there are keys")
    }

    /// A client makes a call. Some calls are large enough to fill the shard quickly.
    fn ask(&mut self, n: usize) {
        self.tokens += 1;
        let (token, key) = (self.tokens, self.key());
        let length = if self.rng.percent(10) { 9_000 } else { 20 };
        let id = self.rng.percent(50).then(|| RequestId(u128::from(token)));
        let request = Request {
            id,
            payload: Blob::from(vec![7; length]),
            is_durable: self.rng.percent(30),
            ..Request::default()
        };
        self.nodes[n].open.insert(token, key.clone());
        self.step(
            n,
            Input::Call {
                token,
                key,
                request,
                is_inside: false,
            },
        );
    }

    fn cancel(&mut self, n: usize) {
        let open: Vec<u64> = self.nodes[n].open.keys().copied().collect();
        let Some(token) = self.rng.pick(&open) else {
            return;
        };
        let key = self.nodes[n].open.remove(&token).expect("it is open");
        self.step(n, Input::Cancel { key, token });
    }

    fn deliver(&mut self) {
        if self.net.is_empty() {
            return;
        }
        let at = self.rng.between(0, self.net.len() as u64) as usize;
        let packet = self.net.remove(at);
        self.receive(&packet);
    }

    fn receive(&mut self, packet: &Packet) {
        // A connection is bound to two incarnations.
        let Some(n) = self.nodes.iter().position(|node| node.id == packet.to) else {
            return;
        };
        let frame = ShardFrame {
            from: &packet.from,
            cluster: packet.cluster,
            head: packet.head.clone(),
            messages: packet.messages.iter().map(|msg| Ok(msg.into())),
        };
        let lease = self.lease(n);
        let Ok(()) = self.nodes[n]
            .shard
            .receive_frame::<Infallible>(lease, frame);
        self.follow_up(n, packet);
    }

    /// An actor handles its oldest request.
    fn run(&mut self, n: usize) {
        let busy: Vec<Key> = self.nodes[n]
            .actors
            .iter()
            .filter(|(_, (_, given))| !given.is_empty())
            .map(|(key, _)| key.clone())
            .collect();
        let Some(key) = self.rng.pick(&busy) else {
            return;
        };
        let (gen_, given) = self.nodes[n].actors.get_mut(&key).expect("it is there");
        let gen_ = *gen_;
        given.pop_front();
        let ran = match self.rng.between(0, 10) {
            0 => Ran::Unknown,
            2..5 => Ran::Done {
                reply: Blob::from(vec![1; 8_000]),
                data: None,
            },
            _ => Ran::Done {
                reply: Blob::from(b"5"),
                data: Some(Blob::from(vec![1; 100])),
            },
        };
        self.step(
            n,
            Input::Ran {
                key,
                gen_,
                ran,
                direct: None,
            },
        );
    }

    fn write_disk(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if self.settings.has_disk
            && let Some(written) = node.disk.step(&mut node.shard, node.id.incarnation)
        {
            self.step(n, written);
            let epoch = self.nodes[n].shard.engine().view().epoch;
            self.step(n, Input::Recorded(epoch));
        }
    }

    fn crash(&mut self, n: usize) {
        let up: Vec<Key> = self.nodes[n].actors.keys().cloned().collect();
        let Some(key) = self.rng.pick(&up) else {
            return;
        };
        let Some((gen_, _)) = self.nodes[n].actors.remove(&key) else {
            return;
        };
        let again = self.rng.percent(50);
        self.step(
            n,
            Input::Exited {
                key: key.clone(),
                gen_,
                again,
            },
        );
        if again {
            self.step(n, Input::Restart { key, gen_ });
        }
    }

    /// Either one node is lost with all its data, or the missing node joins if all copies are in
    /// place.
    fn change_view(&mut self) {
        let n = self.rng.between(0, 3) as usize;
        let absent = (0..3).find(|n| !self.view.contains(&self.nodes[*n].id));
        match absent {
            Some(absent) => {
                let newcomer = member(&self.nodes[absent].id, &self.settings);
                if self.is_synced() {
                    self.view = self.view.next(&[], Some(&newcomer), &[]);
                }
            }
            None => {
                let lost = self.nodes[n].id.clone();
                self.view = self.view.next(std::slice::from_ref(&lost), None, &[]);
                let me = id(n, lost.incarnation + 1);
                let alone = View::alone(
                    ClusterId(1_000 + lost.incarnation),
                    member(&me, &self.settings),
                );
                let node = Node {
                    shard: shard(&me, alone, self.settings.clone()),
                    id: me,
                    disk: Disk::default(),
                    leased: true,
                    actors: BTreeMap::new(),
                    open: BTreeMap::new(),
                };
                self.nodes[n] = node;
            }
        }
        let first = (0..3).find(|n| self.view.contains(&self.nodes[*n].id));
        self.install(first.expect("a view has members"));
    }

    fn is_synced(&self) -> bool {
        self.nodes
            .iter()
            .filter(|node| self.view.contains(&node.id))
            .all(|node| {
                node.shard.engine().epoch() == self.view.epoch && node.shard.engine().is_complete()
            })
    }

    fn install(&mut self, n: usize) {
        let (view, left) = (self.view.clone(), Vec::new());
        if *self.nodes[n].shard.engine().view() != view {
            self.step(n, Input::Install { view, left });
        }
    }

    fn lease(&self, n: usize) -> Leased {
        Leased::of(self.nodes[n].shard.engine().view(), self.nodes[n].leased)
    }

    fn step(&mut self, n: usize, input: Input) {
        let lease = self.lease(n);
        self.nodes[n].shard.handle(lease, input.clone());
        self.follow_up(n, &input);
    }

    /// Carries out a shard's effects after a step. Whatever the `cause`, the shard must not panic,
    /// fail its audit, or exceed its limits.
    fn follow_up(&mut self, n: usize, cause: &dyn Debug) {
        let Node { id, shard, .. } = &mut self.nodes[n];
        if let Err(wrong) = shard.engine().audit() {
            panic!("wrong: {wrong}, after {cause:?}");
        }
        let effects: Vec<Effect> = std::iter::from_fn(|| shard.next_effect()).collect();
        let (mut messages, mut packets, mut count) = (Vec::new(), Vec::new(), effects.len());
        while let Some((to, head)) = shard.next_frame(&mut self.coverage, &mut messages) {
            count += messages.len();
            messages.iter().for_each(|msg| self.coverage.sent(msg));
            packets.push(Packet {
                from: id.clone(),
                to: to.clone(),
                cluster: shard.engine().view().cluster,
                head,
                messages: std::mem::take(&mut messages),
            });
        }
        assert!(count <= EFFECTS_MAX, "{count} effects of {cause:?}");
        packets.into_iter().for_each(|packet| self.send(packet));
        let synced = effects.iter().find_map(|effect| match effect {
            Effect::Progress(epoch, BarrierProgress::Complete) => Some(Input::Synced(*epoch)),
            _ => None,
        });
        effects.into_iter().for_each(|it| self.effect(n, it));
        let repair =
            (self.nodes[n].shard.next_deadline() == Deadline::Now).then_some(Input::Repair);
        synced
            .into_iter()
            .chain(repair)
            .for_each(|it| self.step(n, it));
    }

    fn effect(&mut self, n: usize, effect: Effect) {
        let node = &mut self.nodes[n];
        match effect {
            Effect::Start { key, gen_, .. } => {
                node.actors.insert(key, (gen_, VecDeque::new()));
            }
            Effect::Run { key, gen_, request } => {
                if let Some((of, given)) = node.actors.get_mut(&key)
                    && *of == gen_
                {
                    given.push_back(request);
                }
            }
            Effect::Stop { key, .. } => {
                node.actors.remove(&key);
            }
            Effect::Answer { token, answer } => {
                let kind = match answer {
                    CallAnswer::Reply(_) => "reply",
                    CallAnswer::Overloaded => "overloaded",
                    CallAnswer::Leaving => "leaving",
                    CallAnswer::NotServing => "not serving",
                    CallAnswer::Full => "full",
                    CallAnswer::Unavailable => "unavailable",
                    CallAnswer::DiskFailed => "disk failed",
                    CallAnswer::Refused => "refused",
                    CallAnswer::NotHosted => "not hosted",
                    CallAnswer::Unknown => "unknown",
                    CallAnswer::Quarantined(_) => "quarantined",
                    CallAnswer::Elsewhere(_) => panic!("no client gets this"),
                };
                *self.answers.entry(kind).or_default() += 1;
                node.open.remove(&token);
            }
            Effect::Found { token, .. } => {
                node.open.remove(&token);
            }
            Effect::Refused { reason, .. } => *self.refused.entry(reason).or_default() += 1,
            Effect::Broken(invariant) => panic!("broken: {invariant}"),
            // These nodes have no membership, and their actors make no calls.
            _ => {}
        }
    }

    fn send(&mut self, packet: Packet) {
        // Frames beyond the network's capacity are lost.
        if self.net.len() >= 1_000 {
            return;
        }
        if !packet.messages.is_empty() {
            if self.heard.len() == HEARD_MAX {
                self.heard
                    .swap_remove(self.rng.between(0, HEARD_MAX as u64) as usize);
            }
            self.heard.push(packet.clone());
        }
        self.net.push(packet);
    }

    /// Ends all faults, and runs until every request is answered.
    pub(crate) fn recover(&mut self) {
        for node in &mut self.nodes {
            node.leased = true;
        }
        for _ in 0..ROUNDS_MAX {
            if self.view.members.len() < 3 {
                self.change_view();
            }
            for n in 0..3 {
                self.install(n);
                self.step(n, TICK);
                self.write_disk(n);
                while self.nodes[n]
                    .actors
                    .values()
                    .any(|(_, given)| !given.is_empty())
                {
                    self.run(n);
                }
            }
            while !self.net.is_empty() {
                self.deliver();
            }
            if self.view.members.len() == 3 && self.is_released().is_ok() {
                break;
            }
        }
    }

    /// Checks that no request is pending and no bytes are held.
    pub(crate) fn is_released(&self) -> Result<(), String> {
        for node in &self.nodes {
            let held = node.shard.engine().held_bytes();
            if held > 0 || !node.open.is_empty() {
                return Err(format!("{held} bytes for {:?}", node.open));
            }
        }
        Ok(())
    }
}
