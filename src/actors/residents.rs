//! The servers that live in one part of the key space, whatever their server types are.

use std::ops::Range;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use hashbrown::HashTable;
use ractor::ActorId;

use crate::protocol::engine::Request;
use crate::protocol::part::LastWords;
use crate::protocol::types::{KeyRef, spread};

use super::calls::{Client, Reply};
use super::instance::Instance;
use super::load::Queued;

/// A server has something to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Busy;

/// A server that lives here.
pub(crate) trait Resident: Send + Sync {
    /// This life of the server.
    fn instance(&self) -> &Arc<Instance>;
    /// Runs the call of a client in the client's task. Returns the call if the server is busy or has ended.
    fn call(
        self: Arc<Self>,
        request: Request,
        queued: Queued,
        client: Client,
    ) -> Result<Reply, (Request, Queued)>;
    /// Adds a call to the server's queue. Returns whether the caller must have the queue [run](Self::run).
    fn queue(&self, request: Request) -> bool;
    /// Runs the queued calls, until there are none or one of them waits in its handler. The rest goes on in a task.
    fn run(self: Arc<Self>);
    /// Whether the server has something to do.
    fn is_busy(&self) -> bool;
    /// The backup of an idle server with its version, if it remembers requests that its part has not been told of. The part asks
    /// before it ends the server.
    ///
    /// # Errors
    /// The server is busy.
    fn last_words(&self) -> Result<Option<LastWords>, Busy>;
    /// Ends the server silently.
    fn stop(&self);
    /// Ends the server as a crash would.
    fn kill(&self);
    /// Its ractor actor, if it has one.
    fn actor(&self) -> Option<ActorId>;
}

/// The servers by key. Clients read it, and the part's driver writes it.
#[derive(Default)]
pub(crate) struct Residents(RwLock<Table>);

#[derive(Default)]
struct Table {
    servers: HashTable<Entry>,
    is_closed: bool,
}

struct Entry {
    /// The [`spread`] hash of the key. It is stored here so that a search does not read the memory of other servers.
    hash: u64,
    server: Arc<dyn Resident>,
}

impl Residents {
    /// The server of that key, if it lives here.
    pub(super) fn get(&self, key: KeyRef<'_>) -> Option<Arc<dyn Resident>> {
        self.read().find(key).cloned()
    }

    /// The server of that key, if it lives here and clients may call it.
    pub(super) fn get_open(&self, key: KeyRef<'_>) -> Option<Arc<dyn Resident>> {
        let table = self.read();
        table.find(key).filter(|_| !table.is_closed).cloned()
    }

    /// How many live here.
    pub(super) fn len(&self) -> usize {
        self.read().servers.len()
    }

    /// How many places the table has.
    pub(super) fn places(&self) -> usize {
        self.read().servers.num_buckets()
    }

    /// Passes the servers in these places to `visit`.
    pub(super) fn visit(&self, places: Range<usize>, mut visit: impl FnMut(&Arc<Instance>)) {
        let table = self.read();
        let entries = places.filter_map(|place| table.servers.get_bucket(place));
        entries.for_each(|entry| visit(entry.server.instance()));
    }

    /// Adds a server that has started.
    pub(super) fn insert(&self, server: Arc<dyn Resident>) {
        let hash = spread(server.instance().key.hash());
        let servers = &mut self.write().servers;
        servers.insert_unique(hash, Entry { hash, server }, |entry| entry.hash);
    }

    /// Ends the instance, and takes its server out if it still lives here.
    pub(super) fn remove(&self, instance: &Arc<Instance>) -> Option<Arc<dyn Resident>> {
        instance.end();
        let is_it = |entry: &Entry| Arc::ptr_eq(entry.server.instance(), instance);
        let mut table = self.write();
        let found = table.servers.find_entry(spread(instance.key.hash()), is_it);
        Some(found.ok()?.remove().0.server)
    }

    /// Ends all servers, including those whose handlers wait.
    pub(super) fn clear(&self) {
        let servers = std::mem::take(&mut self.write().servers);
        servers.iter().for_each(|it| it.server.instance().end());
        servers.iter().for_each(|it| it.server.stop());
    }

    /// Lets clients call the servers directly, or not.
    pub(super) fn set_open(&self, is_open: bool) {
        self.write().is_closed = !is_open;
    }

    fn read(&self) -> RwLockReadGuard<'_, Table> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Table> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn find(&self, key: KeyRef<'_>) -> Option<&Arc<dyn Resident>> {
        let hash = spread(key.hash());
        let is_it = |entry: &Entry| entry.hash == hash && key.is(&entry.server.instance().key);
        self.servers.find(hash, is_it).map(|entry| &entry.server)
    }
}
