//! The model's driver: it feeds the shards their inputs, simulates their actors, and executes their
//! effects.

use std::collections::VecDeque;
use std::iter::from_fn;
use std::rc::Rc;

use statekeeper_protocol::defect::Defect;
use statekeeper_protocol::engine::{BarrierProgress, CallAnswer, Headroom, Msg, Ran};
use statekeeper_protocol::shard::{Deadline, Effect, Input, Leased, OpenLinks};
use statekeeper_protocol::types::Epoch;

use super::content::{Content, Packet};
use super::net::*;
use super::node::{Given, Node, Output};
use super::world::*;
use crate::hashing::fingerprint;
use crate::loose;
use crate::trail::Mark;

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
            is_on_probation: false,
            direct: true,
        };
        if self.slow_actor {
            w.enqueue(node, given);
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
            | Content::CachedReply { .. }
            | Content::Offer { .. }
            | Content::Want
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
        if let Content::Put { at, .. } | Content::Hold { at, .. } = p.content
            && has(self.refusing, p.to)
        {
            let kept = w.node(p.to).and_then(Node::rec).map(|(kept, ..)| kept);
            w.trail
                .mark_if(own.is_none() && kept < Some(at), Mark::RefusedCopy);
        }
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
        let Some(&given) = w.node(n).and_then(|node| node.running.front()) else {
            return;
        };
        if self.poison && given.op == POISON {
            return self.run_poison(w, n, given);
        }
        w.dequeue(n);
        self.simulate(w, n, Event::Run(given));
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
                        msg: Msg::Reply { .. } | Msg::KeeperReply { .. } | Msg::CachedReply { .. },
                        ..
                    } => None,
                    Event::Message {
                        msg: Msg::Delegate(_),
                        from,
                        ..
                    } => Some(from),
                    _ => Some(n),
                };
                if let Some(output) = self.feed(w, n, event) {
                    self.carry_out(w, n, owner, &output, &mut events);
                }
            }
            w.take_direct(&mut events);
            if events.is_empty() {
                return;
            }
        }
    }

    /// Passes an event to the shard of a node, or to its actor.
    fn feed(&self, w: &mut World, n: u8, event: Event) -> Option<Rc<Output>> {
        let event = match event {
            Event::Run(given) => self.run(w, n, given)?,
            other => other,
        };
        if let Event::Message { msg, .. } = &event {
            w.trail.record(msg);
        }
        let is_leased = self.is_leased(w, n);
        let cause = fingerprint(&(&event, is_leased, self.framed, self.slow_puts));
        w.update(n, cause, |node, output| {
            Self::handle(node, is_leased, event);
            self.drain(node, output);
        })
    }

    fn handle(node: &mut Node, is_leased: bool, event: Event) {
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
            Event::Run(_) => unreachable!("the shard gets the outcome"),
            Event::Message { from, epoch, msg } => {
                let epoch = Epoch(epoch.into());
                loose::take_in(&mut node.shard, lease, &id(from), MAIN, epoch, msg);
            }
            Event::Frame { from, epoch, frame } => node.take_in(lease, from, epoch, frame),
        }
    }

    /// Takes the effects and the messages out of a shard.
    fn drain(&self, node: &mut Node, output: &mut Output) {
        let shard = &mut node.shard;
        output.effects = from_fn(|| shard.next_effect()).collect();
        let messages = match self.framed || self.slow_puts {
            true => from_fn(|| shard.next_message()).collect(),
            false => loose::take_out(shard, &mut OpenLinks),
        };
        output.messages = Vec::from_iter(messages.into_iter().map(|(to, msg)| (index(&to), msg)));
        output.wants_repair = shard.next_deadline() == Deadline::Now;
        match (self.framed, self.slow_puts) {
            (true, false) => output.copies = node.take_copies(Set::MAX, true),
            (false, true) => shard.forget_frames(),
            (true, true) | (false, false) => {}
        }
    }

    /// Executes the output of a shard. `owner` has computed the replies in it. It is None if they
    /// count as acknowledged already.
    fn carry_out(
        &self,
        w: &mut World,
        n: u8,
        owner: Option<u8>,
        output: &Output,
        events: &mut VecDeque<(u8, Event)>,
    ) {
        if output.wants_repair {
            events.push_back((n, Event::Input(Input::Repair)));
        }
        Self::send_copies(w, n, &output.copies);
        for (to, msg) in &output.messages {
            if let (Msg::KeeperReply { reply, .. }, Some(owner)) = (msg, owner) {
                let (op, val) = decode_reply(reply);
                self.acknowledge(w, (n, owner), op, val);
            }
            self.send(w, n, *to, msg, events);
        }
        for effect in &output.effects {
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
            ..
        } = given;
        // The actor's state is the one that it reported last, which the shard has.
        let own = node.own().filter(|(at, _)| u64::from(at.gen_) == gen_);
        let Some((_, mut val)) = own else {
            return direct.then(|| asked(op));
        };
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
        let is_readable = direct && known && node.engine().readable_version(&KEY).is_some();
        w.trail.mark_if(val.count(op) > 0, Mark::Dedup);
        w.trail.mark_if(direct, Mark::DirectCall);
        w.trail.mark_if(given.is_on_probation, Mark::Probation);
        if !known {
            val.add(op);
        }
        if is_readable && self.is_leased(w, n) {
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
        match content {
            Content::Reply { op, val, .. } => self.acknowledge(w, (from, from), op, val),
            // Its sender need not be the owner any more.
            Content::CachedReply { op, val, .. } => self.observe(w, op, val),
            _ => {}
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
        effect: &Effect,
        events: &mut VecDeque<(u8, Event)>,
    ) {
        match effect {
            Effect::Start { .. } | Effect::Stop { .. } => {
                let gone = w
                    .node(n)
                    .map(|node| node.running.clone())
                    .unwrap_or_default();
                if !gone.is_empty() {
                    w.update(n, "stop", |node, _| {
                        node.running.clear();
                        node.is_announcing = false;
                    });
                }
                // The requests that clients gave the actor directly go to the shard.
                let direct = gone.into_iter().filter(|given| given.direct);
                events.extend(direct.map(|given| (n, asked(given.op))));
            }
            Effect::Run { gen_, request, .. } => {
                let given = Given {
                    gen_: gen_.0,
                    op: op_of(request),
                    has_id: request.id.is_some(),
                    is_on_probation: request.is_on_probation,
                    direct: false,
                };
                if self.slow_actor {
                    w.enqueue(n, given);
                } else {
                    events.push_back((n, Event::Run(given)));
                }
            }
            Effect::Answer {
                answer: CallAnswer::Reply(reply),
                ..
            } => {
                if let Some(owner) = owner {
                    let (op, val) = decode_reply(reply);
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
            | Effect::Progress(_, BarrierProgress::Sent | BarrierProgress::Resident)
            | Effect::FrameTimedOut(_)
            | Effect::WantCheckpoint
            | Effect::WantCommit
            | Effect::Load(..)
            | Effect::Lost(_)
            | Effect::TurnOver(_) => {}
            // The model itself chooses when an actor answers a read, when it is passivated, and
            // when the view changes.
            Effect::Readable { .. } | Effect::Stateless { .. } | Effect::Renew(_) => {}
            // The attempt is backed up, so its handler runs.
            Effect::BackedUp { .. } => self.die(w, n),
            Effect::Cast(_) | Effect::CastsDropped(_) | Effect::NotBackedUp { .. } => {
                unreachable!("this actor calls nobody")
            }
            Effect::Progress(epoch, BarrierProgress::Complete) => {
                events.push_back((n, Event::Input(Input::Synced(*epoch))));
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
        self.observe(w, op, val);
    }

    /// An answer is on its way to its client.
    fn observe(&self, w: &mut World, op: u8, val: Val) {
        let is_read = has(self.read_ops(), op);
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
