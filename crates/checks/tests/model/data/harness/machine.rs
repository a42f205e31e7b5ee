//! The model's driver: it feeds the shards their inputs, simulates their actors, and executes their
//! effects.

use std::collections::VecDeque;
use std::iter::from_fn;

use statekeeper_protocol::defect::Defect;
use statekeeper_protocol::engine::{BarrierProgress, CallAnswer, Headroom, Msg, Ran};
use statekeeper_protocol::shard::{Deadline, Effect, Input, Leased, OpenLinks};
use statekeeper_protocol::types::Epoch;

use super::net::*;
use super::world::*;
use crate::loose;

impl Cfg {
    /// A client asks a node.
    pub fn ask(&self, w: &mut World, node: u8, op: u8, again: bool, hint: Option<u8>) {
        let open = w.node(node).filter(|it| !it.engine().is_moving(&KEY));
        let owned = open.and_then(|node| node.engine().owns(&KEY));
        let Some(gen_) = owned.filter(|_| self.direct) else {
            return self.simulate(w, node, Event::Call { op, again, hint });
        };
        let given = Given {
            gen_: gen_.0,
            op,
            has_id: true,
            direct: true,
        };
        if self.slow_actor {
            w.change(node, |node| node.running.push_back(given));
        } else {
            self.simulate(w, node, Event::Run(given));
        }
    }

    pub fn install(&self, w: &mut World, node: u8, epoch: u8) {
        let view = self.view(w, node, epoch);
        let left = Vec::new();
        self.step(w, node, Input::Install { view, left });
    }

    /// The actor of node `n` has been idle long enough to be passivated.
    pub fn passivate(&self, w: &mut World, n: u8) {
        let Some((at, _)) = w.node(n).and_then(Node::own) else {
            return;
        };
        // This owner has sent all its answers: another node may be the next to answer in this
        // epoch.
        let epoch = w.node(n).map_or(0, Node::epoch);
        w.acker[usize::from(epoch)].take_if(|acker| *acker == n);
        self.step(
            w,
            n,
            Input::Passivate {
                key: KEY.clone(),
                gen_: Epoch(at.gen_.into()),
                snapshot: None,
            },
        );
    }

    /// The owner `n` begins a move.
    pub fn begin_move(&self, w: &mut World, n: u8, to: u8) {
        if let Some(gen_) = w.node(n).and_then(|node| node.engine().owns(&KEY)) {
            let (key, to) = (KEY.clone(), id(to));
            self.step(w, n, Input::Move { key, gen_, to });
        }
    }

    /// Reports to a node that members lack memory, or that none does.
    pub fn set_headroom(&self, w: &mut World, n: u8, lacks: bool) {
        let ids = |set| iter(if lacks { set } else { 0 }).map(id).collect();
        let headroom = Headroom {
            refusing: ids(self.refusing),
            short: ids(self.short),
            full: ids(self.full),
            ..Headroom::default()
        };
        w.sees_pressure = w.sees_pressure & !bit(n) | if lacks { bit(n) } else { 0 };
        self.step(w, n, Input::Headroom(Box::new(headroom)));
    }

    /// Whether the shard would accept the packet now or later. Stale packets are answered with a
    /// view.
    pub fn is_deliverable(&self, w: &World, p: &Packet) -> bool {
        let Some(node) = w.node(p.to) else {
            return false;
        };
        if let Content::Frame(_) = p.content {
            return node.epoch() > 0;
        }
        node.epoch() == p.epoch || (node.epoch() > p.epoch && self.takes_stale(&p.content))
    }

    /// Whether the shard would accept this content in a later epoch; only with a planted defect.
    pub(super) fn takes_stale(&self, content: &Content) -> bool {
        match content {
            Content::Put { .. } | Content::PutAck { .. } => {
                self.planted.has(Defect::NoEpochCheckOnPut)
            }
            Content::Grant { .. } => self.planted.has(Defect::LateGrant),
            Content::Claim { .. }
            | Content::OwnerIs { .. }
            | Content::Hold { .. }
            | Content::HoldAck { .. }
            | Content::Forward { .. }
            | Content::Reply { .. }
            | Content::Delegate { .. }
            | Content::KeeperReply { .. }
            | Content::Elsewhere { .. }
            | Content::RecoverKey
            | Content::Reserve { .. }
            | Content::Full
            | Content::Report { .. }
            | Content::Erase { .. }
            | Content::Frame(_) => false,
        }
    }

