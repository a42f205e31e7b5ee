//! Drives one part of the key space: passes what arrives to the part's machine, and carries out the machine's effects.
//!
//! ```text
//!   inbox ──▶ Driver ──▶ Engine (the machine) ──▶ effects
//!                                                  ├─▶ Exchange: frames to other nodes
//!                                                  ├─▶ Players: start, run, stop
//!                                                  └─▶ answers to clients
//! ```

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ractor::{ActorCell, ActorId};
use tokio::sync::oneshot;

use crate::call::{self, Cast};
use crate::clock;
use crate::encoding::VALUE_BYTES_MAX;
use crate::log::{debug, error, info};
use crate::net::Ties;
use crate::protocol::PARTS;
use crate::protocol::engine::{
    Answer, Due, Effect, Engine, Input, Msg, PREFETCHED, Progress, REQUEST_BYTES, Ran, Request,
};
use crate::protocol::part::Out;
use crate::protocol::ring::REMEMBERED_MS;
use crate::protocol::snapshot::is_blank;
use crate::protocol::types::{Epoch, Key, KeyRef, NodeId, NodeName};
use crate::protocol::view::View;
use crate::supervisor::Verdict;
use crate::wire::{self, Frame};

use super::calls::{Client, Port, Ports, TICK};
use super::casts::{self, Casts};
use super::hints::Hints;
use super::instance::Instance;
use super::listing::Listing;
use super::load::Queued;
use super::messages::{ToMembers, ToPart};
use super::part::Part;
use super::players::Players;
use super::residents::{Busy, Resident};
use super::shared::Shared;
use super::watchers::{Backed, Watchers};

/// The most frames of another cluster that wait for the next view. Further ones are dropped.
const EARLY_MAX: usize = 16;

/// The most bytes of these frames.
const EARLY_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// How many rounds a part runs before other tasks get their turn.
const ROUNDS_MAX: usize = 4;

/// Drives one part. Only one thread at a time uses it: see [`Runner`](super::runner::Runner).
pub(super) struct Driver {
    shared: Arc<Shared>,
    part: Arc<Part>,
    machine: Engine,
    out: Out,
    /// The frame that is being filled.
    frame: Frame,
    items: Vec<ToPart>,
    /// Whether this node may answer, as of the beginning of the round.
    leased: bool,
    ports: Ports,
    /// The calls that the machine got in this round. They count as queued until the end of the round: then the machine's own
    /// count has them.
    seen: Vec<Queued>,
    players: Players,
    /// How many bytes of outcomes the round has handled.
    outcomes: usize,
    casts: Casts,
    watchers: Watchers,
    hints: Hints,
    /// Whether the call that is being handled follows a hint. If so, the driver does not learn a hint from its route.
    is_hinted: bool,
    /// Tells a leaving node that the part has nothing left to do.
    quiet: Option<oneshot::Sender<()>>,
    listing: Option<Listing>,
    /// Whether it is this part's turn to send its suspects, and in which epoch.
    turn: Option<Epoch>,
    /// Peers that were sent our view, or asked for theirs, since the last tick.
    told: Vec<NodeId>,
    /// Whether a tick has passed since the last round sent its frames.
    ticked: bool,
    /// Frames of another cluster, perhaps the one that is about to admit this node.
    early: Vec<(NodeId, Vec<u8>)>,
}

impl Driver {
    /// Creates the driver of a part whose machine begins in `view`. `supervisor` is the part's actor.
    pub(super) fn new(
        shared: Arc<Shared>,
        part: Arc<Part>,
        view: View,
        supervisor: ActorCell,
    ) -> Self {
        Self {
            machine: machine(&shared, &part, shared.me(), view),
            out: Out::default(),
            frame: Frame::default(),
            items: Vec::new(),
            leased: false,
            ports: Ports::default(),
            seen: Vec::new(),
            players: Players::new(Arc::clone(&shared), Arc::clone(&part), supervisor),
            outcomes: 0,
            casts: Casts::default(),
            watchers: Watchers::default(),
            hints: Hints::default(),
            is_hinted: false,
            quiet: None,
            listing: None,
            turn: None,
            told: Vec::new(),
            ticked: false,
            early: Vec::new(),
            shared,
            part,
        }
    }

    /// Whether the part has work to do even if its inbox is empty.
    pub(super) fn has_background_work(&self) -> bool {
        self.is_healing() || self.listing.is_some()
    }

