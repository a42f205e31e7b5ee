//! Drives the state machines as the runtime does: feeds them inputs, simulates their actors, and
//! carries out their effects.

use std::collections::VecDeque;
use std::iter::from_fn;
use std::sync::Arc;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::{BarrierProgress, CallAnswer, Engine, Msg, Ran, Request};
use statekeeper_protocol::membership::{self, Members, MembershipRecord, Status};
use statekeeper_protocol::shard::{Deadline, Effect, Input, Leased, OpenLinks, Settings, Shard};
use statekeeper_protocol::types::{ClusterId, Epoch, Member, NodeId, RequestId};

use super::world::*;
use crate::hashing::Shared;
use crate::loose;
use crate::trail::Mark;

/// Where the answers to clients come from that one step of a shard gives.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answers {
    /// The node is the owner.
    Own,
    /// The node is the keeper, and passes the owner's reply on.
    Delegated,
    /// Another node has sent the reply, which is in the ledger already.
    Relayed,
}

impl Cfg {
    /// Starts a process, in a view of its own.
    pub fn start(&self, w: &mut World, at: Place) {
        let before = (w.incarnations[at] > 0).then_some(w.incarnations[at]);
        w.incarnations[at] = NodeId::next_incarnation(1, before, self.planted);
        let me = member(at, w.incarnations[at]);
        let cluster = ClusterId(at as u64 * 100 + w.incarnations[at] + w.now.0);
        let mut members = Members::new(me.clone(), cluster, TIMINGS, 1, at as u64);
        members.plant(self.planted);
        let mut memory = MembershipRecord::default();
        if self.files {
            memory = w.files[at].as_deref().cloned().unwrap_or_default();
        }
        if self.listed {
            memory
                .known
                .extend((0..PLACES).map(|place| member(place, 0)));
        }
        let members = members.with_memory(&memory);
        let settings = Settings {
            index: 1,
            waiting_max: 100,
            offered_from: self.offers.then_some(0),
            planted: self.planted,
            ..Settings::default()
        };
        let node = Node {
            shard: Shard::new(me.id, members.view().clone(), settings),
            members,
            asked: Default::default(),
        };
        w.nodes[at] = Some(Arc::new(node));
        self.members(w, at, membership::Input::Tick);
    }

    pub fn members(&self, w: &mut World, at: Place, input: membership::Input) {
        let now = w.now;
        let Some(node) = w.nodes[at].as_mut().map(Arc::make_mut) else {
            return;
        };
        let (me, had) = (
            node.members.me().id.clone(),
            node.members.leased_until() > now,
        );
        let mut out = Vec::new();
        node.members.handle(now, input, &mut out);
        for effect in out {
            match effect {
                membership::Effect::Send { to, msg } => {
                    w.observe(&msg);
                    w.send(&me, &to, false, Item::Control(msg));
                }
                // These nodes have no stores.
                membership::Effect::Disk(_) => {}
                membership::Effect::Install(view) => {
                    w.decided(&view);
                    w.post(&me, true, Item::Install(view));
                }
                membership::Effect::Lease { until } => {
                    if !had && until > now {
                        w.post(&me, true, Item::Leased);
                    }
                }
                membership::Effect::Dial { name, addr: _ } => {
                    self.dial(w, at, place_of(&name));
                }
                membership::Effect::Identify { name, addr: _ } => {
                    let other = place_of(&name);
                    let is_partitioned = w.is_partitioned(at) || w.is_partitioned(other);
                    let peer = w.node(other).map(|n| n.members.me().clone());
                    if let Some(peer) = peer.filter(|_| !is_partitioned) {
                        self.members(w, at, membership::Input::Answered { called: name, peer });
                    }
                }
                membership::Effect::Hangup(peer) => w.hang_up(&me, &peer),
                membership::Effect::Rejoin(now_me) => self.rejoin(w, at, &me, &now_me),
                membership::Effect::Answer { .. }
                | membership::Effect::Bootstrapped { former: None } => {}
                membership::Effect::Bootstrapped { former: Some(_) }
                | membership::Effect::PossibleLoss { .. } => w.report_loss(),
                membership::Effect::Remember(memory) => {
                    w.files[at] = Some(Shared::new(memory));
                }
                membership::Effect::Refused { .. }
                | membership::Effect::ProbeDisk
                | membership::Effect::DiskMismatch(_) => {
                    w.ledger.violated.insert(checks::UNBROKEN);
                }
                membership::Effect::Left => {
                    w.ledger.left = true;
                    w.end(at);
                    return;
                }
            }
        }
    }

