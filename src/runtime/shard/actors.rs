//! The active actors of a shard: starts and stops them, applies the restart policy, counts their
//! memory, and finds candidates for passivation.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use ractor::{ActorCell, ActorId};

use crate::call;
use crate::protocol::SHARDS;
use crate::protocol::balance::Affinity;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::stub::{self, OFFLOAD_BYTES_MIN};
use crate::protocol::types::{ActorKind, Epoch, Key, is_page};
use crate::supervisor::{Exit, FailedStarts, RestartDecision};
use crate::util::sync::lock;

use super::handle::{ShardHandle, shard_of};
use super::idle::IdleWheel;
use super::residents::Resident;
use super::top::SMALL_BUCKETS;
use crate::runtime::actor::activation::{Instance, Traffic};
use crate::runtime::actor::hosted::Start;
use crate::runtime::shared::Shared;

/// If more actors than this have failed starts on record, a tick forgets those that have since
/// recovered.
const FAILED_STARTS_MAX: usize = 4_096;

/// From this size on, a deserialized state is worth dropping after each call while memory is short.
const DROP_STATE_FROM_BYTES: usize = 64 * 1024;

/// How many ticks after its activation the page of a history is offered for passivation. By then
/// the send that has stored it is forgotten.
const PAGE_TICKS: u32 = 50;

/// The active actors of one shard.
pub(super) struct ActiveActors {
    shared: Arc<Shared>,
    shard: Arc<ShardHandle>,
    /// The shard's ractor actor.
    supervisor: ActorCell,
    /// The actors that have a ractor actor, by its id.
    by_ractor_id: HashMap<ActorId, Arc<Instance>>,
    idle: IdleWheel,
    /// The pages that were activated lately, each with its tick.
    pages: VecDeque<(Key, u32)>,
    failed_starts: HashMap<Key, FailedStarts>,
    /// The actors that have started, and are still closed to direct calls.
    started: Vec<Arc<Instance>>,
    /// Actors whose queues a task must run.
    runnable: Vec<Arc<dyn Resident>>,
    /// Whether this node is leaving and its actors have drained: see [`retire`](Self::retire).
    are_retired: bool,
    /// The memory of the active actors without their slots, and its limit.
    bytes: usize,
    bytes_max: usize,
    /// How many actors of each type are busy.
    busy: BTreeMap<ActorKind, u64>,
    ticks: u32,
}

/// A candidate for passivation.
pub(super) struct PassivationCandidate {
    pub(super) key: Key,
    /// None if the actor has ended; its shard may still own it.
    pub(super) gen_: Option<Epoch>,
    /// Whether it is chosen before its idle timeout, because too many actors are active.
    early: bool,
}

impl ActiveActors {
    pub(super) fn new(shared: Arc<Shared>, shard: Arc<ShardHandle>, supervisor: ActorCell) -> Self {
        Self {
            idle: IdleWheel::new(shared.config.idle, Instant::now()),
            shared,
            shard,
            supervisor,
            by_ractor_id: HashMap::new(),
            pages: VecDeque::new(),
            failed_starts: HashMap::new(),
            started: Vec::new(),
            runnable: Vec::new(),
            are_retired: false,
            bytes: 0,
            bytes_max: usize::MAX,
            busy: BTreeMap::new(),
            ticks: 0,
        }
    }

    /// The actor of that generation, if it is active here.
    pub(super) fn get(&self, key: &Key, gen_: Epoch) -> Option<Arc<dyn Resident>> {
        let actor = self.shard.residents.get(key.borrowed());
        actor.filter(|actor| actor.instance().gen_ == gen_)
    }

    /// Starts an actor from `data`, its backup at version `ver`. It is closed to direct calls until
    /// [`open_started`](Self::open_started), since they would overtake the calls that wait for it.
    pub(super) fn start(&mut self, key: Key, gen_: Epoch, data: Blob, ver: u64) {
        if let Some(before) = self.shard.residents.get(key.borrowed()) {
            self.stop(before.instance());
        }
        self.idle.started(&key);
        if is_page(key.kind()) {
            self.pages.push_back((key.clone(), self.ticks));
        }
        let hosted = self.shared.hosted(key.kind());
        self.bytes += hosted.active_bytes() + data.len();
        let mut instance = Instance::new(key, gen_, self.idle.now());
        instance.set_open(false);
        instance.key_privacy = self
            .shared
            .this_node
            .key_policy
            .apply(hosted.meter().spec.key_privacy);
        instance.usage.meter = Some(Arc::clone(hosted.meter()));
        instance.set_bytes(data.len());
        instance.set_may_be_offloaded(
            data.len() >= OFFLOAD_BYTES_MIN && hosted.is_on_disk() && stub::may_replace(&data),
        );
        instance.set_drops_state(self.exceed_memory_limit() && data.len() >= DROP_STATE_FROM_BYTES);
        *lock(&instance.traffic) = Traffic::new(self.ticks);
        let actor = hosted.start(Start {
            instance: Arc::new(instance),
            shard: Arc::clone(&self.shard),
            data,
            ver,
            supervisor: self.supervisor.clone(),
        });
        if let Some(ractor_actor) = actor.ractor_actor() {
            self.by_ractor_id
                .insert(ractor_actor, Arc::clone(actor.instance()));
        }
        self.started.push(Arc::clone(actor.instance()));
        self.shard.residents.insert(actor);
    }

