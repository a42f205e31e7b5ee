//! The players of a part that run here. Starts and ends them, decides about restarts, and finds those that may go to rest.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use ractor::{ActorCell, ActorId};

use crate::protocol::PARTS;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::types::{Epoch, Key};
use crate::supervisor::{Exit, FailedStarts, Verdict};

use super::hosted::Start;
use super::idle::Idle;
use super::instance::Instance;
use super::part::Part;
use super::residents::Resident;
use super::shared::Shared;

/// If more players than this have failed starts, a tick forgets those that have recovered since.
const FAILED_STARTS_MAX: usize = 4_096;

/// How many players without a state are put to rest in a tick, so that the part goes on meanwhile.
const STATELESS_AT_A_TICK: usize = 1_000;

/// The players of one part.
pub(super) struct Players {
    shared: Arc<Shared>,
    part: Arc<Part>,
    /// The part's actor.
    supervisor: ActorCell,
    /// The players that have ractor actors, by the ids of these.
    actors: HashMap<ActorId, Arc<Instance>>,
    idle: Idle,
    failed_starts: HashMap<Key, FailedStarts>,
    /// Players that were deleted, or whose calls have all failed: they go to rest at once.
    stateless: BTreeSet<Key>,
    /// Players whose queues a task must run.
    runnable: Vec<Arc<dyn Resident>>,
    /// Whether this node leaves, and its players have nothing to do any more: see [`retire`](Self::retire).
    are_retired: bool,
}

/// A player that may go to rest.
pub(super) struct Idler {
    pub(super) key: Key,
    /// None if its player has ended; its part may still own it.
    pub(super) gen_: Option<Epoch>,
    /// Whether its idle time is not over yet: it may go to rest early, since too many players are awake.
    early: bool,
}

impl Players {
    pub(super) fn new(shared: Arc<Shared>, part: Arc<Part>, supervisor: ActorCell) -> Self {
        Self {
            idle: Idle::new(shared.config.idle, Instant::now()),
            shared,
            part,
            supervisor,
            actors: HashMap::new(),
            failed_starts: HashMap::new(),
            stateless: BTreeSet::new(),
            runnable: Vec::new(),
            are_retired: false,
        }
    }

    /// The player of that generation, if it lives here.
    pub(super) fn get(&self, key: &Key, gen_: Epoch) -> Option<Arc<dyn Resident>> {
        let player = self.part.residents.get(key.borrowed());
        player.filter(|player| player.instance().gen_ == gen_)
    }

    /// Whether the player lives here, and has something to do.
    pub(super) fn is_busy(&self, key: &Key) -> bool {
        let player = self.part.residents.get(key.borrowed());
        player.is_some_and(|player| player.is_busy())
    }

    /// Starts a player from `data`, its backup with the version `ver`.
    pub(super) fn start(&mut self, key: Key, gen_: Epoch, (data, ver): (Blob, u64)) {
        if let Some(before) = self.part.residents.get(key.borrowed()) {
            self.stop(before.instance());
        }
        self.idle.started(&key);
        let server = self.shared.types.get(&key.kind());
        let server = server.expect("a part owns only what its node hosts");
        let player = server.start(Start {
            instance: Arc::new(Instance::new(key, gen_, self.idle.now())),
            part: Arc::clone(&self.part),
            data,
            ver,
            supervisor: self.supervisor.clone(),
        });
        if let Some(actor) = player.actor() {
            self.actors.insert(actor, Arc::clone(player.instance()));
        }
        self.part.residents.insert(player);
    }

    /// Puts a call into the queue of a player. A task runs the queue when the part's round is over.
    pub(super) fn queue(&mut self, key: &Key, gen_: Epoch, request: Request) {
        let player = self.get(key, gen_);
        let player = player.expect("a part gives calls only to players that it has");
        if player.queue(request) {
            self.runnable.push(player);
        }
    }

    /// Takes the players whose queues a task must run now.
    pub(super) fn take_runnable(&mut self) -> Vec<Arc<dyn Resident>> {
        std::mem::take(&mut self.runnable)
    }