    /// Whether the part should look for more copies that other nodes lack, and the peers have room for them.
    fn is_healing(&self) -> bool {
        self.machine.is_healing() && self.out.exchange.has_room_to_heal()
    }

    /// Does a little of the background work.
    pub(super) fn work_in_background(&mut self) {
        if self.is_healing() {
            self.step(Input::Heal);
            self.flush();
        }
        if let Some(listing) = self.listing.take() {
            self.listing = listing.go_on(&self.machine);
        }
    }

    /// Handles the items in the inbox, and those that arrive meanwhile. Returns false if there may be more to do.
    pub(super) fn rounds(&mut self) -> bool {
        (0..ROUNDS_MAX).any(|_| !self.round()) && !self.has_background_work()
    }

    /// Takes the players whose queues a task must run now.
    pub(super) fn take_runnable(&mut self) -> Vec<Arc<dyn Resident>> {
        self.players.take_runnable()
    }

    /// A ractor actor has ended. If it stood for a player, the player has ended too.
    pub(super) fn actor_ended(&mut self, actor: ActorId, abnormal: bool) {
        if let Some(player) = self.players.actor_ended(actor) {
            self.ended(&player, abnormal);
            self.flush();
        }
    }

    /// Handles the items in the inbox, and sends the resulting answers and frames. Returns false if the inbox was empty.
    pub(super) fn round(&mut self) -> bool {
        let mut items = take(&mut self.items);
        let any = self.part.inbox.take(&mut items);
        // One look at the lease is enough for the round: every client that the round answers is waiting now, so an answer that
        // is correct now is correct for that client.
        self.leased = self.part.lease.is_valid_in(self.machine.view());
        let mut ticked = false;
        let mut rest = items.drain(..);
        while !rest.as_slice().is_empty() {
            let near = rest.as_slice().iter().take(PREFETCHED);
            self.machine.prefetch(near.filter_map(key_of));
            for item in rest.by_ref().take(PREFETCHED) {
                // After a stall, several ticks may wait. The round handles only one of them.
                if matches!(item, ToPart::Tick) && std::mem::replace(&mut ticked, true) {
                    continue;
                }
                self.item(item);
            }
        }
        drop(rest);
        self.items = items;
        if any {
            self.flush();
            self.pass_turn();
        }
        if self.quiet.is_some()
            && self.is_quiet()
            && let Some(port) = self.quiet.take()
        {
            let _ = port.send(());
        }
        any
    }

    /// Gives the next part its turn when no suspect of this one is left, which takes little more than a second at most. So mostly
    /// this node sends one suspect at a time, and if a node dies with one, no other has to be blamed.
    fn pass_turn(&mut self) {
        if !self.machine.has_suspects()
            && let Some(epoch) = self.turn.take()
            && let Some(next) = self.shared.parts.get(self.part.index + 1)
        {
            next.inbox.push(ToPart::Calm(epoch));
        }
    }

    /// Whether the part has nothing left to do: no player has a call, and no client waits.
    fn is_quiet(&self) -> bool {
        !self.part.load.has_queued_calls() && self.casts.is_empty() && self.machine.is_quiet()
    }

