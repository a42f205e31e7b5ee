//! The event loop of one [`Shard`] in a running node: turns inbox items into inputs, and executes
//! the effects. All protocol rules are in the shard. The driver adds the reply channels of clients,
//! the running actors, the links and the clocks.
//!
//! ```text
//!   inbox ──▶ Driver ──▶ shard ─┬─▶ effects ──▶ Servers: start, run, stop
//!                               │           └─▶ answers to clients, casts
//!                               └─▶ frames ───▶ links to other nodes
//! ```
//!
//! `residency.rs` passivates actors, and `readers.rs` moves those that this release cannot read.
//! `home_counts.rs` counts those that need an operator, and `offloading.rs` moves records to disk.

mod home_counts;
mod offloading;
mod readers;
mod residency;

use std::collections::VecDeque;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ractor::{ActorCell, ActorId};
use slab::Slab;
use tokio::sync::oneshot;

use crate::call::key_privacy::Audience;
use crate::call::method_meter::PERIOD;
use crate::log::{debug, error, info};
use crate::protocol::SHARDS;
use crate::protocol::durability;
use crate::protocol::engine::{CallAnswer, PREFETCHED, Ran, Request};
use crate::protocol::shard::{
    Cast, Deadline, Effect, Input, Leased, Settings, Shard, ShardFrame, TICK_MS,
};
use crate::protocol::snapshot;
use crate::protocol::types::{Epoch, Key, KeyRef, NodeId};
use crate::protocol::view::View;
use crate::supervisor::RestartDecision;
use crate::util::clock;
use crate::util::sync::lock;
use crate::wire::{self, FrameBuffer};

use super::actors::ActiveActors;
use super::backpressure::Queued;
use super::handle::{ActorCounts, ShardHandle};
use super::listing::LocalListing;
use super::mover::Mover;
use super::residents::Resident;
use super::sizes::Sizes;
use super::{casts, links};
use crate::runtime::actor::activation::Instance;
use crate::runtime::client::pending_replies::{PendingReplies, ReplySender};
use crate::runtime::disk_writer::checkpoint_job::CheckpointJob;
use crate::runtime::inbox::messages::{ToDisks, ToMembers, ToShard, ValueWrite};
use crate::runtime::shared::Shared;

/// How many rounds of the event loop a shard runs before it yields to other tasks.
const ROUNDS_MAX: usize = 4;

/// From this many pending requests, a frame waits briefly for those of the other shards.
const BUSY_REQUESTS: usize = 2;

/// Drives one shard. Only one thread at a time uses it: see [`Runner`](super::runner::Runner).
pub(super) struct Driver {
    shared: Arc<Shared>,
    handle: Arc<ShardHandle>,
    shard: Shard,
    /// The lease, as last checked. Each entry point checks it before its first step.
    lease: Leased,
    actors: ActiveActors,
    pending: PendingReplies,
    /// The handlers that wait for replication, by token. The shard bounds their number, and answers
    /// each of them.
    handlers: Slab<oneshot::Sender<()>>,
    /// The driver signals these senders when the shard has drained. A handover has at most one, and
    /// so has a full shutdown.
    drain_waiters: Vec<oneshot::Sender<()>>,
    listing: Option<LocalListing>,
    /// The checkpoint in progress.
    checkpoint: Option<Box<CheckpointJob>>,
    /// The stateless actors that the shard wants to passivate in this tick.
    stateless: Vec<(Key, Epoch)>,
    mover: Mover,
    offloader: Offloader,
    /// Whether some link had a window at the last tick. Asking the links in each round would take
    /// their locks.
    is_pipelined: bool,
    home_counts: home_counts::HomeCounts,
    /// The active actors whose state this node cannot read.
    misplaced: VecDeque<Arc<Instance>>,
    /// See [`ToShard::Evacuate`].
    is_evacuating: bool,
    /// Whether the passivation in progress leaves the waiting jobs of its actor in their queues.
    keeps_jobs: bool,
    sizes: Sizes,
    round: Round,
}