    /// A packet arrives.
    pub fn deliver(&self, w: &mut World, p: Packet) {
        let Some(node) = w.node(p.to) else { return };
        let (own, rec, authority, at_epoch) = (
            node.own(),
            node.rec(),
            node.engine().has_authority(&KEY),
            node.epoch(),
        );
        if let Content::Hold { at, val } = p.content
            // A Hold without a state carries no new information.
            && !val.is_stateless()
            && own.is_none()
            && authority
            && at_epoch == p.epoch
        {
            // A later version of the same generation is possible: a leaver's write that was never
            // acknowledged.
            let known = rec.is_some_and(|(rec, ..)| rec.gen_ == at.gen_ || rec >= at);
            if !known {
                w.flags |= flags::SURPRISE;
            }
        }
        if matches!(p.content, Content::OwnerIs { .. }) && self.passivations > 0 {
            w.net.retain(|other| *other != p);
        }
        if let Content::Frame(_) = p.content {
            w.net.retain(|other| *other != p);
        }
        self.simulate(w, p.to, p.arrival());
    }

    /// Whether every member has sent `Done`, and the node has not completed its barrier yet.
    pub fn may_complete(&self, w: &World, n: u8) -> bool {
        w.node(n).is_some_and(|node| {
            let epoch = usize::from(node.epoch());
            epoch > 0
                && !node.engine().is_complete()
                && w.views[epoch].members & !w.done[epoch] == 0
        })
    }

    pub fn complete(&self, w: &mut World, n: u8) {
        let Some(node) = w.node(n) else { return };
        let members = w.views[usize::from(node.epoch())].members;
        self.hear_done(w, n, members);
    }

    pub(super) fn hear_done(&self, w: &mut World, n: u8, members: Set) {
        for from in iter(members) {
            let Some(node) = w.node(n) else { return };
            let epoch = node.epoch();
            let clean = has(w.clean[usize::from(epoch)], from);
            let msg = Msg::Done { heard: true, clean };
            self.simulate(w, n, Event::Message { from, epoch, msg });
        }
    }

    /// The actor of a node handles its oldest queued request.
    pub fn run_oldest(&self, w: &mut World, n: u8) {
        let mut oldest = None;
        w.change(n, |node| oldest = node.running.pop_front());
        if let Some(given) = oldest {
            self.simulate(w, n, Event::Run(given));
        }
    }

    pub fn step(&self, w: &mut World, n: u8, input: Input) {
        self.simulate(w, n, Event::Input(input));
    }

    /// Feeds an event to a node, and then all events that follow from it immediately.
    pub(super) fn simulate(&self, w: &mut World, n: u8, event: Event) {
        let mut events = VecDeque::from([(n, event)]);
        loop {
            while let Some((n, event)) = events.pop_front() {
                let owner = match event {
                    Event::Message {
                        msg: Msg::Reply { .. } | Msg::KeeperReply { .. },
                        ..
                    } => None,
                    Event::Message {
                        msg: Msg::Delegate(_),
                        from,
                        ..
                    } => Some(from),
                    _ => Some(n),
                };
                self.feed(w, n, event);
                self.carry_out(w, n, owner, &mut events);
            }
            w.take_direct(&mut events);
            if events.is_empty() {
                return;
            }
        }
    }

    /// Passes an event to the shard of a node, or to its actor.
    fn feed(&self, w: &mut World, n: u8, event: Event) {
        let is_leased = self.is_leased(w, n);
        let Some(node) = w.node_mut(n) else { return };
        let lease = match &event {
            Event::Input(Input::Install { view, .. }) => Leased::of(view, is_leased),
            _ => Leased::of(node.engine().view(), is_leased),
        };
        match event {
            Event::Input(input) => node.shard.handle(lease, input),
            Event::Call { op, again, hint } => {
                node.shard.set_hint(&KEY, hint.map(id).as_ref());
                let call = Input::Call {
                    token: op.into(),
                    key: KEY.clone(),
                    request: request(op, again),
                    is_inside: false,
                };
                node.shard.handle(lease, call);
            }
            Event::Run(given) => {
                if let Some(outcome) = self.run(w, n, given) {
                    self.feed(w, n, outcome);
                }
            }
            Event::Message { from, epoch, msg } => {
                let epoch = Epoch(epoch.into());
                loose::take_in(&mut node.shard, lease, &id(from), MAIN, epoch, msg);
            }
            Event::Frame { from, epoch, frame } => node.take_in(lease, from, epoch, frame),
        }
    }