    fn item(&mut self, item: ToPart) {
        match item {
            ToPart::Call {
                port,
                key,
                request,
                queued,
            } => {
                self.call(port, key, request);
                self.seen.push(queued);
            }
            ToPart::Locate { port, key, queued } => {
                let token = self.ports.add(Some(key.clone()), port);
                self.step(Input::Locate { token, key });
                self.seen.push(queued);
            }
            ToPart::Keys { port, kind, from } => {
                let token = self.ports.add(None, port);
                self.step(Input::List { token, kind, from });
            }
            ToPart::Ran { player, ran } => {
                self.note_outcome(&player.key, &ran);
                if !player.has_ended() {
                    let actor = (&player.key, player.gen_);
                    self.machine.ran(self.leased, actor, ran, &mut self.out);
                    self.carry_out();
                }
            }
            ToPart::Early {
                player,
                request,
                reply,
            } => {
                if !player.has_ended() {
                    let actor = (&player.key, player.gen_);
                    self.machine
                        .answered_early(actor, &request, reply, &mut self.out);
                    self.carry_out();
                }
            }
            ToPart::Served {
                player,
                port,
                request,
                ran,
                queued,
            } => {
                self.seen.push(queued);
                self.note_outcome(&player.key, &ran);
                if player.has_ended() {
                    // The player has ended, so this outcome does not count. Its successor gets the call.
                    return self.call(port, player.key.clone(), request);
                }
                let is_read = matches!(ran, Ran::Done { data: None, .. });
                let (actor, token) = ((&player.key, player.gen_), self.ports.add(None, port));
                self.machine
                    .served(self.leased, actor, (token, request), ran, &mut self.out);
                self.carry_out();
                if is_read
                    && !player.has_ended()
                    && let Some(ver) = self.machine.settled_at(&player.key)
                {
                    // From now on the player answers reads of this version by itself.
                    player.set_backed_up(self.machine.view(), ver);
                }
            }
            ToPart::Casts { player, ver, casts } => {
                let (key, gen_) = (player.key.clone(), player.gen_);
                // If the player has ended, its last outcomes may not count.
                if !player.has_ended() && !self.casts.keep(key, gen_, ver, casts) {
                    debug!(node = %self.shared.name, "casts dropped: too many wait");
                }
            }
            ToPart::Backed { player, ver, port } => {
                if !player.has_ended() {
                    self.casts.wait(player.key.clone(), player.gen_, ver, port);
                }
            }
            ToPart::Ended(player) => self.ended(&player, true),
            ToPart::Restart { key, gen_ } => self.step(Input::Restart { key, gen_ }),
            ToPart::Frame { from, bytes } => self.frame(&from, &bytes),
            // Nothing to do here: the end of the round sends the frames.
            ToPart::MayAsk => {}
            ToPart::LinkDown { peer } => {
                self.out.exchange.disconnected(&peer);
                self.machine.unlinked(&peer);
            }
            ToPart::LinkUp => self.step(Input::Linked),
            ToPart::Leased => self.step(Input::Leased),
            ToPart::Install { view, left } => {
                self.machine.note_leavers(left);
                self.install(view);
            }
            ToPart::Calm(epoch) => {
                self.turn = Some(epoch);
                self.step(Input::Calm(epoch));
            }
            ToPart::Tick => self.tick(),
            ToPart::Quiesce(port) => {
                self.quiet = Some(port);
                self.part.residents.set_open(false);
                self.step(Input::Quiesce);
            }
            ToPart::Refuse => self.step(Input::Refuse),
            ToPart::List { kind, port } => {
                self.listing = Some(Listing::begin(&self.machine, kind, port));
            }
            ToPart::Kill { key, port } => {
                let player = self.part.residents.get(key.borrowed());
                let _ = port.send(player.is_some());
                if let Some(player) = player {
                    self.hear_last_words(&*player);
                    player.kill();
                }
            }
            ToPart::Dissolve { me, view } => self.dissolve(me, view),
        }
    }

    /// Passes the call of a client to the machine.
    fn call(&mut self, port: Port, key: Key, request: Request) {
        let is_inside = port.is_inside();
        let token = self.ports.add(Some(key.clone()), port);
        // The home of a key knows its owner, and needs no hint.
        let hint = match self.machine.has_authority(&key) {
            true => None,
            false => self.hints.of(&key).cloned(),
        };
        self.is_hinted = hint.is_some();
        let (machine, out) = (&mut self.machine, &mut self.out);
        match is_inside {
            true => machine.ask_inside(token, key, request, hint, out),
            false => machine.ask(token, key, request, hint, out),
        }
        self.carry_out();
        self.is_hinted = false;
    }

    fn note_outcome(&mut self, key: &Key, ran: &Ran) {
        self.outcomes += ran.weight();
        if let Ran::Done { data: Some(_), .. } = ran {
            self.watchers.note(key);
        }
        let is_stateless = match ran {
            Ran::Done {
                data: Some(data), ..
            } => is_blank(data),
            // Its first call may have failed.
            Ran::Done { data: None, .. } => self.owns_stateless(key).is_some(),
            Ran::Unknown => false,
        };
        if is_stateless {
            self.players.note_stateless(key);
        }
    }

