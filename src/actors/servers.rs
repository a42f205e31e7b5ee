//! The active actors of a shard. Starts and ends them, decides about restarts, counts their memory, and finds those that may be
//! passivated.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use ractor::{ActorCell, ActorId};

use crate::call;
use crate::protocol::PARTS;
use crate::protocol::balance::Affinity;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::types::{Epoch, Key, Kind};
use crate::supervisor::{Exit, FailedStarts, Verdict};
use crate::sync::lock;

use super::hosted::Start;
use super::idle::Idle;
use super::instance::{Instance, Traffic};
use super::part::PartHandle;
use super::residents::Resident;
use super::shared::Shared;

/// If more servers than this have failed starts, a tick forgets those that have recovered since.
const FAILED_STARTS_MAX: usize = 4_096;

/// From so many bytes on, a decoded state is worth dropping after each call while memory is short.
const FRUGAL_FROM: usize = 64 * 1024;

/// The servers of one part.
pub(super) struct Servers {
    shared: Arc<Shared>,
    part: Arc<PartHandle>,
    /// The part's actor.
    supervisor: ActorCell,
    /// The servers that have ractor actors, by the ids of these.
    actors: HashMap<ActorId, Arc<Instance>>,
    idle: Idle,
    failed_starts: HashMap<Key, FailedStarts>,
    /// Servers whose queues a task must run.
    runnable: Vec<Arc<dyn Resident>>,
    /// Whether this node leaves, and its servers have nothing to do any more: see [`retire`](Self::retire).
    are_retired: bool,
    /// The memory of the active actors without their slots, and its limit.
    bytes: usize,
    bytes_max: usize,
    /// How many actors of each type are busy.
    busy: BTreeMap<Kind, u64>,
    ticks: u32,
}

/// A server that may go to rest.
pub(super) struct Idler {
    pub(super) key: Key,
    /// None if its server has ended; its part may still own it.
    pub(super) gen_: Option<Epoch>,
    /// Whether its idle time is not over yet: it may go to rest early, since too many servers are awake.
    early: bool,
}

impl Servers {
    pub(super) fn new(shared: Arc<Shared>, part: Arc<PartHandle>, supervisor: ActorCell) -> Self {
        Self {
            idle: Idle::new(shared.config.idle, Instant::now()),
            shared,
            part,
            supervisor,
            actors: HashMap::new(),
            failed_starts: HashMap::new(),
            runnable: Vec::new(),
            are_retired: false,
            bytes: 0,
            bytes_max: usize::MAX,
            busy: BTreeMap::new(),
            ticks: 0,
        }
    }

    /// The server of that generation, if it lives here.
    pub(super) fn get(&self, key: &Key, gen_: Epoch) -> Option<Arc<dyn Resident>> {
        let server = self.part.residents.get(key.borrowed());
        server.filter(|server| server.instance().gen_ == gen_)
    }

    /// Starts a server from `data`, its backup with the version `ver`.
    pub(super) fn start(&mut self, key: Key, gen_: Epoch, data: Blob, ver: u64) {
        if let Some(before) = self.part.residents.get(key.borrowed()) {
            self.stop(before.instance());
        }
        self.idle.started(&key);
        let hosted = self.shared.types.get(&key.kind());
        let hosted = hosted.expect("a part owns only what its node hosts");
        self.bytes += hosted.active_bytes() + data.len();
        let instance = Instance::new(key, gen_, self.idle.now());
        instance.set_bytes(data.len());
        instance.set_frugal(self.take_too_much() && data.len() >= FRUGAL_FROM);
        *lock(&instance.traffic) = Traffic::new(self.ticks);
        let server = hosted.start(Start {
            instance: Arc::new(instance),
            part: Arc::clone(&self.part),
            data,
            ver,
            supervisor: self.supervisor.clone(),
        });
        if let Some(actor) = server.actor() {
            self.actors.insert(actor, Arc::clone(server.instance()));
        }
        self.part.residents.insert(server);
    }

    /// Puts a call into the queue of a server. A task runs the queue when the part's round is over.
    pub(super) fn queue(&mut self, key: &Key, gen_: Epoch, request: Request, lacks_copy: bool) {
        let server = self.get(key, gen_);
        let server = server.expect("a part gives calls only to servers that it has");
        server.instance().set_lacks_copy(lacks_copy);
        // An actor that has moved here counts as busy at once, or its former owner would send more actors.
        if call::is_arrival(&request) {
            let mut traffic = lock(&server.instance().traffic);
            traffic.history.arrive();
            traffic.set_busy(true, self.busy.entry(key.kind()).or_default());
        }
        if server.queue(request) {
            self.runnable.push(server);
        }
    }

    /// Takes the servers whose queues a task must run now.
    pub(super) fn take_runnable(&mut self) -> Vec<Arc<dyn Resident>> {
        std::mem::take(&mut self.runnable)
    }

    /// Notes that this node leaves, and that no server has a call or can get one. The part then gives its servers up without
    /// ending them one by one, which would take longer than to hand them over if each has a ractor actor. They end together
    /// with the part's actor, or with the process if that ends first. Until then nobody reaches them: the part is closed to
    /// clients, and its engine owns no key.
    pub(super) fn retire(&mut self) {
        self.are_retired = true;
    }

    /// Ends the server of that generation, if it lives here: the part does not own it any more.
    pub(super) fn give_up(&mut self, key: &Key, gen_: Epoch) {
        if !self.are_retired
            && let Some(server) = self.get(key, gen_)
        {
            self.stop(server.instance());
        }
    }

