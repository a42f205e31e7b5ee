//! A part of the key space, as its clients and servers see it. Calls enter here.
//!
//! ```text
//!   client ──▶ server, if it lives here and is idle ──▶ inbox ──▶ driver ──▶ keepers ──▶ driver ──▶ client
//!      │          └─ a read of a backed-up state ──────────────────────────────────────────────────────┘
//!      └─────▶ inbox, otherwise
//! ```

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use tokio::runtime::Handle;
use tokio::task;

use crate::call::Calls;
use crate::error::CallError;
use crate::log::throttle::Throttle;
use crate::log::warn;
use crate::protocol::PARTS;
use crate::protocol::engine::{Answer, Holdings, Located, Page, REQUEST_BYTES, Request, Selection};
use crate::protocol::part::requests;
use crate::protocol::types::{KeyRef, Kind, NodeName};

use super::calls::{Client, Port, Refused, Reply, Wait};
use super::circles::OpenCalls;
use super::contain;
use super::idle::Turn;
use super::inbox::Inbox;
use super::lease::Lease;
use super::load::Load;
use super::memory::Memory;
use super::messages::ToPart;
use super::residents::Residents;

/// The number of the part of the key space that a key belongs to.
pub(crate) fn part_of(key: KeyRef<'_>) -> usize {
    // This uses the high bits, since the low bits place the keys in the tables of a part.
    (key.hash() >> 32) as usize % PARTS
}

/// A node, as its servers see it.
pub(crate) struct ThisNode {
    /// Its name, for reports.
    pub(crate) name: NodeName,
    /// The way to other servers.
    pub(crate) calls: Arc<dyn Calls>,
    /// Where crashes leave files; none if they leave none.
    pub(crate) crashes: Option<PathBuf>,
    /// The release of the application.
    pub(crate) release: String,
    /// The calls that its handlers wait for.
    pub(crate) open_calls: OpenCalls,
    pub(crate) throttles: Throttles,
    pub(crate) memory: Memory,
}

impl ThisNode {
    /// Counts and logs a call that is refused with [`CallError::Full`].
    pub(super) fn report_refusal(&self) {
        self.memory.count_refusal();
        if let Some(suppressed) = self.throttles.refused.pass() {
            warn!(node = %self.name, suppressed, "{}", CallError::Full);
        }
    }
}

/// The statistics of the actors of one shard.
#[derive(Default)]
pub(crate) struct ActorCounts {
    /// How many of each type are busy.
    pub(super) busy: Vec<(Kind, u64)>,
    /// The largest state of each type, in bytes.
    pub(super) largest: Vec<(Kind, usize)>,
    /// See [`Mover`](super::mover::Mover).
    pub(super) moves: u64,
    pub(super) scans: u64,
}

/// What clients can cause as often as they like, and the log has at most once a second.
#[derive(Default)]
pub(crate) struct Throttles {
    /// Calls that panicked.
    pub(crate) crashes: Throttle,
    /// Files with which a panic can happen again.
    pub(super) files: Throttle,
    /// Calls that failed, and that nobody waits for.
    pub(super) casts: Throttle,
    /// Actors and writes for which there is no room.
    refused: Throttle,
}

/// What clients, servers and the driver of one part share.
pub(crate) struct PartHandle {
    /// The number of the part, from 0 to [`PARTS`] - 1.
    pub(crate) index: usize,
    pub(crate) this_node: Arc<ThisNode>,
    pub(crate) inbox: Inbox<ToPart>,
    pub(crate) load: Arc<Load>,
    pub(crate) residents: Residents,
    pub(crate) lease: Arc<Lease>,
    /// The time of the clock by which servers become idle, as of the last tick.
    pub(crate) turn: AtomicU64,
    /// What the part has, as of the last tick.
    pub(crate) holdings: Mutex<Holdings>,
    pub(super) actors: Mutex<ActorCounts>,
    /// The memory of its slots and of its active actors, as of the last round. These counts must not lag behind the resident size.
    pub(super) stored_bytes: AtomicUsize,
    pub(super) active_bytes: AtomicUsize,
    /// The runtime in which handlers that wait go on.
    pub(super) runtime: Handle,
}