    fn dial(&self, w: &mut World, at: Place, other: Place) {
        if w.node(other).is_some() {
            w.connect(at, other);
        } else if w.incarnations[other] > 0 && !w.is_partitioned(at) {
            // Its host refuses the connection.
            let Member { id, addr, .. } = member(other, w.incarnations[other]);
            let refused = membership::Input::DialRefused {
                name: id.name,
                addr,
            };
            self.members(w, at, refused);
        }
    }

    /// Ends an incarnation: its connections and its state are gone.
    fn rejoin(&self, w: &mut World, at: Place, old: &NodeId, me: &Member) {
        w.ledger.rejoined = true;
        w.lossy = true;
        w.disturbed = w.ticks;
        w.incarnations[at] = me.id.incarnation;
        w.unlink(old, false);
        let Some(node) = w.node(at) else { return };
        let view = node.members.view().clone();
        w.post(&me.id, true, Item::Reset(view));
    }

    /// Gives the shard one input.
    pub fn shard(&self, w: &mut World, at: Place, input: Input) {
        self.drive(w, at, Answers::Own, |shard, lease| {
            shard.handle(lease, input)
        });
    }

    /// Runs one step of the shard and of its actor, which handles each request at once.
    fn drive(
        &self,
        w: &mut World,
        at: Place,
        answers: Answers,
        step: impl FnOnce(&mut Shard, Leased),
    ) {
        let mut given = VecDeque::from(w.step_shard(at, answers, step));
        while let Some(node) = w.node(at) {
            let input = if let Some((gen_, request)) = given.pop_front() {
                let Some(ran) = run(node.engine(), gen_, &request) else {
                    continue;
                };
                Input::Ran {
                    key: key(),
                    gen_,
                    ran,
                    direct: None,
                }
            } else if node.shard.next_deadline() == Deadline::Now {
                Input::Repair
            } else {
                return;
            };
            given.extend(w.step_shard(at, Answers::Own, |shard, lease| shard.handle(lease, input)));
        }
    }

    /// Delivers an item in flight.
    pub fn deliver(&self, w: &mut World, lane: &Lane, item: Item) {
        let (at, from) = (place(&lane.to), lane.from.clone());
        if w.running(&lane.to).is_none() {
            return;
        }
        match item {
            Item::Up(peer) => {
                let (id, to) = (peer.id.clone(), place(&peer.id));
                self.members(w, at, membership::Input::LinkUp(peer));
                if w.dialled.remove(&(at, to)) {
                    let connect = membership::Input::Connect { peer: id, token: 0 };
                    self.members(w, at, connect);
                }
                self.shard(w, at, Input::LinkUp);
            }
            Item::Down { refused } => {
                self.members(
                    w,
                    at,
                    membership::Input::LinkDown {
                        peer: from,
                        refused,
                    },
                );
            }
            Item::Control(msg) => self.members(w, at, membership::Input::Message { from, msg }),
            Item::Shard(cluster, epoch, msg) => {
                w.trail.record(&msg);
                let answers = match msg {
                    Msg::Delegate(_) => Answers::Delegated,
                    Msg::Reply { .. } | Msg::KeeperReply { .. } | Msg::CachedReply { .. } => {
                        Answers::Relayed
                    }
                    _ => Answers::Own,
                };
                self.drive(w, at, answers, |shard, lease| {
                    loose::take_in(shard, lease, &from, cluster, epoch, msg);
                });
            }
            Item::Install(view) => {
                let left = Vec::new();
                self.shard(w, at, Input::Install { view, left });
            }
            Item::Reset(view) => {
                let me = lane.to.clone();
                self.shard(w, at, Input::Reset { me, view });
            }
            Item::Leased => self.shard(w, at, Input::Leased),
            Item::Progress(epoch, complete) => {
                self.members(w, at, membership::Input::Synced { epoch, complete });
                if complete {
                    self.shard(w, at, Input::Synced(epoch));
                }
            }
        }
    }