    /// Ends a server that lives here.
    pub(super) fn stop(&mut self, instance: &Arc<Instance>) {
        if let Some(server) = self.part.residents.remove(instance) {
            // Even if its ractor actor has ended, a handler may still wait.
            server.stop();
            let kind = instance.key.kind();
            let hosted = self.shared.types.get(&kind);
            self.bytes -= hosted.map_or(0, |it| it.active_bytes()) + instance.bytes();
            lock(&instance.traffic).set_busy(false, self.busy.entry(kind).or_default());
        }
        self.idle.ended(&instance.key);
    }

    /// Ends all servers, since the node begins another life.
    pub(super) fn clear(&mut self) {
        self.part.residents.clear();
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

    /// Whether the active actors take more memory than they may.
    pub(super) fn take_too_much(&self) -> bool {
        self.bytes > self.bytes_max && !self.are_retired
    }

    /// Notes the size of the next version of an active actor.
    pub(super) fn resize(&mut self, instance: &Instance, bytes: usize) {
        self.bytes = self.bytes + bytes - instance.bytes();
        instance.set_bytes(bytes);
    }

    /// How many actors of each type are busy.
    pub(super) fn busy(&self) -> impl Iterator<Item = (Kind, u64)> {
        self.busy.iter().map(|(kind, count)| (*kind, *count))
    }

    /// How many places the table of active actors has.
    pub(super) fn places(&self) -> usize {
        self.part.residents.places()
    }

    /// Notes the calls that the actors in these places have had. With an `urgency`, also tells `found` where each should live.
    pub(super) fn look_at(
        &mut self,
        places: Range<usize>,
        urgency: Option<bool>,
        mut found: impl FnMut(&Arc<Instance>, Affinity),
    ) {
        let (tick, has_room) = (self.ticks, !self.take_too_much());
        self.part.residents.visit(places, |instance| {
            if has_room && instance.is_frugal() {
                instance.set_frugal(false);
            }
            let mut traffic = lock(&instance.traffic);
            traffic.history.look(instance.callers(), tick);
            let is_busy = traffic.history.is_busy(tick);
            if is_busy != traffic.is_busy() {
                traffic.set_busy(is_busy, self.busy.entry(instance.key.kind()).or_default());
            }
            if let Some(is_urgent) = urgency {
                found(instance, traffic.history.affinity(tick, is_urgent));
            }
        });
    }

    /// Takes so many of the actors that were started first, as far as they are idle. The caller passes each one on to
    /// [`looked_at`](Self::looked_at).
    pub(super) fn oldest(&mut self, count: usize) -> Vec<Idler> {
        let keys = self.idle.first(count).into_iter();
        keys.filter_map(|key| self.idler(key, true)).collect()
    }

    /// Handles the end of a ractor actor. Returns the server that the actor belonged to, if any.
    pub(super) fn actor_ended(&mut self, actor: ActorId) -> Option<Arc<Instance>> {
        self.actors.remove(&actor)
    }

    /// Handles the end of a server. Returns when its successor starts, or None if this part itself has ended the server.
    pub(super) fn ended(&mut self, instance: &Arc<Instance>, abnormal: bool) -> Option<Verdict> {
        if instance.has_ended() {
            return None;
        }
        self.stop(instance);
        let exit = match abnormal {
            true if instance.is_unfit() => Exit::Unfit,
            true => Exit::Crashed,
            false => Exit::Normal,
        };
        Some(self.verdict(&instance.key, exit))
    }

    fn verdict(&mut self, key: &Key, exit: Exit) -> Verdict {
        let Some(hosted) = self.shared.types.get(&key.kind()) else {
            return Verdict::Down;
        };
        let (now, policy) = (Instant::now(), hosted.restart());
        if exit != Exit::Unfit {
            self.failed_starts.remove(key);
            return FailedStarts::new(now).exited(now, &policy, exit);
        }
        let starts = self.failed_starts.entry(key.clone());
        let starts = starts.or_insert_with(|| FailedStarts::new(now));
        starts.exited(now, &policy, exit)
    }

    /// Advances the clock. Returns the servers that may go to rest: those whose idle time is over and, if too many are awake,
    /// those whose idle time ends next. The caller passes each one on to [`looked_at`](Self::looked_at).
    pub(super) fn tick(&mut self) -> Vec<Idler> {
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
        self.part.turn.store(self.idle.now(), Relaxed);
        let awake_max = self.shared.config.awake_max / PARTS;
        let too_many = self.part.residents.len().saturating_sub(awake_max);
        let early = self.oldest(too_many);
        let due = due.into_iter().filter_map(|key| self.idler(key, false));
        due.chain(early).collect()
    }

    fn idler(&mut self, key: Key, early: bool) -> Option<Idler> {
        let Some(server) = self.part.residents.get(key.borrowed()) else {
            let gen_ = None;
            return Some(Idler { key, gen_, early });
        };
        let used = server.instance().used();
        if !early && !self.idle.is_over(used) {
            self.idle.watch(key, used);
            return None;
        }
        if server.is_busy() {
            self.idle.retry(key, early);
            return None;
        }
        let gen_ = Some(server.instance().gen_);
        Some(Idler { key, gen_, early })
    }

    /// Notes whether the part could put a server to rest. If not, the server gets another try later.
    pub(super) fn looked_at(&mut self, Idler { key, early, .. }: Idler, rests: bool) {
        if rests {
            self.idle.rests(&key);
        } else {
            self.idle.retry(key, early);
        }
    }
}
