//! The driver of the machines: it feeds them, plays their servers, and carries out their effects, as the program does.

use std::collections::VecDeque;
use std::sync::Arc;

use statekeeper::protocol::blob::Blob;
use statekeeper::protocol::engine::{self, Engine, Progress, Ran, Request};
use statekeeper::protocol::members::{self, Members, Memory, Status};
use statekeeper::protocol::types::{ClusterId, Epoch, Member, NodeId, RequestId};

use super::world::*;

impl Cfg {
    /// A process starts, alone.
    pub fn start(&self, w: &mut World, at: Place) {
        let before = (w.lives[at] > 0).then_some(w.lives[at]);
        w.lives[at] = NodeId::next_incarnation(1, before, self.planted);
        let me = member(at, w.lives[at]);
        let cluster = ClusterId(at as u64 * 100 + w.lives[at] + w.now.0);
        let mut members = Members::new(me.clone(), cluster, TIMINGS, 1, at as u64);
        members.plant(self.planted);
        let mut memory = Memory::default();
        if self.files {
            memory = w.files[at].clone();
        }
        if self.listed {
            memory
                .known
                .extend((0..PLACES).map(|place| member(place, 0)));
        }
        let members = members.with_memory(&memory);
        let mut node = Node {
            engine: Engine::new(me.id.clone(), members.view().clone(), 1, 100, 1),
            members,
            asked: Default::default(),
        };
        node.engine.plant(self.planted);
        w.nodes[at] = Some(Arc::new(node));
        self.members(w, at, members::Input::Tick);
    }