    /// Advances time by one tick.
    pub fn tick(&self, w: &mut World) {
        w.now = w.now + TICK;
        w.ticks += 1;
        w.fresh = true;
        w.held.clear();
        w.partition = w.partition.filter(|(_, until)| *until > w.now);
        for at in 0..PLACES {
            self.members(w, at, membership::Input::Tick);
            // Only timers need the wall clock, and this actor sets none.
            self.shard(w, at, Input::Tick { now_ms: 0 });
            let status = w.node(at).map(|n| n.members.status(w.now));
            if matches!(status, Some(Status::Alone | Status::Suspended)) {
                self.shard(w, at, Input::Refuse);
            }
        }
        // Clients whose request failed or was lost retry on the next node.
        for (op, (asked, _)) in w.ledger.open.clone() {
            let lost = asked.is_none_or(|at| {
                w.node(at)
                    .is_none_or(|n| n.asked.values().all(|o| *o != op))
            });
            let last = asked.unwrap_or(w.now.0 as usize / 100 % PLACES);
            let next = (1..=PLACES)
                .map(|i| (last + i) % PLACES)
                .find(|p| w.node(*p).is_some());
            if let (true, Some(at)) = (lost, next) {
                self.request(w, at, op, true);
            }
        }
    }

    /// Passivates the node's actor, as after an idle timeout.
    pub fn passivate(&self, w: &mut World, at: Place) {
        let Some(node) = w.node(at) else { return };
        let (view, me) = (node.engine().view(), &node.members.me().id);
        // This owner has no answers outstanding, so another node may answer next in this epoch.
        let (of, me) = ((view.cluster, view.epoch), me.clone());
        if let Some(gen_) = node.engine().owns(&key()) {
            if w.ledger.ackers.get(&of) == Some(&me) {
                w.ledger.ackers.remove(&of);
            }
            self.shard(
                w,
                at,
                Input::Passivate {
                    key: key(),
                    gen_,
                    snapshot: None,
                },
            );
        }
    }

    pub fn request(&self, w: &mut World, at: Place, op: u8, again: bool) {
        let acked = w.ledger.acked.clone();
        w.ledger.open.entry(op).or_insert((None, acked)).0 = Some(at);
        let token = w.now.0 * 10 + u64::from(op);
        if let Some(node) = w.nodes[at].as_mut() {
            Arc::make_mut(node).asked.insert(token, op);
        }
        let request = Request {
            id: Some(RequestId(op.into())),
            payload: Blob::from(&[op]),
            again,
            once: false,
            ..Request::default()
        };
        self.shard(
            w,
            at,
            Input::Call {
                token,
                key: key(),
                request,
                is_inside: false,
            },
        );
    }
}

/// Simulates the actor, whose state is the list of the operations that it has applied.
fn run(engine: &Engine, gen_: Epoch, request: &Request) -> Option<Ran> {
    let (_, _, data) = engine.owned_state(&key()).filter(|(of, ..)| *of == gen_)?;
    let op = request.payload[0];
    let known = request.id.is_some() && data.contains(&op);
    let mut state = data.to_vec();
    if !known {
        state.push(op);
    }
    let reply = [&[op], &state[..]].concat().into();
    let data = (!known).then(|| state.into());
    Some(Ran::Done { reply, data })
}

impl World {
    /// Runs one step of a shard, sends its messages, and carries out its effects. Returns the
    /// requests for its actor.
    fn step_shard(
        &mut self,
        at: Place,
        answers: Answers,
        step: impl FnOnce(&mut Shard, Leased),
    ) -> Vec<(Epoch, Request)> {
        let mut given = Vec::new();
        let Some(Node { members, shard, .. }) = self.nodes[at].as_mut().map(Arc::make_mut) else {
            return given;
        };
        step(
            shard,
            Leased::of(members.view(), members.leased_until() > self.now),
        );
        // The age of a hint would distinguish otherwise equal states. `model/shard/mod.rs` checks
        // the hints that a shard learns.
        shard.set_hint(&key(), None);
        let (me, view) = (members.me().id.clone(), shard.engine().view());
        let (line, epoch) = (view.cluster, view.epoch);
        let effects: Vec<Effect> = from_fn(|| shard.next_effect()).collect();
        for (to, msg) in loose::take_out(shard, &mut OpenLinks) {
            match &msg {
                Msg::Reply {
                    answer: CallAnswer::Reply(reply),
                    ..
                } => {
                    self.answers_as_owner(at);
                    self.acknowledged(reply);
                }
                Msg::Delegate(_) => self.answers_as_owner(at),
                Msg::KeeperReply { reply, .. } | Msg::CachedReply { reply, .. } => {
                    self.acknowledged(reply)
                }
                _ => {}
            }
            self.send(&me, &to, true, Item::Shard(line, epoch, msg));
        }
        for effect in effects {
            match effect {
                Effect::Run { gen_, request, .. } => {
                    self.trail.mark_if(request.is_on_probation, Mark::Probation);
                    given.push((gen_, request));
                }
                Effect::Answer { token, answer } => {
                    if let CallAnswer::Reply(reply) = &answer
                        && answers != Answers::Relayed
                    {
                        if answers == Answers::Own {
                            self.answers_as_owner(at);
                        }
                        self.acknowledged(reply);
                    }
                    self.client_hears(at, token, &answer);
                }
                Effect::ShowView(peer) => {
                    let view = self.node(at).map(|n| n.engine().view().clone());
                    if let Some(view) = view.filter(|v| v.members.len() > 1) {
                        let asked = Epoch(0);
                        let msg = membership::Msg::ViewIs { view, asked };
                        self.send(&me, &peer, false, Item::Control(msg));
                    }
                }
                Effect::WantView(peer) => {
                    let msg = membership::Msg::ViewWanted { epoch: Epoch(0) };
                    self.send(&me, &peer, false, Item::Control(msg));
                }
                Effect::Progress(epoch, progress) => {
                    let complete = progress == BarrierProgress::Complete;
                    self.post(&me, false, Item::Progress(epoch, complete));
                }
                Effect::Broken(_) | Effect::Refused { .. } => {
                    self.ledger.violated.insert(checks::UNBROKEN);
                }
                Effect::Start { .. }
                | Effect::Stop { .. }
                | Effect::Readable { .. }
                | Effect::Stateless { .. }
                | Effect::Found { .. }
                | Effect::Changed(_)
                | Effect::Listed { .. }
                | Effect::FrameTimedOut(_)
                | Effect::WantCheckpoint
                | Effect::WantCommit
                | Effect::Renew(_)
                | Effect::TurnOver(_) => {}
                Effect::Cast(_)
                | Effect::Load(..)
                | Effect::Lost(_)
                | Effect::CastsDropped(_)
                | Effect::BackedUp { .. }
                | Effect::NotBackedUp { .. } => unreachable!("this actor calls nobody"),
            }
        }
        given
    }

