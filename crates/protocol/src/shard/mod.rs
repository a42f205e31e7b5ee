//! One shard of the key space on one node, as a pure state machine. Production, the models and the
//! simulations all drive this one type, and add only what is not pure: links, actors and clocks.
//!
//! ```text
//!                          ┌───────────────── Shard ──────────────────┐
//!   handle(input) ───────▶ │ hints ─▶          ─▶ casts, watchers, …  │ ──▶ next_effect
//!                          │           Engine                         │ ──▶ next_deadline
//!   receive_frame(frame) ▶ │ early ─▶          ─▶ exchange            │ ──▶ next_frame
//!                          └──────────────────────────────────────────┘
//! ```
//!
//! The [`Engine`] decides who owns and keeps each actor. The files of `shard/` implement the rules
//! around it, each with its own state. This file fixes the order in which they see an input, and is
//! the only one that interprets the effects of the engine.
//!
//! An actor runs outside its shard, on any thread. It counts its versions and deduplicates retries
//! with its [`Backup`].
//!
//! | subject | files |
//! | --- | --- |
//! | the interface to the driver | `input.rs`, `effect.rs`, `settings.rs` |
//! | sending frames | `out.rs`, `exchange.rs`, `peer_queue.rs`, `in_flight.rs`, `implicit_acks.rs`, `repair_pacing.rs` |
//! | receiving frames | `acks.rs`, `early.rs` |
//! | the location cache | `hints.rs` |
//! | what an actor commits | `backup/`, `schedule.rs`, `ticks.rs`, `write_cost.rs` |
//! | what an operator changes | `import_pause.rs`, `failed_work.rs` |
//! | the order in a mailbox | `shares.rs` |
//! | possible poison messages | `suspicion.rs` |
//! | casts, timers, watchers and deleted actors | `casts.rs`, `fire_timers.rs`, `watchers.rs`, `deleted.rs` |
//! | types and containers, without rules | `frame.rs`, `requests.rs`, `keys.rs` |
//!
//! Rule: **Install** (views).
//!
//! A new view voids everything that is queued for peers. Then the engine installs the view, and
//! retransmits what is still needed. Frames that arrived before their view are read last. A shard
//! skips a view that waits for stores.

mod acks;
mod backup;
mod casts;
mod deleted;
mod early;
mod effect;
mod exchange;
pub mod failed_work;
mod fire_timers;
mod frame;
mod hints;
mod implicit_acks;
pub mod import_pause;
mod in_flight;
mod input;
mod keys;
mod node_barrier;
mod out;
mod peer_queue;
mod repair_pacing;
pub mod requests;
mod schedule;
mod settings;
mod shares;
mod suspicion;
#[cfg(test)]
mod tests;
mod ticks;
mod watchers;
mod write_cost;

use std::convert::Infallible;

use super::blob::Blob;
use super::defect::Defect;
use super::durability::Checkpoint;
use super::engine::{
    self, CallAnswer, CheckpointEnd, CompactionShare, Engine, FileUses, Msg, Ran, RecordSink,
    RecoveredRecords, Request,
};
use super::stub::Stub;
use super::types::{Epoch, Key, NodeId};
use super::view::View;
use casts::{Casts, Unbacked};
use deleted::Stateless;
use early::EarlyFrames;
use fire_timers::TimerDispatcher;
use out::Out;
use watchers::Watchers;

pub use super::engine::TICK_MS;
pub use backup::{
    Backup, BackupChange, FailureKind, FinalSnapshot, HistoryChange, IdVerdict, Retry, StateChange,
    TablesChange,
};
pub use effect::{Cast, Deadline, Effect};
pub use exchange::{FrameLinks, OpenLinks};
pub use frame::{
    FRAME_BYTES, FrameAck, FrameHead, FrameMessage, FrameWriter, KeptCopies, ShardFrame,
};
pub use implicit_acks::UNASKED_BYTES_MAX;
pub use in_flight::WINDOW_FRAMES;
pub use input::{Input, Leased};
pub use node_barrier::NodeBarrier;
pub use schedule::{TIMERS_MAX, TimerChange};
pub use settings::Settings;
pub use shares::MailboxShares;
pub use watchers::WATCH_POLL_MS;
pub use write_cost::PendingWrite;

