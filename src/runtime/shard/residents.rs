//! The table of one shard's active actors, of all actor types.

use std::cell::LazyCell;
use std::hint::black_box;
use std::ops::Range;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use hashbrown::HashTable;
use ractor::ActorId;

use crate::protocol::cpu_cache;
use crate::protocol::engine::Request;
use crate::protocol::shard::FinalSnapshot;
use crate::protocol::types::{Key, KeyRef, spread};

use super::backpressure::Queued;
use crate::runtime::actor::activation::Instance;
use crate::runtime::client::pending_replies::{CallReply, ClientInfo};

/// The actor is running a handler or has queued calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct NotIdle;

/// An active actor on this node, with its type erased.
pub(crate) trait Resident: Send + Sync {
    /// The current activation.
    fn instance(&self) -> &Arc<Instance>;
    /// Runs a client's call in the client's task. Gives the call back if the actor is not idle or
    /// has ended.
    fn call(
        self: Arc<Self>,
        request: Request,
        queued: Queued,
        client: ClientInfo,
    ) -> Result<CallReply, (Request, Queued)>;
    /// Adds a call to the actor's queue. Returns whether the caller must have the queue
    /// [run](Self::run).
    fn queue(&self, request: Request) -> bool;
    /// Runs the queued calls until none is left or a handler suspends. A separate task then
    /// continues.
    fn run(self: Arc<Self>);
    /// Whether the actor is running a handler or has queued calls.
    fn has_work(&self) -> bool;
    /// The number of requests in its mailbox.
    fn queue_len(&self) -> usize;
    /// The final snapshot of an idle actor, with its version, if its dedup window has requests that
    /// the shard has not seen. The shard takes it before it ends the actor.
    ///
    /// # Errors
    /// The actor is not idle.
    fn final_snapshot(&self) -> Result<Option<FinalSnapshot>, NotIdle>;
    /// Stops the actor without notifying the shard.
    fn stop(&self);
    /// Ends the actor as a crash would.
    fn kill(&self);
    /// Its ractor actor, if it has one.
    fn ractor_actor(&self) -> Option<ActorId>;
}

/// The active actors by key. Clients read the table, and the shard's driver writes it.
#[derive(Default)]
pub(crate) struct Residents(RwLock<ResidentTable>);

#[derive(Default)]
struct ResidentTable {
    actors: HashTable<ResidentEntry>,
    is_closed: bool,
}

struct ResidentEntry {
    /// The [`spread`] hash of the key. It is stored inline so that a lookup does not compare the
    /// keys of other actors.
    hash: u64,
    actor: Arc<dyn Resident>,
    /// The actor's activation, which has the key. A lookup reads both, and this second pointer lets
    /// their cache misses overlap.
    instance: Arc<Instance>,
}

impl Residents {
    /// The actor with that key, if it is active here.
    pub(crate) fn get(&self, key: KeyRef<'_>) -> Option<Arc<dyn Resident>> {
        self.read().find(key).map(ResidentEntry::actor)
    }

    /// The actor with that key, if it is active here and clients may call it directly.
    pub(crate) fn get_open(&self, key: KeyRef<'_>) -> Option<Arc<dyn Resident>> {
        let table = self.read();
        let entry = table.find(key).filter(|it| it.instance.is_open());
        entry.filter(|_| !table.is_closed).map(ResidentEntry::actor)
    }

    /// Prefetches the actors with these keys, so that their cache misses overlap.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let table = LazyCell::new(|| self.read());
        keys.for_each(|key| _ = black_box(table.find(key.borrowed())));
    }

    /// The number of active actors.
    pub(crate) fn len(&self) -> usize {
        self.read().actors.len()
    }

    /// The number of buckets in the hash table.
    pub(crate) fn buckets(&self) -> usize {
        self.read().actors.num_buckets()
    }

    /// Passes the actors in these buckets to `visit`.
    pub(crate) fn visit(&self, buckets: Range<usize>, mut visit: impl FnMut(&Arc<Instance>)) {
        let table = self.read();
        let entries = buckets.filter_map(|bucket| table.actors.get_bucket(bucket));
        entries.for_each(|entry| visit(&entry.instance));
    }

    /// Adds an actor that has started.
    pub(crate) fn insert(&self, actor: Arc<dyn Resident>) {
        let instance = Arc::clone(actor.instance());
        let hash = spread(instance.key.hash());
        let entry = ResidentEntry {
            hash,
            actor,
            instance,
        };
        let actors = &mut self.write().actors;
        actors.insert_unique(hash, entry, |it| it.hash);
    }

    /// Ends the activation, and removes its actor if it is still in the table.
    pub(crate) fn remove(&self, instance: &Arc<Instance>) -> Option<Arc<dyn Resident>> {
        instance.end();
        let is_it = |entry: &ResidentEntry| Arc::ptr_eq(&entry.instance, instance);
        let mut table = self.write();
        let found = table.actors.find_entry(spread(instance.key.hash()), is_it);
        Some(found.ok()?.remove().0.actor)
    }

    /// Ends all actors, including those with a suspended handler.
    pub(crate) fn clear(&self) {
        let actors = std::mem::take(&mut self.write().actors);
        actors.iter().for_each(|it| it.instance.end());
        actors.iter().for_each(|it| it.actor.stop());
    }

    /// Allows or forbids direct calls from clients.
    pub(crate) fn set_open(&self, is_open: bool) {
        self.write().is_closed = !is_open;
    }

    fn read(&self) -> RwLockReadGuard<'_, ResidentTable> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, ResidentTable> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ResidentEntry {
    fn actor(&self) -> Arc<dyn Resident> {
        Arc::clone(&self.actor)
    }
}

impl ResidentTable {
    fn find(&self, key: KeyRef<'_>) -> Option<&ResidentEntry> {
        let hash = spread(key.hash());
        let is_it = |entry: &ResidentEntry| {
            cpu_cache::prefetch(&*entry.actor);
            cpu_cache::prefetch(&*entry.instance);
            entry.hash == hash && key.is(&entry.instance.key)
        };
        self.actors.find(hash, is_it)
    }
}