    fn frame(&mut self, from: &NodeId, bytes: &[u8]) {
        let (cluster, head, messages) = match wire::read_frame(bytes) {
            Ok(frame) => frame,
            Err(error) => return self.shared.malformed(from, &error),
        };
        if cluster != self.machine.view().cluster {
            // The frame is read, and acknowledged, after the next view is installed. If it is dropped, its sender sends the
            // messages again that still matter.
            let held: usize = self.early.iter().map(|(_, bytes)| bytes.len()).sum();
            if self.early.len() < EARLY_MAX && held + bytes.len() <= EARLY_BYTES_MAX {
                self.early.push((from.clone(), bytes.to_vec()));
            }
            return;
        }
        let (leased, out) = (self.leased, &mut self.out);
        let read = self.machine.take_in(leased, from, head, messages, out);
        if let Err(error) = read {
            self.shared.malformed(from, &error);
        }
        self.carry_out();
    }

    fn install(&mut self, view: View) {
        self.turn = None;
        self.out.exchange.clear();
        self.leased = self.part.lease.is_valid_in(&view);
        if view.leaving.contains(&self.shared.me()) && self.is_quiet() {
            self.players.retire();
        }
        self.step(Input::Install(view));
        let view = self.machine.view();
        self.out.exchange.retain(|peer| view.contains(peer));
        for (from, bytes) in take(&mut self.early) {
            self.frame(&from, &bytes);
        }
    }

    fn dissolve(&mut self, me: NodeId, view: View) {
        self.players.clear();
        self.part.residents.set_open(true);
        self.out.exchange.retain(|_| false);
        self.hints.clear();
        self.early.clear();
        let next = machine(&self.shared, &self.part, me, view);
        for (token, maybe) in std::mem::replace(&mut self.machine, next).dissolve() {
            let answer = match maybe {
                true => Answer::Unknown,
                false => Answer::NotServing,
            };
            self.out.answers.push((token, answer));
        }
    }

    fn tick(&mut self) {
        self.told.clear();
        self.ticked = true;
        for (peer, outbox) in self.out.exchange.outboxes() {
            if outbox.tick() {
                self.shared.give_up(peer, self.part.index);
            }
        }
        self.hints.tick();
        self.watchers.tick();
        for (token, key) in self.ports.tick(self.shared.config.call_timeout) {
            self.step(Input::Cancel { key, token });
        }
        self.step(Input::Tick);
        if self.machine.wants_view() {
            let epoch = self.machine.epoch();
            self.shared.members.push(ToMembers::Renew(epoch));
        }
        let now = clock::now_ms();
        for due in self.machine.due_timers(now) {
            let at = self.machine.time_of(&due.key, now);
            self.call_due(due, call::timer(at));
        }
        for idler in self.players.tick() {
            let key = idler.key.clone();
            // The player may have got a call since `players.tick` chose it.
            if !self.players.is_busy(&key)
                && let Some(gen_) = idler.gen_.or_else(|| self.machine.owns(&key))
            {
                self.rest(&key, gen_);
            }
            let rests = self.machine.owns(&key).is_none()
                && self.part.residents.get(key.borrowed()).is_none();
            self.players.looked_at(idler, rests);
        }
        self.rest_stateless();
        let players = self.machine.servers();
        self.part.players.store(players, Ordering::Relaxed);
    }

    /// Makes the call that an actor has asked for with a timer. Nobody waits for the answer.
    fn call_due(&mut self, due: Due, request: Request) {
        if due.dead.is_empty() {
            let cast = Cast {
                key: due.key,
                request,
            };
            return self.casts.add_ready([cast].into_iter());
        }
        let client = Client::new(self.shared.config.call_timeout, true);
        let port = Port::Call(oneshot::channel().0, client);
        let token = self.ports.add(Some(due.key.clone()), port);
        self.machine.ask_suspect(token, due, request, &mut self.out);
        self.carry_out();
    }

    /// Puts idle players without a state to rest. The others, and those whose keepers lag, get another try at the next tick.
    fn rest_stateless(&mut self) {
        for key in self.players.take_stateless() {
            let Some(gen_) = self.owns_stateless(&key) else {
                continue;
            };
            if !self.players.is_busy(&key) {
                self.rest(&key, gen_);
            }
            if self.machine.owns(&key).is_some() {
                self.players.note_stateless(&key);
            }
        }
    }

    /// Puts an actor to rest, if the machine lets it.
    fn rest(&mut self, key: &Key, gen_: Epoch) {
        let player = self.players.get(key, gen_);
        // At rest, it would change elsewhere, and nobody would be told; and its casts wait here.
        if self.watchers.has(key) || self.casts.has(key) {
            return;
        }
        if player.is_none_or(|player| self.hear_last_words(&*player)) {
            let key = key.clone();
            self.step(Input::Rest { key, gen_ });
        }
    }