    /// Connects two nodes, unless they are connected already.
    pub fn connect(&mut self, a: Place, b: Place) {
        let (Some(x), Some(y)) = (self.node(a), self.node(b)) else {
            return;
        };
        let (x, y) = (x.members.me().clone(), y.members.me().clone());
        let partitioned = self.is_partitioned(a) || self.is_partitioned(b);
        if a == b || partitioned || !self.links.insert((x.id.clone(), y.id.clone())) {
            return;
        }
        self.links.insert((y.id.clone(), x.id.clone()));
        self.send(&x.id, &y.id, false, Item::Up(x.clone()));
        self.send(&y.id, &x.id, false, Item::Up(y.clone()));
    }

    pub fn send(&mut self, from: &NodeId, to: &NodeId, of_shards: bool, item: Item) {
        if self.links.contains(&(from.clone(), to.clone())) {
            let lane = Lane {
                from: from.clone(),
                to: to.clone(),
                of_shards,
            };
            self.wire.push((lane, item));
        }
    }

    /// Sends an item between the membership and the shard of one node.
    pub fn post(&mut self, me: &NodeId, of_shards: bool, item: Item) {
        let lane = Lane {
            from: me.clone(),
            to: me.clone(),
            of_shards,
        };
        self.wire.push((lane, item));
    }

    /// Closes a connection. Messages in flight on it are lost.
    pub fn hang_up(&mut self, me: &NodeId, peer: &NodeId) {
        if !self.links.contains(&(me.clone(), peer.clone())) {
            return;
        }
        self.wire.retain(|(lane, _)| {
            (&lane.from, &lane.to) != (me, peer) && (&lane.from, &lane.to) != (peer, me)
        });
        self.send(me, peer, false, Item::Down { refused: false });
        self.send(peer, me, false, Item::Down { refused: false });
        self.links.remove(&(me.clone(), peer.clone()));
        self.links.remove(&(peer.clone(), me.clone()));
    }

    /// Closes all connections of an incarnation. Messages that it has already sent still arrive.
    pub fn unlink(&mut self, id: &NodeId, refused: bool) {
        let peers: Vec<NodeId> = self
            .links
            .iter()
            .filter(|(a, _)| a == id)
            .map(|(_, b)| b.clone())
            .collect();
        for peer in peers {
            self.send(id, &peer, false, Item::Down { refused });
            self.links.remove(&(id.clone(), peer.clone()));
            self.links.remove(&(peer, id.clone()));
        }
    }

    /// Ends the process at `at`.
    pub fn end(&mut self, at: Place) {
        let Some(node) = self.nodes[at].take() else {
            return;
        };
        self.unlink(&node.members.me().id.clone(), true);
        self.disturbed = self.ticks;
    }
}