impl PartHandle {
    /// A part of a node that runs in the current runtime.
    pub(crate) fn new(
        index: usize,
        this_node: Arc<ThisNode>,
        load: Load,
        lease: Arc<Lease>,
    ) -> Self {
        Self {
            index,
            this_node,
            inbox: Inbox::new(),
            load: Arc::new(load),
            residents: Residents::default(),
            lease,
            turn: AtomicU64::new(0),
            holdings: Mutex::default(),
            actors: Mutex::default(),
            stored_bytes: AtomicUsize::new(0),
            active_bytes: AtomicUsize::new(0),
            runtime: Handle::current(),
        }
    }

    /// Calls a server. If it lives here and is idle, it handles the call now, in the client's task: no other task
    /// has to be woken. Otherwise the call goes into the inbox of the part.
    pub(crate) fn call(
        &self,
        key: KeyRef<'_>,
        request: Request,
        client: Client,
    ) -> Result<Reply, Refused> {
        let bytes = request.weight();
        if !self.load.admits(bytes) {
            return Err(Refused::Overloaded);
        }
        // The call is counted before the server is looked up: when the node leaves, the part first closes the servers to
        // clients, and then waits for all calls that are counted.
        let queued = self.load.queue(bytes);
        // A handler that calls another server must not grow the stack.
        let may_run = self.load.has_room() && !contain::is_inside();
        // The part itself notes who waits for changes.
        let may_run = may_run && requests::watcher(&request).is_none();
        // Only the shard knows whether a keeper lacks its copy.
        let may_run = may_run && !self.this_node.memory.is_degraded();
        // A client can cast from a thread without a runtime. A handler needs one. Every task has one, which is faster to see.
        let may_run = may_run && (task::try_id().is_some() || Handle::try_current().is_ok());
        let server = may_run.then(|| self.residents.get_open(key)).flatten();
        let (request, queued) = match server {
            Some(server) => match server.call(request, queued, client) {
                Ok(reply) => return Ok(reply),
                Err(call) => call,
            },
            None => (request, queued),
        };
        let (port, wait) = Wait::begin(&self.load);
        self.tell(ToPart::Call {
            port: Port::Call(port, client),
            key: key.to_key(),
            request,
            queued,
        })?;
        Ok(Reply::Later(wait))
    }

    /// Asks where a server is.
    pub(crate) fn locate(
        &self,
        key: KeyRef<'_>,
    ) -> Result<Wait<Result<Option<Located>, Answer>>, Refused> {
        if !self.load.admits(REQUEST_BYTES) {
            return Err(Refused::Overloaded);
        }
        let (port, wait) = Wait::begin(&self.load);
        self.tell(ToPart::Locate {
            port: Port::Locate(port),
            key: key.to_key(),
            queued: self.load.queue(REQUEST_BYTES),
        })?;
        Ok(wait)
    }

    /// Lists the keys of a kind whose hashes are `from` or greater, a range of them.
    pub(crate) fn keys(
        &self,
        kind: Kind,
        from: u64,
        selection: Box<Selection>,
    ) -> Result<Wait<Result<Page, Answer>>, Refused> {
        if !self.load.admits(REQUEST_BYTES) {
            return Err(Refused::Overloaded);
        }
        let (port, wait) = Wait::begin(&self.load);
        let port = Port::List(port);
        self.tell(ToPart::List {
            port,
            kind,
            from,
            selection,
        })?;
        Ok(wait)
    }

    /// The current time of the clock by which servers become idle.
    pub(super) fn now(&self) -> Turn {
        self.turn.load(Relaxed)
    }

    fn tell(&self, item: ToPart) -> Result<(), Refused> {
        if !self.inbox.put(item) {
            return Err(Refused::Closed);
        }
        self.inbox.wake();
        Ok(())
    }

    /// Ends all servers. Clients hear that nobody will answer.
    pub(crate) fn close(&self) {
        self.inbox.close();
        self.residents.set_open(false);
        self.residents.clear();
    }

    /// If several clients wait, lets them send their next calls first. Tokio runs a woken task at once, so the part would
    /// otherwise handle these calls one by one.
    pub(super) async fn let_others_ask(&self) {
        if self.load.clients() > 1 {
            task::yield_now().await;
        }
    }
}

impl fmt::Debug for PartHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Part").finish_non_exhaustive()
    }
}