/// One shard of the key space on one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Shard {
    me: NodeId,
    settings: Settings,
    engine: Engine,
    out: Out,
    early: EarlyFrames,
    casts: Casts,
    watchers: Watchers,
    timers: TimerDispatcher,
    stateless: Stateless,
    /// The epoch in which it is this shard's turn to send its possible poison messages.
    probation_turn: Option<Epoch>,
    /// The peers that were sent our view, or asked for theirs, since the last tick.
    view_exchanged_with: Vec<NodeId>,
    /// The records recovered from disk, for the next view.
    recovered: Option<Box<RecoveredRecords>>,
}

impl Shard {
    /// Creates a shard without actors. The barrier of `view` counts as complete.
    pub fn new(me: NodeId, view: View, settings: Settings) -> Self {
        Self {
            engine: settings.engine(me.clone(), view),
            out: Out::new(settings.bytes_max),
            early: EarlyFrames::default(),
            casts: Casts::default(),
            watchers: Watchers::default(),
            timers: TimerDispatcher::default(),
            stateless: Stateless::default(),
            probation_turn: None,
            view_exchanged_with: Vec::new(),
            recovered: None,
            me,
            settings,
        }
    }

    /// Handles one input.
    // When this is inlined, a caller with a literal input jumps straight to that arm, and copies no
    // `Input`.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub fn handle(&mut self, lease: Leased, input: Input) {
        let leased = lease.is_in(self.engine.view());
        match input {
            Input::Call {
                token,
                key,
                request,
                is_inside,
            } => self.call(token, key, request, is_inside),
            Input::Locate { token, key } => self.step(leased, engine::Input::Locate { token, key }),
            Input::List {
                token,
                kind,
                from,
                selection,
            } => self.step(
                leased,
                engine::Input::List {
                    token,
                    kind,
                    from,
                    selection,
                },
            ),
            Input::Cancel { token, key } => self.step(leased, engine::Input::Cancel { key, token }),

            Input::Ran {
                key,
                gen_,
                ran,
                direct,
            } => self.ran(leased, key, gen_, ran, direct),
            Input::Announce { key, gen_, data } => {
                self.engine.announce((&key, gen_), data, &mut self.out);
            }
            Input::Mailbox { key, gen_, report } => {
                self.engine
                    .mailbox_report((&key, gen_), report, &mut self.out);
            }
            Input::AnsweredEarly {
                key,
                gen_,
                request,
                reply,
            } => {
                self.engine
                    .answered_early((&key, gen_), &request, reply, &mut self.out);
            }
            Input::Casts {
                key,
                gen_,
                ver,
                casts,
            } => self.hold(leased, key, Unbacked::casts(gen_, ver, casts)),
            Input::AwaitBackup {
                token,
                key,
                gen_,
                ver,
                mode,
            } => self.hold(leased, key, Unbacked::handler(gen_, ver, mode, token)),
            Input::FinalSnapshot {
                key,
                gen_,
                snapshot,
            } => {
                self.engine
                    .remember((&key, gen_), snapshot.ver, snapshot.data);
            }
            Input::Exited { key, gen_, again } => {
                self.stateless.recheck(&key, &self.engine);
                self.step(leased, engine::Input::Exited { key, gen_, again });
            }
            Input::Restart { key, gen_ } => self.step(leased, engine::Input::Restart { key, gen_ }),
            Input::Passivate {
                key,
                gen_,
                snapshot,
            } => self.passivate(leased, key, gen_, snapshot),
            Input::Move { key, gen_, to } => {
                self.step(leased, engine::Input::Move { key, gen_, to })
            }
            Input::Headroom(headroom) => self.step(leased, engine::Input::Headroom(headroom)),
            Input::DropSurplus => self.step(leased, engine::Input::DropSurplus),
            Input::Loaded(loaded) => self.step(leased, engine::Input::Loaded(loaded)),
            Input::LoadDeferred(load) => self.step(leased, engine::Input::LoadDeferred(load)),
            Input::Offloaded(records) => self.step(leased, engine::Input::Offloaded(records)),
            Input::AwaitCache => self.engine.await_cache(),
            Input::Cache(records) => self.engine.set_cache(*records),
            Input::Refresh(record) => self.engine.refresh(&record, &mut self.out),

            Input::LinkUp => self.step(leased, engine::Input::Linked),
            Input::LinkDown(peer) => {
                self.out.exchange.disconnected(&peer);
                self.engine.unlinked(&peer);
            }
            Input::NotSent(peer) => self.out.exchange.disconnected(&peer),

            // Skip views that await recovery: a request that ran in one would get a generation that
            // supersedes the records on disk.
            Input::Install { view, .. } if view.waits() => {}
            Input::Install { view, left } => self.install(lease, view, left),
            Input::Restore(recovered) => self.recovered = Some(recovered),
            Input::Written(number) => self.engine.written(leased, number, &mut self.out),
            Input::FailedDisks(nodes) => self.engine.set_failed_disks(nodes),
            Input::Recorded(epoch) => self.engine.recorded(epoch, &mut self.out),
            Input::Purged(epoch) => self.engine.record_purged(epoch),
            Input::Reset { me, view } => self.reset(me, view),
            Input::Synced(epoch) => {
                self.probation_turn = Some(epoch);
                self.step(leased, engine::Input::Synced(epoch));
            }
            Input::Leased => {
                self.step(leased, engine::Input::Leased);
                self.release(leased);
            }
            Input::Refuse => self.step(leased, engine::Input::Refuse),
            Input::Quiesce => self.step(leased, engine::Input::Quiesce),
            Input::StopTimers => self.timers.stop(),

            Input::Tick { now_ms } => self.tick(leased, now_ms),
            Input::Repair => self.step(leased, engine::Input::Repair),
        }
        self.follow_up(lease);
    }

    /// Handles a frame from a peer. A frame is not an [`Input`], since its copies borrow from the
    /// received bytes.
    ///
    /// # Errors
    /// Returns the error of the first message that cannot be deserialized. The messages before it
    /// may have taken effect.
    pub fn receive_frame<'a, E>(
        &mut self,
        lease: Leased,
        frame: ShardFrame<'_, impl IntoIterator<Item = Result<FrameMessage<'a>, E>>>,
    ) -> Result<(), E> {
        if frame.cluster != self.engine.view().cluster {
            return self.early.keep(frame);
        }
        let leased = lease.is_in(self.engine.view());
        // Check only the casts and watchers of the acknowledged keys: many others may be waiting
        // for another keeper that hangs.
        let is_awaited = !self.casts.is_empty() || self.watchers.have_changes();
        let on_ack = |key: &Key, engine: &mut Engine, out: &mut Out| {
            if !is_awaited {
                return;
            }
            self.casts.release_of(key, engine, leased, out);
            if let Some(notice) = self.watchers.notice_of(key, engine) {
                notice.send(&self.me, engine.view(), out);
            }
        };
        let read = acks::receive_frame(&mut self.engine, &mut self.out, leased, frame, on_ack);
        self.follow_up(lease);
        read
    }

    /// The next action for the driver. The driver must take all effects before it gives the next
    /// input, since an effect may stop the actor that this input comes from.
    #[inline]
    pub fn next_effect(&mut self) -> Option<Effect> {
        self.out.next_effect()
    }

    /// Fills `frame`, which must be empty, for the next peer that may get one. Returns that peer
    /// and the frame's header. The later the driver asks, the larger the batch.
    pub fn next_frame(
        &mut self,
        links: &mut impl FrameLinks,
        frame: &mut impl FrameWriter,
    ) -> Option<(&NodeId, FrameHead)> {
        self.out.exchange.next_frame(&self.engine, links, frame)
    }

    /// When the shard needs its next input, even if nothing happens.
    pub fn next_deadline(&self) -> Deadline {
        match self.engine.is_repairing() && self.out.exchange.has_capacity_for_repair() {
            true => Deadline::Now,
            false => Deadline::Tick,
        }
    }

    /// Begins a checkpoint, unless it is meant for another incarnation of the node.
    /// [`Engine::is_checkpointing`] reports whether it began.
    pub fn begin_checkpoint(&mut self, checkpoint: &Checkpoint, walk: Option<CompactionShare>) {
        if checkpoint.incarnation == self.me.incarnation {
            let numbers = (checkpoint.number, checkpoint.released);
            self.engine
                .begin_checkpoint(numbers, walk, &checkpoint.manifest.off_disk);
        }
    }

    /// Begins a commit that extends this durable checkpoint, unless the shard has since lost the
    /// memory that it was for. [`Engine::is_checkpointing`] reports whether it began.
    pub fn begin_commit(&mut self, checkpoint: &Checkpoint) {
        if self.engine.is_checkpointing(checkpoint.number) {
            self.engine.begin_commit(checkpoint.number);
        }
    }

    /// Copies a few records of the checkpoint or the commit in progress. Returns its outcome once
    /// no records are left.
    pub fn copy_next(&mut self, to: &mut impl RecordSink) -> Option<CheckpointEnd> {
        self.engine.copy_next(to)
    }

    /// Chooses records of about `bytes` to offload. The driver writes those that this returns to a
    /// value file, and responds with [`Input::Offloaded`].
    pub fn choose_to_offload(&mut self, bytes: usize) -> Vec<(Key, Blob)> {
        self.engine.choose_to_offload(bytes)
    }

    /// Chooses stubs that must leave these value files, in file order. The driver reads them, and
    /// then responds as for offloading.
    pub fn choose_to_clean(&mut self, files: &[u32], bytes: usize) -> Vec<(Key, Stub)> {
        self.engine.choose_to_clean(files, bytes)
    }

    /// How the records use the value files. None while records from a disk may need any of them.
    pub fn file_uses(&self) -> Option<FileUses> {
        self.engine.file_uses().filter(|_| self.recovered.is_none())
    }

    /// Whether no client request and no cast is pending. A leaving node waits for this.
    pub fn is_quiet(&self) -> bool {
        self.casts.is_empty() && self.engine.is_quiet()
    }

    /// Whether watchers or casts keep an actor active. After passivation it may change on another
    /// node, which knows of neither. `watchers.rs` has the exceptions.
    pub fn keeps_active(&self, key: &Key) -> bool {
        let is_watched = self.watchers.has(key)
            && !self.engine.is_moving(key)
            && !self.engine.passivates_watched(key);
        is_watched && !self.settings.planted.has(Defect::WatchedPassivates) || self.casts.has(key)
    }

    /// The engine, for reading what this node owns and keeps.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Prefetches the hints that the next calls with these keys will need.
    pub fn prefetch_hints<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        keys.for_each(|key| _ = std::hint::black_box(self.out.hints.of(key)));
    }

    /// The keys of the queued [`Effect::Run`]s, so that the driver can prefetch their actors.
    pub fn keys_to_run(&self) -> impl Iterator<Item = &Key> {
        self.out.effects.iter().filter_map(|effect| match effect {
            Effect::Run { key, .. } => Some(key),
            _ => None,
        })
    }

    fn call(&mut self, token: u64, key: Key, request: Request, is_inside: bool) {
        // The home of a key knows its owner, and needs no hint.
        let hint = match self.engine.has_authority(&key) {
            true => None,
            false => self.out.hints.of(&key).cloned(),
        };
        match is_inside {
            true => self
                .engine
                .ask_inside(token, key, request, hint, &mut self.out),
            false => self.engine.ask(token, key, request, hint, &mut self.out),
        }
    }

    /// Handles the outcome of a request: see [`Input::Ran`].
    fn ran(
        &mut self,
        leased: bool,
        key: Key,
        gen_: Epoch,
        ran: Ran,
        direct: Option<(u64, Request)>,
    ) {
        let is_change = ran.data().is_some();
        let is_direct_read = direct.is_some() && matches!(ran, Ran::Done { data: None, .. });
        self.stateless.on_outcome(&key, &ran, &self.engine);
        let (engine, out) = (&mut self.engine, &mut self.out);
        match direct {
            Some(call) => engine.served(leased, (&key, gen_), call, ran, out),
            None => engine.ran(leased, (&key, gen_), ran, out),
        }
        if is_change && let Some(notice) = self.watchers.changed(&key, &self.engine) {
            notice.send(&self.me, self.engine.view(), &mut self.out);
        }
        if is_direct_read && let Some((ver, mode)) = self.engine.readable_version(&key) {
            self.out.effects.push_back(Effect::Readable {
                key,
                gen_,
                ver,
                mode,
            });
        }
    }

    fn hold(&mut self, leased: bool, key: Key, unbacked: Unbacked) {
        self.casts
            .hold(key, unbacked, &mut self.engine, leased, &mut self.out);
    }

    /// Releases the casts, handlers and change notifications that waited for the keepers or for the
    /// lease.
    fn release(&mut self, leased: bool) {
        self.casts.release(&mut self.engine, leased, &mut self.out);
        for notice in self.watchers.take_notices(&self.engine) {
            notice.send(&self.me, self.engine.view(), &mut self.out);
        }
    }

    fn passivate(&mut self, leased: bool, key: Key, gen_: Epoch, snapshot: Option<FinalSnapshot>) {
        if self.keeps_active(&key) {
            return;
        }
        let is_moving = self.engine.is_moving(&key);
        let watched = self
            .watchers
            .has(&key)
            .then(|| watchers::version_of(&key, &self.engine));
        // The engine rejects the final snapshot unless it has seen all outcomes of the actor.
        if snapshot.is_none_or(|snapshot| {
            self.engine
                .remember((&key, gen_), snapshot.ver, snapshot.data)
        }) {
            self.step(
                leased,
                engine::Input::Passivate {
                    key: key.clone(),
                    gen_,
                },
            );
            self.stateless.recheck(&key, &self.engine);
        }
        let is_passivated = |before: &_| *before != watchers::version_of(&key, &self.engine);
        let Some(before) = watched.filter(is_passivated) else {
            return;
        };
        let notifies = match is_moving {
            true => !self.settings.planted.has(Defect::MoveForgetsWatchers),
            false => {
                !self.engine.is_home(&key) && !self.settings.planted.has(Defect::WatchedPassivates)
            }
        };
        match notifies {
            true => self.redirect_watchers(&key),
            false => self
                .watchers
                .renumber(&key, before, (before.0, before.1 + 1)),
        }
    }

    /// Makes the watchers of an actor ask again, since it has left this node.
    fn redirect_watchers(&mut self, key: &Key) {
        let notice = self.watchers.moved(key);
        notice.send(&self.me, self.engine.view(), &mut self.out);
    }

    /// Answers the watch requests for a passivated actor, and subscribes their nodes.
    fn answer_watches(&mut self, key: &Key) {
        // A later message of the same frame may have claimed the key.
        if !self.engine.is_passivated(key) {
            return;
        }
        let version = watchers::version_of(key, &self.engine);
        let reply = requests::watch_reply(self.watchers.reported(key, version));
        for request in self.engine.answer_watches(key, &reply, &mut self.out) {
            self.watchers.read(key, &request, &self.engine);
        }
    }

    /// Lets the watchers of a passivated actor follow the grant of this version.
    fn follow_grant(&mut self, key: &Key, version: (Epoch, u64)) {
        match self.engine.owns(key) {
            Some(gen_) => self.watchers.renumber(key, version, (gen_, version.1)),
            None if self.settings.planted.has(Defect::GrantForgetsWatchers) => {}
            None => self.redirect_watchers(key),
        }
    }

    fn install(&mut self, lease: Leased, view: View, left: Vec<NodeId>) {
        self.probation_turn = None;
        self.out.exchange.clear();
        self.engine.record_leavers(left);
        let leased = lease.is_in(&view);
        match self.recovered.take() {
            Some(recovered) => self.engine.restore(leased, view, *recovered, &mut self.out),
            None => self
                .engine
                .handle(leased, engine::Input::Install(view), &mut self.out),
        }
        self.interpret_all(lease.is_in(self.engine.view()));
        self.out.exchange.keep_members(self.engine.view());
        self.release(lease.is_in(self.engine.view()));
        for frame in self.early.take() {
            let Ok(()) = self.receive_frame::<Infallible>(lease, frame.arrived());
        }
    }

    /// Resets the shard for a new incarnation, and fails all pending requests of the old one.
    fn reset(&mut self, me: NodeId, view: View) {
        let settings = self.settings.clone();
        let mut previous = std::mem::replace(self, Self::new(me, view, settings));
        self.out.effects = std::iter::from_fn(|| previous.next_effect()).collect();
        previous.casts.abandon(&mut self.out.effects);
        for (token, maybe) in previous.engine.into_pending_tokens() {
            let answer = if maybe {
                CallAnswer::Unknown
            } else {
                CallAnswer::NotServing
            };
            self.out.effects.push_back(Effect::Answer { token, answer });
        }
    }

    fn tick(&mut self, leased: bool, now_ms: u64) {
        self.view_exchanged_with.clear();
        self.out.exchange.tick(&mut self.out.effects);
        self.out.hints.tick();
        self.watchers.tick();
        self.step(leased, engine::Input::Tick);
        if self.engine.wants_view() {
            self.out
                .effects
                .push_back(Effect::Renew(self.engine.epoch()));
        }
        self.timers
            .fire_due(now_ms, &mut self.engine, &mut self.out);
        self.release(leased);
        self.stateless.tick(&self.engine, &mut self.out.effects);
    }

    fn step(&mut self, leased: bool, input: engine::Input) {
        self.engine.handle(leased, input, &mut self.out);
        self.interpret_all(leased);
    }

    /// Runs at the end of every input.
    #[inline]
    fn follow_up(&mut self, lease: Leased) {
        self.interpret_all(lease.is_in(self.engine.view()));
        if let Some(epoch) = self
            .probation_turn
            .take_if(|_| !self.engine.has_requests_on_probation())
        {
            self.out.effects.push_back(Effect::TurnOver(epoch));
        }
    }

    #[inline]
    fn interpret_all(&mut self, leased: bool) {
        while let Some(effect) = self.out.next_of_engine() {
            self.interpret(leased, effect);
        }
    }

    /// Executes an effect of the engine, or passes it on to the driver.
    #[inline(never)]
    fn interpret(&mut self, leased: bool, effect: engine::Effect) {
        use engine::Effect as Of;
        let effect = match effect {
            Of::Send { to, msg } => return self.out.send(&to, msg),
            Of::Copy { to, key, awaited } => {
                return self.out.exchange.peer_queue(&to).copy(&key, awaited);
            }
            Of::Wanted { by, key } => return self.out.exchange.peer_queue(&by).want(&key),
            Of::Sync { to, key } => return self.out.exchange.peer_queue(&to).sync(&key),
            Of::OnDisk(key) => {
                return self
                    .casts
                    .release_of(&key, &mut self.engine, leased, &mut self.out);
            }
            Of::WantCheckpoint => Effect::WantCheckpoint,
            Of::WantCommit => Effect::WantCommit,
            Of::Load(load, priority) => Effect::Load(load, priority),
            Of::Lost(key) if self.engine.has_authority(&key) => Effect::Lost(key),
            Of::Lost(_) => return,
            Of::Answer { token, answer } => Effect::Answer { token, answer },
            Of::Found { token, found } => Effect::Found { token, found },
            Of::Listed { token, page } => Effect::Listed { token, page },
            Of::Start { key, gen_, data } => {
                let ver = self.engine.owned_state(&key).map_or(0, |(_, ver, _)| ver);
                Effect::Start {
                    key,
                    gen_,
                    ver,
                    data,
                }
            }
            Of::Run { key, gen_, request } => {
                let (engine, out) = (&mut self.engine, &mut self.out);
                if engine.refuse_durable((&key, gen_), &request, out)
                    || request.is_committed_read()
                        && engine.read_committed(leased, (&key, gen_), &request, out)
                {
                    return self.stateless.recheck(&key, engine);
                }
                self.watchers.read(&key, &request, &self.engine);
                Effect::Run { key, gen_, request }
            }
            Of::Stop { key, gen_ } => {
                self.out.exchange.forget_base(&key);
                Effect::Stop { key, gen_ }
            }
            Of::Changed(key) => Effect::Changed(key),
            Of::Watched(key) => return self.answer_watches(&key),
            Of::Granted(key, version) if self.watchers.has(&key) => {
                return self.follow_grant(&key, version);
            }
            Of::Granted(..) => return,
            Of::ShowView(peer) | Of::WantView(peer) if self.view_exchanged_with.contains(&peer) => {
                return;
            }
            Of::ShowView(peer) => {
                self.view_exchanged_with.push(peer.clone());
                Effect::ShowView(peer)
            }
            Of::WantView(peer) => {
                self.view_exchanged_with.push(peer.clone());
                Effect::WantView(peer)
            }
            Of::Progress(epoch, progress) => Effect::Progress(epoch, progress),
            Of::Broken(invariant) => Effect::Broken(invariant),
            Of::Refused { from, reason } => Effect::Refused { from, reason },
        };
        self.out.effects.push_back(effect);
    }
}