    pub fn members(&self, w: &mut World, at: Place, input: members::Input) {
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
                members::Effect::Send { to, msg } => {
                    w.note(&msg);
                    w.send(&me, &to, false, Item::Control(msg));
                }
                members::Effect::Install(view) => {
                    w.decided(&view);
                    w.post(&me, true, Item::Install(view));
                }
                members::Effect::Lease { until } => {
                    if !had && until > now {
                        w.post(&me, true, Item::Leased);
                    }
                }
                members::Effect::Dial { name, addr: _ } => {
                    self.dial(w, at, place_of(&name));
                }
                members::Effect::Identify { name, addr: _ } => {
                    let other = place_of(&name);
                    let is_cut = w.is_cut(at) || w.is_cut(other);
                    let peer = w.node(other).map(|n| n.members.me().clone());
                    if let Some(peer) = peer.filter(|_| !is_cut) {
                        self.members(w, at, members::Input::Answered { called: name, peer });
                    }
                }
                members::Effect::Hangup(peer) => w.hang_up(&me, &peer),
                members::Effect::Rejoin(now_me) => self.rejoin(w, at, &me, &now_me),
                members::Effect::Answer { .. } | members::Effect::Founded { former: None } => {}
                members::Effect::Founded { former: Some(_) }
                | members::Effect::PossibleLoss { .. } => w.tell_loss(),
                members::Effect::Remember(memory) => {
                    w.files[at] = memory;
                }
                members::Effect::Refused { .. } => {
                    w.books.violated.insert(checks::UNBROKEN);
                }
                members::Effect::Left => {
                    w.books.left = true;
                    w.end(at);
                    return;
                }
            }
        }
    }

    fn dial(&self, w: &mut World, at: Place, other: Place) {
        if w.node(other).is_some() {
            w.connect(at, other);
        } else if w.lives[other] > 0 && !w.is_cut(at) {
            // Its machine says that nobody listens.
            let Member { id, addr, .. } = member(other, w.lives[other]);
            let refused = members::Input::DialRefused {
                name: id.name,
                addr,
            };
            self.members(w, at, refused);
        }
    }

    /// This life is over: its connections and its state are gone.
    fn rejoin(&self, w: &mut World, at: Place, old: &NodeId, me: &Member) {
        w.books.rejoined = true;
        w.lossy = true;
        w.disturbed = w.ticks;
        w.lives[at] = me.id.incarnation;
        w.unlink(old, false);
        let Some(node) = w.node(at) else { return };
        let view = node.members.view().clone();
        w.post(&me.id, true, Item::Dissolve(view));
    }

    /// A step of the part, and of its server, which handles each request at once.
    pub fn part(&self, w: &mut World, at: Place, input: engine::Input) {
        let mut given = VecDeque::new();
        self.part_step(w, at, input, &mut given);
        while let Some((gen_, request)) = given.pop_front() {
            if let Some(ran) = w.node(at).and_then(|n| run(&n.engine, gen_, &request)) {
                let ran = engine::Input::Ran {
                    key: key(),
                    gen_,
                    ran,
                };
                self.part_step(w, at, ran, &mut given);
            }
        }
    }

    fn part_step(
        &self,
        w: &mut World,
        at: Place,
        input: engine::Input,
        given: &mut VecDeque<(Epoch, Request)>,
    ) {
        let now = w.now;
        let Some(node) = w.nodes[at].as_mut().map(Arc::make_mut) else {
            return;
        };
        let relays = matches!(
            &input,
            engine::Input::Message {
                msg: engine::Msg::Reply { .. },
                ..
            }
        );
        let line = node.engine.view().cluster;
        let leased = node.members.leased_until() > now && node.members.view().cluster == line;
        let mut out = Vec::new();
        node.engine.handle(leased, input, &mut out);
        let (me, epoch) = (node.members.me().id.clone(), node.engine.epoch());
        for effect in out {
            match effect {
                engine::Effect::Send { to, msg } => {
                    if let (engine::Msg::Reply { answer, .. }, false) = (&msg, relays) {
                        w.answered(at, answer);
                    }
                    w.send(&me, &to, true, Item::Part(line, epoch, msg));
                }
                engine::Effect::Copy { to, key, .. } => {
                    let copied = w.node(at).and_then(|n| n.engine.copy_of(&key, &to));
                    if let Some(msg) = copied.map(|copied| copied.to_msg(key.clone())) {
                        w.send(&me, &to, true, Item::Part(line, epoch, msg));
                    }
                }
                engine::Effect::Run { gen_, request, .. } => given.push_back((gen_, request)),
                engine::Effect::Answer { token, answer } => {
                    if !relays {
                        w.answered(at, &answer);
                    }
                    w.client_hears(at, token, &answer);
                }
                engine::Effect::ShowView(peer) => {
                    let view = w.node(at).map(|n| n.engine.view().clone());
                    if let Some(view) = view.filter(|v| v.members.len() > 1) {
                        w.send(
                            &me,
                            &peer,
                            false,
                            Item::Control(members::Msg::ViewIs {
                                view,
                                asked: Epoch(0),
                            }),
                        );
                    }
                }
                engine::Effect::WantView(peer) => {
                    w.send(
                        &me,
                        &peer,
                        false,
                        Item::Control(members::Msg::ViewWanted { epoch: Epoch(0) }),
                    );
                }
                engine::Effect::Progress(epoch, progress) => {
                    let complete = progress == Progress::Complete;
                    w.post(&me, false, Item::Progress(epoch, complete));
                }
                engine::Effect::Broken(_) | engine::Effect::Refused { .. } => {
                    w.books.violated.insert(checks::UNBROKEN);
                }
                engine::Effect::Start { .. }
                | engine::Effect::Stop { .. }
                | engine::Effect::Found { .. }
                | engine::Effect::Changed(_)
                | engine::Effect::Listed { .. }
                | engine::Effect::Quiet => {}
            }
        }
    }

    /// What is under way arrives.
    pub fn deliver(&self, w: &mut World, lane: &Lane, item: Item) {
        let (at, from) = (place(&lane.to), lane.from.clone());
        if w.life(&lane.to).is_none() {
            return;
        }
        match item {
            Item::Up(peer) => {
                let (id, to) = (peer.id.clone(), place(&peer.id));
                self.members(w, at, members::Input::LinkUp(peer));
                if w.dialled.remove(&(at, to)) {
                    let connect = members::Input::Connect { peer: id, token: 0 };
                    self.members(w, at, connect);
                }
                self.part(w, at, engine::Input::Linked);
            }
            Item::Down { refused } => {
                self.members(
                    w,
                    at,
                    members::Input::LinkDown {
                        peer: from,
                        refused,
                    },
                );
            }
            Item::Control(msg) => self.members(w, at, members::Input::Message { from, msg }),
            Item::Part(cluster, epoch, msg) => {
                // A frame of another line of views is dropped; its sender sends it again.
                if w.node(at)
                    .is_some_and(|n| n.engine.view().cluster == cluster)
                {
                    self.part(w, at, engine::Input::Message { from, epoch, msg });
                }
            }
            Item::Install(view) => self.part(w, at, engine::Input::Install(view)),
            Item::Dissolve(view) => {
                let Some(node) = w.nodes[at].as_mut().map(Arc::make_mut) else {
                    return;
                };
                node.engine = Engine::new(lane.to.clone(), view, 1, 100, 1);
                node.engine.plant(self.planted);
                for op in std::mem::take(&mut node.asked).into_values() {
                    w.books.open.entry(op).and_modify(|(at, _)| *at = None);
                }
            }
            Item::Leased => self.part(w, at, engine::Input::Leased),
            Item::Progress(epoch, complete) => {
                self.members(w, at, members::Input::Synced { epoch, complete });
                if complete {
                    self.part(w, at, engine::Input::Calm(epoch));
                }
            }
        }
    }

    /// Time passes.
    pub fn tick(&self, w: &mut World) {
        w.now = w.now + TICK;
        w.ticks += 1;
        w.fresh = true;
        w.held.clear();
        w.cut = w.cut.filter(|(_, until)| *until > w.now);
        for at in 0..PLACES {
            self.members(w, at, members::Input::Tick);
            self.part(w, at, engine::Input::Tick);
            let status = w.node(at).map(|n| n.members.status(w.now));
            if matches!(status, Some(Status::Alone | Status::Suspended)) {
                self.part(w, at, engine::Input::Refuse);
            }
        }
        // Clients whose request came to nothing ask the next node.
        for (op, (asked, _)) in w.books.open.clone() {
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

    /// Nobody asks the server of a node for a while.
    pub fn rest(&self, w: &mut World, at: Place) {
        let Some(node) = w.node(at) else { return };
        let (view, me) = (node.engine.view(), &node.members.me().id);
        // All that it answered is answered: another node may be next.
        let (of, me) = ((view.cluster, view.epoch), me.clone());
        if let Some(gen_) = node.engine.owns(&key()) {
            if w.books.ackers.get(&of) == Some(&me) {
                w.books.ackers.remove(&of);
            }
            self.part(w, at, engine::Input::Rest { key: key(), gen_ });
        }
    }

    pub fn request(&self, w: &mut World, at: Place, op: u8, again: bool) {
        let acked = w.books.acked.clone();
        w.books.open.entry(op).or_insert((None, acked)).0 = Some(at);
        let token = w.now.0 * 10 + u64::from(op);
        if let Some(node) = w.nodes[at].as_mut() {
            Arc::make_mut(node).asked.insert(token, op);
        }
        let request = Request {
            id: Some(RequestId(op.into())),
            payload: Blob::from(&[op]),
            again,
            once: false,
            span: 0,
        };
        self.part(
            w,
            at,
            engine::Input::Request {
                token,
                key: key(),
                request,
                hint: None,
            },
        );
    }
}

/// The server: its state is the list of the operations that it has applied.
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
    /// Connects two nodes, unless they are.
    pub fn connect(&mut self, a: Place, b: Place) {
        let (Some(x), Some(y)) = (self.node(a), self.node(b)) else {
            return;
        };
        let (x, y) = (x.members.me().clone(), y.members.me().clone());
        let cut = self.is_cut(a) || self.is_cut(b);
        if a == b || cut || !self.links.insert((x.id.clone(), y.id.clone())) {
            return;
        }
        self.links.insert((y.id.clone(), x.id.clone()));
        self.send(&x.id, &y.id, false, Item::Up(x.clone()));
        self.send(&y.id, &x.id, false, Item::Up(y.clone()));
    }

    pub fn send(&mut self, from: &NodeId, to: &NodeId, of_parts: bool, item: Item) {
        if self.links.contains(&(from.clone(), to.clone())) {
            let lane = Lane {
                from: from.clone(),
                to: to.clone(),
                of_parts,
            };
            self.mail.push((lane, item));
        }
    }

    /// From one actor of a node to another.
    pub fn post(&mut self, me: &NodeId, of_parts: bool, item: Item) {
        let lane = Lane {
            from: me.clone(),
            to: me.clone(),
            of_parts,
        };
        self.mail.push((lane, item));
    }

    /// Ends a connection; what is under way on it is lost.
    pub fn hang_up(&mut self, me: &NodeId, peer: &NodeId) {
        if !self.links.contains(&(me.clone(), peer.clone())) {
            return;
        }
        self.mail.retain(|(lane, _)| {
            (&lane.from, &lane.to) != (me, peer) && (&lane.from, &lane.to) != (peer, me)
        });
        self.send(me, peer, false, Item::Down { refused: false });
        self.send(peer, me, false, Item::Down { refused: false });
        self.links.remove(&(me.clone(), peer.clone()));
        self.links.remove(&(peer.clone(), me.clone()));
    }

    /// All connections of a life end. What it sent before still arrives.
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

    /// The process at a place ends.
    pub fn end(&mut self, at: Place) {
        let Some(node) = self.nodes[at].take() else {
            return;
        };
        self.unlink(&node.members.me().id.clone(), true);
        self.disturbed = self.ticks;
    }
}