    /// Opens the actors that have started to direct calls. Their waiting calls must be queued.
    pub(super) fn open_started(&mut self) {
        while let Some(instance) = self.started.pop() {
            instance.set_open(true);
        }
    }

    /// Puts a call into an actor's queue. A task runs the queue after the shard's round.
    pub(super) fn queue(&mut self, key: &Key, gen_: Epoch, request: Request, lacks_copy: bool) {
        let actor = self.get(key, gen_);
        let actor = actor.expect("a shard gives calls only to its active actors");
        actor.instance().set_lacks_copy(lacks_copy);
        // An actor that has moved here counts as busy at once, or its former owner would send more
        // actors.
        if call::is_arrival(&request) {
            let mut traffic = lock(&actor.instance().traffic);
            traffic.history.arrive();
            traffic.set_busy(true, self.busy.entry(key.kind()).or_default());
        }
        if actor.queue(request) {
            self.runnable.push(actor);
        }
    }

    /// Takes the actors whose queues a task must run now.
    pub(super) fn take_runnable(&mut self) -> impl ExactSizeIterator<Item = Arc<dyn Resident>> {
        self.runnable.drain(..)
    }

    /// Records that this node is leaving, and that no actor has a call or can get one. The shard
    /// then releases its actors without stopping them one by one. With a ractor actor for each,
    /// stopping would take longer than the handover. They end together with the shard's ractor
    /// actor, or with the process if that exits first. Until then they are unreachable: the shard
    /// is closed to clients, and its engine owns no key.
    pub(super) fn retire(&mut self) {
        self.are_retired = true;
    }

    /// Stops the actor of that generation, if it is active here, because the shard no longer owns
    /// it.
    pub(super) fn release(&mut self, key: &Key, gen_: Epoch) {
        if !self.are_retired
            && let Some(actor) = self.get(key, gen_)
        {
            self.stop(actor.instance());
        }
    }

    /// Stops an active actor.
    pub(super) fn stop(&mut self, instance: &Arc<Instance>) {
        if let Some(actor) = self.shard.residents.remove(instance) {
            // Even if its ractor actor has ended, a handler may still be suspended.
            actor.stop();
            let mut top = lock(&self.shard.top);
            top.sample(instance);
            top.trim(&self.shard.residents);
            let kind = instance.key.kind();
            self.bytes -= self.shared.hosted(kind).active_bytes() + instance.bytes();
            lock(&instance.traffic).set_busy(false, self.busy.entry(kind).or_default());
        }
        self.idle.ended(&instance.key);
    }

    /// Stops all actors, because the node begins a new incarnation.
    pub(super) fn clear(&mut self) {
        let is_own = |key: &Key| shard_of(key.borrowed()) == self.shard.index;
        self.shared.jobs().stop_of_actors(is_own);
        self.shard.residents.clear();
        self.idle.clear();
        self.busy.clear();
        (self.are_retired, self.bytes) = (false, 0);
    }

    /// The memory of the active actors without their slots.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    /// Whether the active actors exceed their memory limit.
    pub(super) fn exceed_memory_limit(&self) -> bool {
        self.bytes > self.bytes_max && !self.are_retired
    }

    /// Records the size of the next version of an active actor.
    pub(super) fn resize(&mut self, instance: &Instance, bytes: usize) {
        self.bytes = self.bytes + bytes - instance.bytes();
        instance.set_bytes(bytes);
    }

    /// How many actors of each type are busy.
    pub(super) fn busy(&self) -> impl Iterator<Item = (ActorKind, u64)> {
        self.busy.iter().map(|(kind, count)| (*kind, *count))
    }

    /// The number of buckets in the table of active actors.
    pub(super) fn buckets(&self) -> usize {
        self.shard.residents.buckets()
    }

    /// The current tick.
    pub(super) fn ticks(&self) -> u32 {
        self.ticks
    }

    /// Samples the traffic of the actors in these buckets. With an `urgency`, also passes each busy
    /// actor's affinity to `found`. During an operator's request, which began at the tick
    /// `asked_at`, no actor is busy that was activated later.
    pub(super) fn scan(
        &mut self,
        buckets: Range<usize>,
        urgency: Option<bool>,
        asked_at: Option<u32>,
        mut found: impl FnMut(&Arc<Instance>, Affinity),
    ) {
        let (tick, has_headroom) = (self.ticks, !self.exceed_memory_limit());
        let is_small = self.buckets() <= SMALL_BUCKETS;
        let mut top = lock(&self.shard.top);
        self.shard.residents.visit(buckets, |instance| {
            match is_small {
                true => top.sample(instance),
                false => top.sample_if_busy(instance),
            }
            if has_headroom && instance.drops_state() {
                instance.set_drops_state(false);
            }
            let mut traffic = lock(&instance.traffic);
            traffic.history.sample(instance.callers(), tick);
            let has_jobs = self.shared.jobs().has(&instance.key);
            let is_busy = (has_jobs || traffic.history.has_recent_traffic(tick))
                && asked_at.is_none_or(|it| traffic.history.was_active_at(it));
            if is_busy != traffic.is_busy() {
                traffic.set_busy(is_busy, self.busy.entry(instance.key.kind()).or_default());
            }
            // A move would have to load large tables again.
            let may_move = || !self.shared.memory().tables.is_large(&instance.key);
            if let Some(is_urgent) = urgency.filter(|_| is_busy && may_move()) {
                // An actor that is busy only with its jobs moves for balance only on request.
                match has_jobs && is_urgent && !traffic.history.has_main_caller(tick) {
                    true => found(instance, Affinity::Anywhere),
                    false => found(instance, traffic.history.affinity(tick, is_urgent)),
                }
            }
        });
    }