    /// Notes that this node leaves, and that no player has a call or can get one. The part then gives its players up without
    /// ending them one by one, which would take longer than to hand them over if each has a ractor actor. They end together
    /// with the part's actor, or with the process if that ends first. Until then nobody reaches them: the part is closed to
    /// clients, and its machine owns no key.
    pub(super) fn retire(&mut self) {
        self.are_retired = true;
    }

    /// Ends the player of that generation, if it lives here: the part does not own it any more.
    pub(super) fn give_up(&mut self, key: &Key, gen_: Epoch) {
        if !self.are_retired
            && let Some(player) = self.get(key, gen_)
        {
            self.stop(player.instance());
        }
    }

    /// Ends a player that lives here.
    pub(super) fn stop(&mut self, instance: &Arc<Instance>) {
        if let Some(player) = self.part.residents.remove(instance) {
            // Even if its ractor actor has ended, a handler may still wait.
            player.stop();
        }
        self.idle.ended(&instance.key);
    }

    /// Ends all players, since the node begins another life.
    pub(super) fn clear(&mut self) {
        self.part.residents.clear();
        self.idle.clear();
        self.stateless.clear();
        self.are_retired = false;
    }

    /// Handles the end of a ractor actor. Returns the player that the actor belonged to, if any.
    pub(super) fn actor_ended(&mut self, actor: ActorId) -> Option<Arc<Instance>> {
        self.actors.remove(&actor)
    }

    /// Handles the end of a player. Returns when its successor starts, or None if this part itself has ended the player.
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
        let Some(server) = self.shared.types.get(&key.kind()) else {
            return Verdict::Down;
        };
        let (now, policy) = (Instant::now(), server.restart());
        if exit != Exit::Unfit {
            self.failed_starts.remove(key);
            return FailedStarts::new(now).exited(now, &policy, exit);
        }
        let starts = self.failed_starts.entry(key.clone());
        let starts = starts.or_insert_with(|| FailedStarts::new(now));
        starts.exited(now, &policy, exit)
    }

    /// Advances the clock. Returns the players that may go to rest: those whose idle time is over and, if too many are awake,
    /// those whose idle time ends next. The caller passes each one on to [`looked_at`](Self::looked_at).
    pub(super) fn tick(&mut self) -> Vec<Idler> {
        let now = Instant::now();
        if self.failed_starts.len() > FAILED_STARTS_MAX {
            let types = &self.shared.types;
            self.failed_starts.retain(|key, starts| {
                let server = types.get(&key.kind());
                server.is_some_and(|server| !starts.are_over(now, &server.restart()))
            });
        }
        let due = self.idle.turn(now);
        self.part.turn.store(self.idle.now(), Relaxed);
        let awake_max = self.shared.config.awake_max / PARTS;
        let too_many = self.part.residents.len().saturating_sub(awake_max);
        let early = self.idle.first(too_many);
        let due = due.into_iter().map(|key| (key, false));
        let early = early.into_iter().map(|key| (key, true));
        let looked_at: Vec<(Key, bool)> = due.chain(early).collect();
        looked_at
            .into_iter()
            .filter_map(|(key, early)| self.idler(key, early))
            .collect()
    }

    fn idler(&mut self, key: Key, early: bool) -> Option<Idler> {
        let Some(player) = self.part.residents.get(key.borrowed()) else {
            let gen_ = None;
            return Some(Idler { key, gen_, early });
        };
        let used = player.instance().used();
        if !early && !self.idle.is_over(used) {
            self.idle.watch(key, used);
            return None;
        }
        if player.is_busy() {
            self.idle.retry(key, early);
            return None;
        }
        let gen_ = Some(player.instance().gen_);
        Some(Idler { key, gen_, early })
    }

    /// Notes whether the part could put a player to rest. If not, the player gets another try later.
    pub(super) fn looked_at(&mut self, Idler { key, early, .. }: Idler, rests: bool) {
        if rests {
            self.idle.rests(&key);
        } else {
            self.idle.retry(key, early);
        }
    }

    /// Notes a player without a state.
    pub(super) fn note_stateless(&mut self, key: &Key) {
        self.stateless.insert(key.clone());
    }

    /// Takes some of the noted players without a state.
    pub(super) fn take_stateless(&mut self) -> Vec<Key> {
        let stateless = std::iter::from_fn(|| self.stateless.pop_first());
        stateless.take(STATELESS_AT_A_TICK).collect()
    }
}