/// The buffers of one round of the event loop. The next round reuses their memory.
#[derive(Default)]
struct Round {
    items: Vec<ToShard>,
    /// The calls passed to the shard. They count as queued until the end of the round, when the
    /// shard's own count includes them.
    seen: Vec<Queued>,
    /// How many bytes of outcomes were passed to the shard.
    outcomes: usize,
    answers: Vec<(u64, CallAnswer)>,
    casts: Vec<Cast>,
    frame: FrameBuffer,
}

/// The progress of a shard with offloading.
#[derive(Default)]
struct Offloader {
    /// The bytes that remain to be offloaded until the next tick.
    excess: usize,
    /// The most bytes that one write offloads, and the most that it cleans.
    write_max: usize,
    is_writing: bool,
    /// Whether a reader thread is reading snapshots for this shard's cleaning.
    is_reading: bool,
    /// The snapshots that were read for the cleaning, and wait for the writer thread.
    to_move: Vec<ValueWrite>,
}

impl Driver {
    /// Creates the driver of a shard that starts in `view`. `supervisor` is the shard's ractor
    /// actor.
    pub(super) fn new(
        shared: Arc<Shared>,
        handle: Arc<ShardHandle>,
        view: View,
        supervisor: ActorCell,
    ) -> Self {
        handle.set_call_timeout(&view);
        Self {
            shard: Shard::new(shared.me(), view, settings(&shared, &handle)),
            lease: Leased::NO,
            actors: ActiveActors::new(Arc::clone(&shared), Arc::clone(&handle), supervisor),
            pending: PendingReplies::default(),
            handlers: Slab::new(),
            drain_waiters: Vec::new(),
            listing: None,
            checkpoint: None,
            stateless: Vec::new(),
            mover: Mover::default(),
            offloader: Offloader::default(),
            is_pipelined: true,
            home_counts: home_counts::HomeCounts::default(),
            misplaced: VecDeque::new(),
            is_evacuating: false,
            keeps_jobs: false,
            sizes: Sizes::default(),
            round: Round::default(),
            shared,
            handle,
        }
    }

    /// Whether the shard has work to do even if its inbox is empty.
    pub(super) fn has_background_work(&self) -> bool {
        self.shard.next_deadline() == Deadline::Now
            || self.listing.is_some()
            || self.checkpoint.is_some()
    }

    /// Whether so many requests are pending that the other shards are about to send frames too.
    pub(super) fn is_busy(&self) -> bool {
        let clients: usize = self
            .shared
            .shards
            .iter()
            .map(|shard| shard.load.clients())
            .sum();
        clients.max(self.shard.engine().pending()) >= BUSY_REQUESTS
    }

    /// Does a small step of each background job: repair, listing and checkpoint.
    pub(super) fn work_in_background(&mut self) {
        if self.shard.next_deadline() == Deadline::Now {
            self.check_lease();
            self.step(Input::Repair);
            self.flush();
        }
        if let Some(listing) = self.listing.take() {
            self.listing = listing.advance(self.shard.engine());
        }
        if let Some(job) = self.checkpoint.take() {
            self.checkpoint = job.advance(&mut self.shard);
        }
    }

    /// Handles the items in the inbox, and those that arrive meanwhile. Returns false if there may
    /// be more to do.
    pub(super) fn rounds(&mut self) -> bool {
        (0..ROUNDS_MAX).any(|_| !self.round()) && !self.has_background_work()
    }

    /// Takes the actors whose queues a task must run now.
    pub(super) fn take_runnable(&mut self) -> impl ExactSizeIterator<Item = Arc<dyn Resident>> {
        self.actors.take_runnable()
    }

    /// Handles the exit of a ractor actor. If it represented an actor, that actor has ended too.
    pub(super) fn ractor_actor_ended(&mut self, ractor_actor: ActorId, abnormal: bool) {
        if let Some(actor) = self.actors.ractor_actor_ended(ractor_actor) {
            self.check_lease();
            self.ended(&actor, abnormal);
            self.flush();
        }
    }