/// Functions that only models and simulations need.
impl Shard {
    /// The peers for which a frame is ready.
    pub fn ready_peers(&self) -> impl Iterator<Item = &NodeId> {
        self.out.exchange.ready_peers(&self.engine)
    }

    /// The answers to peers that are not sent yet, oldest first for each peer.
    pub fn queued_answers(&self) -> impl Iterator<Item = (&NodeId, &Msg)> {
        self.out.exchange.queued_answers()
    }

    /// The node to which a call of this key would be forwarded without asking its home.
    pub fn hint(&self, key: &Key) -> Option<&NodeId> {
        self.out.hints.of(key)
    }

    /// Replaces all hints by this one, or by none. For a model that chooses the hint of each call.
    pub fn set_hint(&mut self, key: &Key, owner: Option<&NodeId>) {
        self.out.hints = hints::Hints::default();
        if let Some(owner) = owner {
            self.out.hints.learn(key, owner);
        }
    }

    /// Takes the next message that waits for a frame, and leaves the copies queued. For a model in
    /// which only copies are queued.
    pub fn next_message(&mut self) -> Option<(NodeId, Msg)> {
        self.out.exchange.next_message()
    }

    /// Times out the frame in flight to a peer, while no time passes for the other rules. Returns
    /// whether there was such a frame.
    pub fn time_out_frame(&mut self, peer: &NodeId) -> bool {
        self.out.exchange.peer_queue(peer).time_out()
    }

    /// Forgets the frames that were sent. For a model that delivers their messages one by one, and
    /// acknowledges no frame.
    pub fn forget_frames(&mut self) {
        let has_offers = self.settings.offered_from.is_some();
        self.out.exchange.tidy(|it| it.forget_frames(has_offers));
    }

    /// Clears the state that no later step depends on, in a model that has only this key and one
    /// shard, and that chooses hints, passivations and installs itself. Two shards that are equal
    /// afterwards behave alike in that model.
    pub fn forget_history(&mut self, key: &Key, may_lack_memory: bool) {
        self.engine.forget_history(key, may_lack_memory);
        self.out.exchange.tidy(|queue| _ = queue.was_expected());
        self.set_hint(key, None);
        self.stateless = Stateless::default();
        self.probation_turn = None;
        self.view_exchanged_with.clear();
    }
}