    /// Takes what a player remembers and the part has not been told of, before the player ends. False if the part has not seen
    /// all outcomes of the player.
    fn hear_last_words(&mut self, player: &dyn Resident) -> bool {
        let (data, ver) = match player.last_words() {
            Ok(Some(words)) => words,
            Ok(None) => return true,
            Err(Busy) => return false,
        };
        let actor = (&player.instance().key, player.instance().gen_);
        self.machine.remember(actor, ver, data)
    }

    /// The generation of the actor, if this part owns it and it has no state.
    fn owns_stateless(&self, key: &Key) -> Option<Epoch> {
        let (gen_, _, data) = self.machine.owned_state(key)?;
        is_blank(data).then_some(gen_)
    }

    /// Handles the end of a player. The restart policy of its server type decides when it starts again.
    fn ended(&mut self, player: &Arc<Instance>, abnormal: bool) {
        if let Some(player) = self.players.get(&player.key, player.gen_) {
            self.hear_last_words(&*player);
        }
        let Some(verdict) = self.players.ended(player, abnormal) else {
            return;
        };
        let (key, gen_) = (player.key.clone(), player.gen_);
        info!(node = %self.shared.name, key = key.name(), "player.exit {verdict:?}");
        if self.owns_stateless(&key).is_some() {
            self.players.note_stateless(&key);
        }
        self.step(Input::Exited {
            key: key.clone(),
            gen_,
            again: matches!(verdict, Verdict::Again(_)),
        });
        match verdict {
            Verdict::Down => {}
            Verdict::Again(Duration::ZERO) => self.step(Input::Restart { key, gen_ }),
            Verdict::Again(wait) => {
                let part = Arc::clone(&self.part);
                tokio::spawn(async move {
                    tokio::time::sleep(wait).await;
                    part.inbox.push(ToPart::Restart { key, gen_ });
                });
            }
        }
    }

    /// Passes one input to the machine, and carries out the effects.
    fn step(&mut self, input: Input) {
        self.machine.handle(self.leased, input, &mut self.out);
        self.carry_out();
    }

    /// Carries out the machine's effects, and the further effects that this causes.
    fn carry_out(&mut self) {
        while !self.out.effects.is_empty() {
            let mut effects = take(&mut self.out.effects);
            effects.drain(..).for_each(|effect| self.effect(effect));
            if self.out.effects.is_empty() {
                // The next effects reuse this allocation.
                self.out.effects = effects;
                return;
            }
        }
    }

    fn effect(&mut self, effect: Effect) {
        match effect {
            Effect::Send { to, msg } => {
                if let Msg::Forward { key, request, .. } = &msg
                    && !request.again
                    && !self.is_hinted
                {
                    self.hints.learn(key, &to);
                }
                let bytes_max = self.part.load.bytes_max();
                self.out.exchange.outbox(&to).push(msg, bytes_max);
            }
            Effect::Copy { to, key, awaited } => self.out.exchange.outbox(&to).copy(&key, awaited),
            Effect::Start { key, gen_, data } => {
                let ver = self.machine.owned_state(&key).map_or(0, |(_, ver, _)| ver);
                self.players.start(key, gen_, (data, ver));
            }
            Effect::Run { key, gen_, request } => {
                if let Some(node) = call::watcher(&request)
                    && self.machine.view().named(&node).is_some()
                {
                    self.watchers.add(&key, node);
                }
                self.players.queue(&key, gen_, request);
            }
            Effect::Listed { token, page } => {
                if let Some(Port::List(port)) = self.ports.take(token) {
                    // The client may have given up.
                    let _ = port.send(Ok(page));
                }
            }
            Effect::Changed(key) => self.shared.changes.hear(&key),
            Effect::Stop { key, gen_ } => self.players.give_up(&key, gen_),
            Effect::Answer { token, answer } => self.out.answers.push((token, answer)),
            Effect::Found { token, found } => {
                if let Some(Port::Locate(port)) = self.ports.take(token) {
                    // The client may have given up.
                    let _ = port.send(Ok(found));
                }
            }
            Effect::ShowView(peer) => {
                if !self.told.contains(&peer) {
                    self.shared.show_view(&peer, self.machine.view());
                    self.told.push(peer);
                }
            }
            Effect::WantView(peer) => {
                if !self.told.contains(&peer) {
                    self.shared.want_view(&peer);
                    self.told.push(peer);
                }
            }
            Effect::Progress(epoch, progress) => {
                debug!(node = %self.shared.name, epoch = epoch.0, part = self.part.index, "barrier {progress:?}");
                let is_complete = progress == Progress::Complete;
                self.shared.progress(self.part.index, epoch, is_complete);
            }
            // Players may still have calls that the machine does not know of, so `round` checks both.
            Effect::Quiet => {}
            Effect::Broken(invariant) => {
                error!(node = %self.shared.name, part = self.part.index, "broken invariant: {invariant}");
            }
            Effect::Refused { from, rule } => self.shared.refused(&from, rule),
        }
    }