    /// Handles the items in the inbox, and sends the resulting answers and frames. Returns false if
    /// the inbox was empty.
    pub(super) fn round(&mut self) -> bool {
        let mut items = take(&mut self.round.items);
        let any = self.handle.inbox.take(&mut items);
        // One lease check per round is enough. Every client that the round answers is already
        // waiting, so an answer that is correct now is linearizable for that client.
        if any {
            self.check_lease();
        }
        let mut ticked = false;
        let mut remainder = items.drain(..);
        while !remainder.as_slice().is_empty() {
            let near = remainder.as_slice().iter().take(PREFETCHED);
            self.shard
                .prefetch_hints(near.clone().filter_map(called_key));
            self.shard.engine().prefetch(near.filter_map(key_of));
            for item in remainder.by_ref().take(PREFETCHED) {
                // After a stall, several ticks may be queued. The round coalesces them into one.
                if matches!(item, ToShard::Tick) && std::mem::replace(&mut ticked, true) {
                    continue;
                }
                self.item(item);
            }
        }
        drop(remainder);
        self.round.items = items;
        if any {
            self.settle_actors();
            self.flush();
        }
        if !self.drain_waiters.is_empty() && self.is_drained() {
            self.drain_waiters
                .drain(..)
                .for_each(|reply_tx| _ = reply_tx.send(()));
        }
        any
    }

    /// Reads the lease for the steps that follow.
    fn check_lease(&mut self) {
        self.lease = self.lease_in(self.shard.engine().view());
    }

    fn lease_in(&self, view: &View) -> Leased {
        Leased::of(view, self.handle.lease.is_valid_in(view))
    }

    /// Whether the shard has drained: no actor has a call, and no client is waiting.
    fn is_drained(&self) -> bool {
        !self.handle.load.has_queued_calls() && self.round.casts.is_empty() && self.shard.is_quiet()
    }