    /// Drains the effects and messages of a shard. `owner` has computed the replies among them. It
    /// is None if they count as acknowledged already.
    fn carry_out(
        &self,
        w: &mut World,
        n: u8,
        owner: Option<u8>,
        events: &mut VecDeque<(u8, Event)>,
    ) {
        let Some(Node { shard, .. }) = w.node_mut(n) else {
            return;
        };
        let effects: Vec<Effect> = from_fn(|| shard.next_effect()).collect();
        let messages = match self.framed || self.slow_puts {
            true => from_fn(|| shard.next_message()).collect(),
            false => loose::take_out(shard, &mut OpenLinks),
        };
        if shard.next_deadline() == Deadline::Now {
            events.push_back((n, Event::Input(Input::Repair)));
        }
        match (self.framed, self.slow_puts) {
            (true, false) => self.put(w, n, Set::MAX),
            (false, true) => shard.forget_frames(),
            (true, true) | (false, false) => {}
        }
        for (to, msg) in messages {
            if let (Msg::KeeperReply { reply, .. }, Some(owner)) = (&msg, owner) {
                let (op, val) = decode_reply(reply);
                self.acknowledge(w, (n, owner), op, val);
            }
            self.send(w, n, index(&to), &msg, events);
        }
        for effect in effects {
            self.interpret(w, n, owner, effect, events);
        }
    }

    /// The actor handles a request. Returns the resulting event for its shard.
    fn run(&self, w: &mut World, n: u8, given: Given) -> Option<Event> {
        let node = w.node(n)?;
        let Given {
            gen_,
            op,
            has_id,
            direct,
        } = given;
        // The actor's state is the one that it reported last, which the shard has.
        let own = node.own().filter(|(at, _)| u64::from(at.gen_) == gen_);
        let Some((_, mut val)) = own else {
            return direct.then(|| asked(op));
        };
        let is_quarantined = op & QUARANTINED != 0;
        let op = op & !QUARANTINED;
        let known = has(self.read_ops(), op) || has_id && val.count(op) > 0;
        let outcome = |ran| {
            let direct = direct.then(|| (op.into(), request(op, false)));
            Event::Input(Input::Ran {
                key: KEY.clone(),
                gen_: Epoch(gen_),
                ran,
                direct,
            })
        };
        if is_quarantined && !known {
            // A crash report reveals nothing about the state, so the model does not count it as an
            // answer.
            return Some(outcome(Ran::Unknown));
        }
        if self.poison && op == POISON && !known {
            self.die(w, n);
            return None;
        }
        if !known {
            val.add(op);
        }
        if direct && known && self.is_leased(w, n) && node.engine().readable_version(&KEY).is_some()
        {
            self.acknowledge(w, (n, n), op, val);
            return None;
        }
        let data = (!known).then(|| val.encode());
        let reply = match self.short_replies {
            true => encode_reply(op, val),
            false => encode_long_reply(op, val),
        };
        Some(outcome(Ran::Done { reply, data }))
    }

    /// A call crashes its node. No call may crash a third node, nor a second one while copies are
    /// missing.
    fn die(&self, w: &mut World, n: u8) {
        w.deaths += 1;
        match self.may_lose(w, n).filter(|_| w.deaths <= 2) {
            Some(lost) => w.lost = lost,
            None => w.flags |= flags::POISON,
        }
        w.nodes[usize::from(n)] = None;
    }

    /// Whether a node may answer clients.
    fn is_leased(&self, w: &World, n: u8) -> bool {
        !self.lease || has(w.views[usize::from(w.last)].members, n)
    }

    /// A message leaves its node.
    fn send(&self, w: &mut World, from: u8, to: u8, msg: &Msg, events: &mut VecDeque<(u8, Event)>) {
        let Some(epoch) = w.node(from).map(Node::epoch) else {
            return;
        };
        if let Msg::Done { clean, .. } = *msg {
            w.done[usize::from(epoch)] |= bit(from);
            if clean {
                w.clean[usize::from(epoch)] |= bit(from);
            }
        }
        let Some(content) = Content::of(msg) else {
            return;
        };
        if let Content::Reply { op, val, .. } = content {
            self.acknowledge(w, (from, from), op, val);
        }
        let packet = Packet {
            epoch,
            from,
            to,
            content,
        };
        let at_once = match content {
            Content::HoldAck { .. } => self.passivations == 0,
            Content::Report { .. } => !self.slow_reports,
            _ => false,
        };
        if !at_once {
            w.send(packet);
        } else if w.node(to).is_some_and(|node| node.epoch() == epoch) {
            events.push_back((to, packet.arrival()));
        }
    }

