//! What users write: a [`GenServer`] is a server in the sense of Erlang's `gen_server`, whose state
//! survives its node. `handle.rs` has how they call it.

mod follow;
pub(crate) mod handle;
mod reply;
pub(crate) mod timer;
mod tries;

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::SystemTime;

use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::SmolStr;

use crate::call::{Calls, Handler, Version, Waiting};
use crate::clock;
use crate::error::CallError;
use crate::protocol::part::{Cast, TimerChange};
use crate::protocol::types::Key;
use crate::supervisor::Restart;
use crate::sync::lock;

pub use reply::{Answer, BoxError, ReplyTo};

/// A kind of server. Each key names one server of that kind in the whole cluster.
///
/// Calls of one server are handled one after the other. The state that [`handle_call`](Self::handle_call) leaves behind is
/// backed up on other nodes before the caller gets the answer.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};
///
/// struct Player;
///
/// #[derive(Serialize, Deserialize)]
/// enum Call {
///     Reward(i64, ReplyTo<i64>),
///     Points(ReplyTo<i64>),
/// }
///
/// impl GenServer for Player {
///     const NAME: &'static str = "player";
///     type State = i64;
///     type Call = Call;
///
///     async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> {
///         Ok(0)
///     }
///
///     async fn handle_call(&self, _: &Context<Self>, call: Call, points: &mut i64) -> Result<Answer, BoxError> {
///         match call {
///             Call::Reward(more, to) => {
///                 *points += more;
///                 to.reply(points)
///             }
///             Call::Points(to) => to.reply(points),
///         }
///     }
/// }
/// ```
///
/// # Errors and panics
///
/// A handler that says no to its caller [refuses](ReplyTo::refuse) with a type of its own.
///
/// After an error, the caller gets [`CallError::Failed`], and the state is as before. If the error is that of a call to another server,
/// and a retry may succeed, the caller gets that error. A panic ends the server as well: its caller
/// gets [`CallError::Crashed`], and the supervisor starts the server again at once, with the state of its last backup.
///
/// The first call installs a panic hook, so that the report of a panic has its place in the source. This hook passes all panics
/// outside of handlers to the hook before it. If the application sets another hook later, that hook gets the panics of handlers,
/// too, and their reports have only the message.
///
/// States and calls are written with the names of their fields, so that nodes of two releases of a program can work in one cluster:
/// see [upgrades](crate::guide::upgrades).
pub trait GenServer: Sized + Send + Sync + 'static {
    /// Names the kind on the wire. It must be the same on every node, and unique among the registered kinds.
    const NAME: &'static str;

    /// The version of the state. A node does not touch a state that has a later version than its own: calls fail there, and
    /// succeed after the upgrade of that node. So after a release with a raised version there is no way back.
    const VERSION: u32 = 0;

    /// Whether nodes with a [disk](crate::NodeBuilder::disk) write the servers of this type there. Say no if [`init`](Self::init) reads
    /// a database: after a power cut, the disk may have an older state than the database, and would bring that back.
    const ON_DISK: bool = true;

    /// Whether each answer waits until it is on the disks of the owner and the keepers, as with [`Server::sure`](crate::Server::sure).
    const SURE: bool = false;

    /// The state of a server, which is backed up. Written, it has at most [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX) bytes.
    ///
    /// All attributes of serde work. A few values cannot be told apart when they are written, as `Some(None)` and `None`. Such a
    /// state is refused, and the call fails: always in debug builds, otherwise for the 1st, 2nd, 4th, 8th … state of the kind.
    ///
    /// When a server has ended, a thread that does nothing else drops its state; the server may live again by then.
    type State: Serialize + DeserializeOwned + Send + 'static;

    /// What a server can be asked. A variant that is answered has a [`ReplyTo`] with the type of its answer.
    type Call: Serialize + DeserializeOwned + Send + 'static;

    /// The state of a server that was never called before, or was deleted. After an error there is no such server, and the next
    /// call tries again.
    fn init(
        &self,
        cx: &Context<Self>,
    ) -> impl Future<Output = Result<Self::State, BoxError>> + Send;

    /// Handles one call. If the state is the same as before, byte for byte, nothing is written.
    ///
    /// The handler may run in the caller's task. It should neither compute long nor block its thread (see
    /// [`NodeBuilder::register`](crate::NodeBuilder::register)).
    ///
    /// A handler has no time limit, and the server's other calls wait for it. So limit what it waits for.
    ///
    /// What it does elsewhere, in a database for example, may happen more than once: if the server crashes, or its node is lost,
    /// before the backup, the call or its retry starts over from the last backup.
    fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Self::Call,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<Answer, BoxError>> + Send;

    /// Removes secrets from the state and the call before they are written to the file of a crash: see
    /// [`testing::replay`](crate::testing::replay). The state is None if the server was new.
    fn redact(&self, _state: Option<&mut Self::State>, _call: &mut Self::Call) {}

    /// When a server of this kind that has ended is started again.
    fn restart(&self) -> Restart {
        Restart::default()
    }
}