    fn item(&mut self, item: ToShard) {
        match item {
            ToShard::Call {
                reply_tx,
                key,
                request,
                queued,
            } => {
                self.round.seen.push(queued);
                self.call(reply_tx, key, request);
            }
            ToShard::Locate {
                reply_tx,
                key,
                queued,
            } => {
                self.round.seen.push(queued);
                let token = self.pending.add(Some(key.clone()), reply_tx);
                self.step(Input::Locate { token, key });
            }
            ToShard::List {
                reply_tx,
                kind,
                from,
                selection,
            } => {
                let token = self.pending.add(None, reply_tx);
                self.step(Input::List {
                    token,
                    kind,
                    from,
                    selection,
                });
            }
            ToShard::Ran { actor, ran } => self.ran(&actor, ran, None),
            ToShard::Served {
                actor,
                reply_tx,
                request,
                ran,
                queued,
            } => {
                self.round.seen.push(queued);
                actor.record_seen();
                self.ran(&actor, ran, Some((reply_tx, request)));
            }
            ToShard::AnsweredEarly { actor, .. }
            | ToShard::Announce { actor, .. }
            | ToShard::Mailbox { actor, .. }
            | ToShard::Casts { actor, .. }
            | ToShard::AwaitBackup { actor, .. }
                if actor.has_ended() => {}
            ToShard::Mailbox { actor, report } => {
                let (key, gen_) = actor.name();
                self.step(Input::Mailbox { key, gen_, report });
            }
            ToShard::Announce { actor, data } => {
                let (key, gen_) = actor.name();
                self.step(Input::Announce { key, gen_, data });
            }
            ToShard::AnsweredEarly {
                actor,
                request,
                reply,
            } => {
                let (key, gen_) = actor.name();
                self.step(Input::AnsweredEarly {
                    key,
                    gen_,
                    request,
                    reply,
                });
            }
            ToShard::Casts {
                actor,
                ver,
                casts,
                queued,
            } => {
                self.round.seen.push(queued);
                actor.record_seen();
                let (key, gen_) = actor.name();
                self.step(Input::Casts {
                    key,
                    gen_,
                    ver,
                    casts,
                });
            }
            ToShard::AwaitBackup {
                actor,
                ver,
                mode,
                reply_tx,
            } => {
                let (key, gen_) = actor.name();
                let token = self.handlers.insert(reply_tx) as u64;
                self.step(Input::AwaitBackup {
                    token,
                    key,
                    gen_,
                    ver,
                    mode,
                });
            }
            ToShard::Passivate(key) => {
                if let Some(gen_) = self.shard.engine().owns(&key) {
                    self.try_passivate(&key, gen_);
                }
            }
            ToShard::MoveForJobs(key, to) => self.move_for_jobs(&key, to),
            ToShard::DropSurplus(reply_tx) => {
                self.step(Input::DropSurplus);
                let _ = reply_tx.send(());
            }
            ToShard::Ended(actor) => self.ended(&actor, true),
            ToShard::Restart { key, gen_ } => self.step(Input::Restart { key, gen_ }),
            ToShard::Frame { from, bytes } => self.frame(&from, &bytes),
            // Nothing to do here: the end of the round sends the frames.
            ToShard::MayAsk => {}
            ToShard::LinkDown { peer } => self.step(Input::LinkDown(peer)),
            ToShard::LinkUp => self.step(Input::LinkUp),
            ToShard::Leased => self.step(Input::Leased),
            ToShard::Install { view, left } => self.install(view, left),
            ToShard::Synced(epoch) => self.step(Input::Synced(epoch)),
            ToShard::Checkpoint(job) => self.checkpoint = job.advance(&mut self.shard),
            ToShard::Restore(recovered) => self.step(Input::Restore(recovered)),
            ToShard::AwaitCache => self.step(Input::AwaitCache),
            ToShard::Cache(records) => self.step(Input::Cache(records)),
            ToShard::Loaded(loaded) => self.step(Input::Loaded(loaded)),
            ToShard::LoadDeferred(load) => self.step(Input::LoadDeferred(load)),
            ToShard::ReadToClean(records) => self.move_values(records),
            ToShard::Offloaded(records) => self.offloaded(records),
            ToShard::FailedDisks(nodes) => self.step(Input::FailedDisks(nodes)),
            ToShard::Written(number) => self.step(Input::Written(number)),
            ToShard::Recorded(epoch) => self.step(Input::Recorded(epoch)),
            ToShard::Purged(epoch) => self.step(Input::Purged(epoch)),
            ToShard::Tick => self.tick(),
            ToShard::Quiesce(reply_tx) => {
                self.drain_waiters.push(reply_tx);
                self.handle.residents.set_open(false);
                self.step(Input::Quiesce);
            }
            ToShard::Evacuate => self.is_evacuating = true,
            ToShard::Mute(reply_tx) => {
                self.drain_waiters.push(reply_tx);
                self.step(Input::StopTimers);
            }
            ToShard::Refuse => self.step(Input::Refuse),
            ToShard::LocalActors { kind, reply_tx } => {
                self.listing = Some(LocalListing::begin(self.shard.engine(), kind, reply_tx))
            }
            ToShard::Query(query) => query(self.shard.engine()),
            ToShard::Refresh(record) => self.step(Input::Refresh(record)),
            ToShard::Kill { key, reply_tx } => self.kill(&key, reply_tx),
            ToShard::Reset { me, view } => {
                self.actors.clear();
                self.is_evacuating = false;
                self.handle.residents.set_open(true);
                self.step(Input::Reset { me, view });
                self.step(Input::FailedDisks(self.shared.disk.failed()));
            }
        }
    }

    fn call(&mut self, reply_tx: ReplySender, key: Key, request: Request) {
        let is_handler = reply_tx.is_handler();
        let token = self.pending.add(Some(key.clone()), reply_tx);
        self.step(Input::Call {
            token,
            key,
            request,
            is_inside: is_handler,
        });
    }

    /// Passes the outcome of a request to the shard. `direct` holds the reply sender and the
    /// request if the client called the actor directly, bypassing the shard.
    fn ran(&mut self, actor: &Instance, ran: Ran, direct: Option<(ReplySender, Request)>) {
        self.round.outcomes += ran.weight();
        let (key, gen_) = actor.name();
        if !actor.has_ended() {
            if let Some(data) = ran.data().filter(|it| it.len() != actor.bytes()) {
                self.actors.resize(actor, data.len());
                self.sizes.record(key.kind(), data);
            }
            let direct =
                direct.map(|(reply_tx, request)| (self.pending.add(None, reply_tx), request));
            self.step(Input::Ran {
                key,
                gen_,
                ran,
                direct,
            });
        } else if let Some((reply_tx, request)) = direct {
            // The outcome is discarded, and the actor's next activation gets the call.
            self.call(reply_tx, key, request);
        }
    }