    fn interpret(
        &self,
        w: &mut World,
        n: u8,
        owner: Option<u8>,
        effect: Effect,
        events: &mut VecDeque<(u8, Event)>,
    ) {
        match effect {
            Effect::Start { .. } | Effect::Stop { .. } => {
                let mut gone = VecDeque::new();
                w.change(n, |node| gone = std::mem::take(&mut node.running));
                // The requests that clients gave the actor directly go to the shard.
                let direct = gone.into_iter().filter(|given| given.direct);
                events.extend(direct.map(|given| (n, asked(given.op))));
            }
            Effect::Run { gen_, request, .. } => {
                let given = Given {
                    gen_: gen_.0,
                    op: op_of(&request),
                    has_id: request.id.is_some(),
                    direct: false,
                };
                if self.slow_actor {
                    w.change(n, |node| node.running.push_back(given));
                } else {
                    events.push_back((n, Event::Run(given)));
                }
            }
            Effect::Answer {
                answer: CallAnswer::Reply(reply),
                ..
            } => {
                if let Some(owner) = owner {
                    let (op, val) = decode_reply(&reply);
                    self.acknowledge(w, (n, owner), op, val);
                }
            }
            Effect::Broken(_) | Effect::Refused { .. } => w.flags |= flags::BROKEN,
            Effect::Answer { .. }
            | Effect::Found { .. }
            | Effect::Changed(_)
            | Effect::Listed { .. }
            | Effect::ShowView(_)
            | Effect::WantView(_)
            | Effect::Progress(_, BarrierProgress::Sent)
            | Effect::FrameTimedOut(_)
            | Effect::WantCheckpoint
            | Effect::Load(_)
            | Effect::Lost(_)
            | Effect::TurnOver(_) => {}
            // The model itself chooses when an actor answers a read, when it is passivated, and
            // when the view changes.
            Effect::Readable { .. } | Effect::Stateless { .. } | Effect::Renew(_) => {}
            Effect::Cast(_)
            | Effect::CastsDropped(_)
            | Effect::BackedUp { .. }
            | Effect::NotBackedUp { .. } => unreachable!("this actor calls nobody"),
            Effect::Progress(epoch, BarrierProgress::Complete) => {
                events.push_back((n, Event::Input(Input::Synced(epoch))));
            }
        }
    }

    /// An owner answers. Checks that the answer is consistent with all earlier answers.
    pub(super) fn acknowledge(&self, w: &mut World, (n, owner): (u8, u8), op: u8, val: Val) {
        let Some(epoch) = w.node(n).map(|node| usize::from(node.epoch())) else {
            return;
        };
        let is_read = has(self.read_ops(), op);
        if !is_read && *w.acker[epoch].get_or_insert(owner) != owner {
            w.flags |= flags::TWO_ACKERS;
        }
        if !is_read && self.lacks_memory() && !is_kept(w, owner, op) {
            w.flags |= flags::UNKEPT;
        }
        // Linearizability of increments that return the state: an answer has its own operation and
        // all that were acknowledged before it was sent, and any two answers are ordered.
        let itself = if is_read { 0 } else { bit(op) };
        let chain = iter(w.acked).all(|p| {
            let seen = w.seen[usize::from(p)];
            seen.within(val) || val.within(seen) || self.is_anew(w, val)
        });
        let must = (w.must[usize::from(op)] & !self.read_ops()) | itself;
        if !chain || !self.has_all(w, val, must) {
            w.flags |= flags::LOST;
        }
        if !has(w.acked, op) {
            w.acked |= bit(op);
            w.seen[usize::from(op)] = val;
        }
    }
}

/// The shard gets a request that its client gave to an actor that has since stopped.
fn asked(op: u8) -> Event {
    Event::Call {
        op,
        again: false,
        hint: None,
    }
}

/// Whether the keepers of the owner `n` have this operation, except for keepers that are dead or in
/// another view.
fn is_kept(w: &World, n: u8, op: u8) -> bool {
    let Some(owner) = w.node(n) else { return true };
    let keepers = owner.engine().acked_by(&KEY).iter();
    keepers
        .filter_map(|(keeper, _)| w.node(index(keeper)))
        .filter(|keeper| keeper.epoch() == owner.epoch())
        .all(|keeper| keeper.rec().is_some_and(|(_, val, ..)| val.count(op) > 0))
}