/// The time, as one handler sees it.
pub(crate) struct Moment {
    /// Since 1970.
    pub(crate) now_ms: u64,
    /// The names of the timers whose time has come, and whose calls the server has not got yet.
    pub(crate) due: Vec<SmolStr>,
}

/// What a handler can do besides changing its state.
pub struct Context<G> {
    key: Key,
    version: Version,
    moment: Moment,
    /// None once the handler has ended.
    calls: Option<Arc<dyn Calls>>,
    /// The servers that wait for this handler.
    waiting: Waiting,
    /// Made when the handler asks for the first other server.
    handler: OnceLock<Arc<Handler>>,
    deletes: AtomicBool,
    timers: Mutex<Vec<TimerChange>>,
    of: PhantomData<fn(G)>,
}

impl<G: GenServer> Context<G> {
    pub(crate) fn new(
        key: &Key,
        version: Version,
        moment: Moment,
        calls: Arc<dyn Calls>,
        waiting: Waiting,
    ) -> Self {
        Self {
            key: key.clone(),
            version,
            moment,
            calls: Some(calls),
            waiting,
            handler: OnceLock::new(),
            deletes: AtomicBool::new(false),
            timers: Mutex::default(),
            of: PhantomData,
        }
    }

    /// The name of this server among those of its kind.
    pub fn key(&self) -> &str {
        self.key.name()
    }

    /// The version that the state has after this call, if the call changes it. A database that takes only greater versions than
    /// the one that it has is safe from an owner that was replaced and does not know it yet.
    pub fn version(&self) -> Version {
        self.version
    }

    /// When the call was made, to the millisecond. A handler that takes its time from here can be [simulated](crate::guide::testing).
    ///
    /// The time travels with the call. So a handler that runs again sees the same one: after a crash or the loss of its node, and in
    /// retries through one [handle](crate::Server::with_id). The call of a timer has the time at which the timer was due.
    ///
    /// The wall clock of the caller's node gives the time, and calls overtake each other. So it can be earlier than in the call before:
    /// take differences with `duration_since(..).unwrap_or_default()`.
    pub fn now(&self) -> SystemTime {
        clock::from_ms(self.moment.now_ms)
    }

    /// Deletes this server with its state and all backups, if the handler succeeds. The next call begins with
    /// [`init`](GenServer::init).
    pub fn delete(&self) {
        self.deletes.store(true, Relaxed);
    }

    fn calls(&self) -> &Arc<dyn Calls> {
        self.calls.as_ref().expect("the handler runs")
    }

    /// Takes the changes that the handler has made to the timers.
    pub(crate) fn take_timers(&self) -> Vec<TimerChange> {
        std::mem::take(&mut *lock(&self.timers))
    }

    pub(crate) fn deletes(&self) -> bool {
        self.deletes.load(Relaxed)
    }

    /// How the last call of the handler that failed ended.
    pub(crate) fn last_failure(&self) -> Option<CallError> {
        self.handler.get()?.last_failure()
    }

    /// Returns the way to other servers, once the handler has ended. The next handler gets it: all threads would write to one count if
    /// each call cloned the `Arc`.
    pub(crate) fn take_calls(&mut self) -> Option<Arc<dyn Calls>> {
        self.calls.take()
    }

    /// Ends the handler, and returns its casts.
    pub(crate) fn end(&self) -> Vec<Cast> {
        self.handler
            .get()
            .map_or(Vec::new(), |handler| handler.end())
    }
}

impl<G> Drop for Context<G> {
    fn drop(&mut self) {
        // The handler may have failed. From now on, the servers that the application keeps send their casts at once.
        if let Some(handler) = self.handler.get() {
            handler.end();
        }
    }
}

impl<G> fmt::Debug for Context<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("key", &self.key)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}