    fn frame(&mut self, from: &NodeId, bytes: &[u8]) {
        let read = wire::read_frame(bytes).and_then(|(cluster, head, messages)| {
            let frame = ShardFrame {
                from,
                cluster,
                head,
                messages,
            };
            self.shard.receive_frame(self.lease, frame)
        });
        if let Err(error) = read {
            self.shared.network.malformed(from, &error);
        }
        self.handle.residents.prefetch(self.shard.keys_to_run());
        self.carry_out();
    }

    fn install(&mut self, view: View, left: Vec<NodeId>) {
        self.lease = self.lease_in(&view);
        self.end_reports(&view);
        self.handle.set_call_timeout(&view);
        let me = self.shared.me();
        if view.leaving.contains(&me) && self.is_drained() {
            self.actors.retire();
        }
        // Only the engine refuses calls in restore mode, and forwards those of a leaver. So none
        // may go directly to an actor.
        let is_closed = |view: &View| view.is_restoring() || view.leaving.contains(&me);
        if is_closed(&view) {
            self.handle.residents.set_open(false);
        }
        self.step(Input::Install { view, left });
        let engine = self.shard.engine();
        if !is_closed(engine.view()) && !engine.is_quiescing() {
            self.handle.residents.set_open(true);
        }
    }

    fn tick(&mut self) {
        self.is_pipelined = self.shared.net().is_some_and(|it| it.is_pipelined());
        for (token, key) in self.pending.tick(self.shared.config.call_timeout) {
            self.step(Input::Cancel { token, key });
        }
        if let Some(limits) = self.shared.memory().limits() {
            self.actors.set_bytes_max(limits.active);
            self.handle.load.set_capacity(limits.waiting);
            self.offloader.excess = limits.to_offload;
            self.offloader.write_max = limits.offloaded_at_once;
            self.step(Input::Headroom(Box::new(limits.headroom)));
        }
        let now_ms = clock::now_ms();
        self.step(Input::Tick {
            now_ms: clock::elapsed_ms(),
        });
        self.tick_actors();
        self.tick_readers(now_ms);
        self.tick_figures();
        self.offload();
        *lock(&self.handle.holdings) = self.shard.engine().holdings();
        *lock(&self.handle.actors) = ActorCounts {
            busy: self.actors.busy().collect(),
            largest: self.sizes.largest().collect(),
            largest_record: self.sizes.largest_record(),
            moves: self.mover.moves,
            aborts: self.mover.aborts,
            scans: self.mover.scans,
            offload: self.shard.engine().offload_counts(),
            lag: self.shard.engine().work_lag(now_ms),
            overloaded: self.shard.engine().overloaded().cloned().collect(),
            paused: self.home_counts.tick_paused(self.shard.engine()),
            dead_letters: self.home_counts.tick_dead_letters(self.shard.engine()),
        };
    }

    /// Bounds and ages the recent figures. The first shard also does that for the node's methods.
    fn tick_figures(&self) {
        let mut top = lock(&self.handle.top);
        top.trim(&self.handle.residents);
        if u64::from(self.actors.ticks()).is_multiple_of(clock::ms_of(PERIOD) / TICK_MS) {
            top.end_period(self.shard.engine());
            if self.handle.index == 0 {
                self.shared.this_node.meters.end_period();
            }
        }
    }

    fn kill(&mut self, key: &Key, reply_tx: oneshot::Sender<bool>) {
        let actor = self.handle.residents.get(key.borrowed());
        if let Some(actor) = &actor {
            self.take_final_snapshot(&**actor);
            actor.kill();
        }
        let _ = reply_tx.send(actor.is_some());
    }

    fn take_final_snapshot(&mut self, actor: &dyn Resident) {
        if let Ok(Some(snapshot)) = actor.final_snapshot() {
            let (key, gen_) = actor.instance().name();
            self.step(Input::FinalSnapshot {
                key,
                gen_,
                snapshot,
            });
        }
    }