    /// Tells these nodes that an actor has changed.
    fn tell_change(&mut self, key: &Key, nodes: &[NodeName]) {
        for id in self.machine.view().ids() {
            if id.name == self.shared.name && nodes.contains(&id.name) {
                self.shared.changes.hear(key);
            } else if nodes.contains(&id.name) {
                let msg = Msg::Changed { key: key.clone() };
                let bytes_max = self.part.load.bytes_max();
                self.out.exchange.outbox(id).push(msg, bytes_max);
            }
        }
    }

    /// Answers clients, and sends each peer the frames that it may get now.
    fn flush(&mut self) {
        self.part.load.set_held(self.machine.held_bytes());
        self.seen.clear();
        self.part.load.take_outcomes(take(&mut self.outcomes));
        for (token, answer) in self.out.answers.drain(..) {
            if let Some(port) = self.ports.take(token) {
                port.answer(answer);
            }
        }
        let casts = self.casts.take_ready(&self.machine, self.leased);
        if !casts.is_empty() {
            let part = Arc::clone(&self.part);
            // A handler may run in the task that calls it, and none may run here.
            // A leaving node waits until they are carried out.
            let queued = part.load.queue(REQUEST_BYTES);
            tokio::spawn(async move {
                casts::send(&*part.home.calls, &part.home.limits.casts, casts).await;
                drop(queued);
                part.inbox.wake();
            });
        }
        let machine = &self.machine;
        let backed = |key: &Key| {
            let (gen_, latest, _) = machine.owned_state(key)?;
            let acked = machine.backed_up(key, gen_)?;
            Some(Backed {
                gen_,
                latest,
                acked,
            })
        };
        for (key, nodes) in self.watchers.take_news(backed) {
            self.tell_change(&key, &nodes);
        }
        let ticked = take(&mut self.ticked);
        let (shared, part, machine) = (&self.shared, self.part.index, &self.machine);
        for (peer, outbox) in self.out.exchange.outboxes() {
            let may_ask = outbox.would_ask() && (ticked || shared.may_ask(peer, part));
            let mut passes = outbox.was_expected();
            while outbox.is_ready(may_ask)
                && shared.has_room(peer)
                && let Some(head) = outbox.fill(peer, machine, may_ask, &mut self.frame)
            {
                let ties = Ties {
                    asks: head.number > 0,
                    answers: head.taken.is_some(),
                };
                let bytes = self.frame.finish(machine.view().cluster, head);
                passes = false;
                if !shared.send(peer, part, ties, bytes) {
                    outbox.disconnected();
                    break;
                }
            }
            if passes {
                shared.pass(peer, part);
            }
        }
    }
}

/// Creates the machine of a part.
fn machine(shared: &Shared, part: &Part, me: NodeId, view: View) -> Engine {
    let config = &shared.config;
    let waiting_max = (config.waiting_max / PARTS).max(1);
    let mut machine = Engine::new(me, view, config.backups, waiting_max, part.index as u16)
        .with_bytes_max(part.load.bytes_max())
        .with_slots_max((config.actors_max / PARTS).max(1))
        .with_blanks_for(REMEMBERED_MS / TICK.as_millis() as u64);
    machine.plant(shared.planted);
    machine
}

/// The key of an item of a frequent kind, so that the round can prefetch it.
fn key_of(item: &ToPart) -> Option<KeyRef<'_>> {
    match item {
        ToPart::Call { key, .. } => Some(key.borrowed()),
        ToPart::Ran { player, .. } | ToPart::Served { player, .. } => Some(player.key.borrowed()),
        _ => None,
    }
}