    /// Takes up to `count` of the actors that were started first, skipping those that are not idle.
    /// The caller passes each one on to [`record_passivation`](Self::record_passivation).
    pub(super) fn oldest(&mut self, count: usize) -> Vec<PassivationCandidate> {
        let keys = self.idle.first(count).into_iter();
        keys.filter_map(|key| self.candidate(key, true)).collect()
    }

    /// Handles the exit of a ractor actor. Returns the activation that it represented, if any.
    pub(super) fn ractor_actor_ended(&mut self, ractor_actor: ActorId) -> Option<Arc<Instance>> {
        self.by_ractor_id.remove(&ractor_actor)
    }

    /// Handles the exit of an actor. Returns the restart decision, or None if the shard itself
    /// stopped the actor.
    pub(super) fn ended(
        &mut self,
        instance: &Arc<Instance>,
        abnormal: bool,
    ) -> Option<RestartDecision> {
        if instance.has_ended() {
            return None;
        }
        self.stop(instance);
        let exit = match abnormal {
            true if instance.failed_to_start() => Exit::FailedToStart,
            true => Exit::Crashed,
            false => Exit::Normal,
        };
        Some(self.verdict(&instance.key, exit))
    }

    fn verdict(&mut self, key: &Key, exit: Exit) -> RestartDecision {
        let Some(hosted) = self.shared.types.get(&key.kind()) else {
            return RestartDecision::Down;
        };
        let (now, policy) = (Instant::now(), hosted.restart());
        if exit != Exit::FailedToStart {
            self.failed_starts.remove(key);
            return FailedStarts::new(now).exited(now, &policy, exit);
        }
        let starts = self.failed_starts.entry(key.clone());
        let starts = starts.or_insert_with(|| FailedStarts::new(now));
        starts.exited(now, &policy, exit)
    }

    /// Advances the clock. Returns the candidates for passivation: the actors whose idle timeout
    /// has expired and, if too many are active, those whose timeout expires next. The caller passes
    /// each one on to [`record_passivation`](Self::record_passivation).
    pub(super) fn tick(&mut self) -> Vec<PassivationCandidate> {
        let now = Instant::now();
        self.ticks = self.ticks.wrapping_add(1);
        if self.failed_starts.len() > FAILED_STARTS_MAX {
            let types = &self.shared.types;
            self.failed_starts.retain(|key, starts| {
                let hosted = types.get(&key.kind());
                hosted.is_some_and(|hosted| !starts.are_over(now, &hosted.restart()))
            });
        }
        let due = self.idle.turn(now);
        self.shard.wheel_time.store(self.idle.now(), Relaxed);
        let active_max = self.shared.config.awake_max / SHARDS;
        let too_many = self.shard.residents.len().saturating_sub(active_max);
        let early = self.oldest(too_many);
        let due = due.into_iter().filter_map(|key| self.candidate(key, false));
        due.chain(early).collect()
    }

    /// Takes the next page that has been active for long enough. Few pages are read twice, and an
    /// active one needs twice the memory.
    pub(super) fn next_idle_page(&mut self) -> Option<Key> {
        let (_, started) = self.pages.front()?;
        let is_due = self.ticks.wrapping_sub(*started) >= PAGE_TICKS;
        is_due.then(|| self.pages.pop_front())?.map(|it| it.0)
    }

    fn candidate(&mut self, key: Key, early: bool) -> Option<PassivationCandidate> {
        let Some(actor) = self.shard.residents.get(key.borrowed()) else {
            let gen_ = None;
            return Some(PassivationCandidate { key, gen_, early });
        };
        let used = actor.instance().used();
        if !early && !self.idle.has_expired(used) {
            self.idle.watch(key, used);
            return None;
        }
        if actor.has_work() {
            self.idle.retry(key, early);
            return None;
        }
        let gen_ = Some(actor.instance().gen_);
        Some(PassivationCandidate { key, gen_, early })
    }

    /// Records whether the shard could passivate an actor. If not, the actor is retried later.
    pub(super) fn record_passivation(
        &mut self,
        PassivationCandidate { key, early, .. }: PassivationCandidate,
        is_passivated: bool,
    ) {
        if is_passivated {
            self.idle.passivated(&key);
        } else {
            self.idle.retry(key, early);
        }
    }
}