    /// Handles the exit of an actor. The restart policy of its type decides when it starts again.
    fn ended(&mut self, actor: &Arc<Instance>, abnormal: bool) {
        let (key, gen_) = actor.name();
        if let Some(actor) = self.actors.get(&key, gen_) {
            self.take_final_snapshot(&*actor);
        }
        let Some(verdict) = self.actors.ended(actor, abnormal) else {
            return;
        };
        info!(node = %self.shared.name, key = &*self.shared.key_for(Audience::Log, &key), "server.exit {verdict:?}");
        self.step(Input::Exited {
            key: key.clone(),
            gen_,
            again: matches!(verdict, RestartDecision::Again(_)),
        });
        match verdict {
            RestartDecision::Down => {}
            RestartDecision::Again(Duration::ZERO) => self.step(Input::Restart { key, gen_ }),
            RestartDecision::Again(wait) => {
                let handle = Arc::clone(&self.handle);
                tokio::spawn(async move {
                    tokio::time::sleep(wait).await;
                    handle.inbox.push(ToShard::Restart { key, gen_ });
                });
            }
        }
    }

    /// Gives the shard one input, and executes the effects.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn step(&mut self, input: Input) {
        self.shard.handle(self.lease, input);
        self.carry_out();
    }

    fn carry_out(&mut self) {
        while let Some(effect) = self.shard.next_effect() {
            self.effect(effect);
        }
        self.actors.open_started();
    }

    /// Executes one effect. A client may have stopped waiting, so sending an answer may fail.
    fn effect(&mut self, effect: Effect) {
        let (shared, shard) = (&self.shared, self.handle.index);
        match effect {
            Effect::Answer { token, answer } => {
                if matches!(answer, CallAnswer::Unavailable) {
                    let has_outage = !self.shard.engine().view().outages().is_empty();
                    shared.members.was_in_outage.store(has_outage, Relaxed);
                }
                self.round.answers.push((token, answer));
            }
            Effect::Found { token, found } => {
                if let Some(ReplySender::Locate(reply_tx)) = self.pending.take(token) {
                    let _ = reply_tx.send(Ok(found));
                }
            }
            Effect::Listed { token, page } => {
                if let Some(ReplySender::List(reply_tx)) = self.pending.take(token) {
                    let _ = reply_tx.send(Ok(page));
                }
            }
            Effect::Changed(key) => shared.subscriptions.notify(&key),

            Effect::Start {
                key,
                gen_,
                ver,
                data,
            } => {
                let own = shared.hosted(key.kind()).schema();
                let reads = own.reads(key.kind(), snapshot::schema_version(&data));
                let misplaced = (!reads).then(|| key.clone());
                self.actors.start(key, gen_, data, ver);
                misplaced.inspect(|key| self.add_misplaced(key));
            }
            Effect::Run { key, gen_, request } => {
                let engine = self.shard.engine();
                let lacks_copy = !engine.done_sent() && engine.lacks_copy(&key);
                self.actors.queue(&key, gen_, request, lacks_copy);
            }
            Effect::Stop { key, gen_ } => {
                match self.keeps_jobs {
                    true => shared.jobs().record_passivation(&key),
                    false => shared.jobs().stop(&key),
                }
                self.actors.release(&key, gen_);
            }
            Effect::Readable {
                key,
                gen_,
                ver,
                mode,
            } => {
                if let Some(actor) = self.actors.get(&key, gen_) {
                    actor
                        .instance()
                        .set_backed_up(self.shard.engine().view(), ver, mode);
                }
            }
            Effect::Stateless { key, gen_ } => self.stateless.push((key, gen_)),

            Effect::Cast(cast) => self.round.casts.push(cast),
            Effect::CastsDropped(key) => casts::report_dropped(&self.handle, &key),
            Effect::BackedUp { token } => {
                let _ = self.handlers.remove(token as usize).send(());
            }
            Effect::NotBackedUp { token } => drop(self.handlers.remove(token as usize)),

            Effect::WantCheckpoint => {
                let expedite = ToDisks::Input(durability::Input::Expedite);
                shared.members.push(ToMembers::Disk(expedite));
            }
            Effect::WantCommit => {
                if let Some(writer) = shared.disk.writer() {
                    writer.want_commit(shard);
                }
            }
            Effect::Load(load, priority) => {
                if let Some(writer) = shared.disk.writer() {
                    writer.load(&self.handle, *load, priority);
                }
            }
            Effect::Lost(key) => self.report_lost(&key),

            Effect::FrameTimedOut(peer) => shared.network.time_out_frame(&peer, shard),
            Effect::ShowView(peer) => shared.network.show_view(&peer, self.shard.engine().view()),
            Effect::WantView(peer) => shared.network.want_view(&peer),
            Effect::Progress(epoch, progress) => {
                debug!(node = %shared.name, epoch = epoch.0, part = shard, "barrier {progress:?}");
                shared.members.push(ToMembers::Progress {
                    shard,
                    epoch,
                    progress,
                });
            }
            Effect::Renew(epoch) => shared.members.push(ToMembers::Renew(epoch)),
            Effect::TurnOver(epoch) => {
                if let Some(next) = shared.shards.get(shard + 1) {
                    next.inbox.push(ToShard::Synced(epoch));
                }
            }

            Effect::Broken(what) => {
                let what = shared.this_node.key_policy.logged_diagnostic(&what);
                error!(node = %shared.name, part = shard, "broken invariant: {what}")
            }
            Effect::Refused { from, reason } => {
                let reason = shared.this_node.key_policy.logged_diagnostic(&reason);
                shared.network.refused(&from, &reason);
            }
        }
    }

    /// Ends a round: answers clients, and sends casts and frames.
    fn flush(&mut self) {
        let (handle, round) = (&self.handle, &mut self.round);
        handle.load.set_held(self.shard.engine().held_bytes());
        handle
            .load
            .set_cache_full(self.shard.engine().is_reply_cache_full());
        handle
            .stored_bytes
            .store(self.shard.engine().stored_bytes(), Relaxed);
        handle.active_bytes.store(self.actors.bytes(), Relaxed);
        handle.load.release_all(&mut round.seen);
        handle.load.take_outcomes(take(&mut round.outcomes));
        self.pending
            .prefetch(round.answers.iter().map(|(token, _)| *token));
        for (token, answer) in round.answers.drain(..) {
            if let Some(reply_tx) = self.pending.take(token) {
                reply_tx.answer(answer);
            }
        }
        if !round.casts.is_empty() {
            casts::spawn(Arc::clone(handle), take(&mut round.casts));
        }
        if let Some(net) = self.shared.net() {
            let lane = links::ShardLane {
                net,
                lane: handle.index,
                is_pipelined: self.is_pipelined,
            };
            links::send_frames(&mut self.shard, lane, &mut round.frame);
        }
    }
}

/// One shard's share of its node's limits.
fn settings(shared: &Shared, handle: &ShardHandle) -> Settings {
    let config = &shared.config;
    let types = shared.types.iter();
    Settings {
        index: handle.index as u16,
        backups: config.backups,
        waiting_max: (config.waiting_max / SHARDS).max(1),
        bytes_max: handle.load.bytes_max(),
        actors_max: (config.actors_max / SHARDS).max(1),
        tombstone_ticks: clock::ms_of(shared.erasure.grace_period()) / TICK_MS,
        has_disk: shared.disk.writer().is_some(),
        abandons_stores: shared.disk.abandons_stores(),
        type_modes: types
            .map(|(kind, hosted)| (*kind, hosted.durability()))
            .collect(),
        planted: shared.planted,
        ..Settings::default()
    }
}

/// The key of a call that the shard may have to forward.
fn called_key(item: &ToShard) -> Option<&Key> {
    match item {
        ToShard::Call { key, .. } => Some(key),
        _ => None,
    }
}

/// The key of a frequent kind of item, so that the round can prefetch it.
fn key_of(item: &ToShard) -> Option<KeyRef<'_>> {
    match item {
        ToShard::Call { key, .. } => Some(key.borrowed()),
        ToShard::Ran { actor, .. } | ToShard::Served { actor, .. } => Some(actor.key.borrowed()),
        _ => None,
    }
}
