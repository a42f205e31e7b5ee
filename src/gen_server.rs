//! What users write, and how they call it: a [`GenServer`] is a server in the sense of Erlang's `gen_server`, whose state
//! survives its node.

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::hash::Hash;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use siphasher::sip128::{Hasher128, SipHasher13};
use smol_str::SmolStr;

use crate::call::{self, CallId, Calls, Handler, Version, Waiting};
use crate::clock;
use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::part::{Cast, NewTimer};
use crate::protocol::snapshot::Timer;
use crate::protocol::types::{Key, KeyRef, Kind, RequestId};
use crate::supervisor::Restart;
use crate::sync::lock;

/// Any error of a handler. The operator `?` makes one of every error type.
pub type BoxError = Box<dyn Error + Send + Sync>;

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

/// The way back to the caller. It takes no room in a call: it only says which type the answer has.
pub struct ReplyTo<T>(PhantomData<fn(T)>);

impl<T> ReplyTo<T> {
    /// Nobody waits: for a call that is [cast](Server::cast).
    pub const NOBODY: Self = Self(PhantomData);
}

impl<T: Serialize> ReplyTo<T> {
    /// Answers the caller, once the handler has returned and the state is backed up.
    ///
    /// # Errors
    /// The answer cannot be written, or is too long.
    pub fn reply(self, answer: &T) -> Result<Answer, BoxError> {
        Ok(Answer {
            outcome: call::answered(answer)?,
            is_unchanged: false,
        })
    }
}

impl<T> Clone for ReplyTo<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for ReplyTo<T> {}

impl<T> fmt::Debug for ReplyTo<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReplyTo")
    }
}

impl<T> Serialize for ReplyTo<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_unit()
    }
}

impl<'de, T> Deserialize<'de> for ReplyTo<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // A later release may write something here.
        IgnoredAny::deserialize(from).map(|_| Self::NOBODY)
    }
}

/// What a handler returns. Only [`ReplyTo::reply`] makes an answer, so the compiler checks its type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    pub(crate) outcome: Blob,
    pub(crate) is_unchanged: bool,
}

impl Answer {
    /// No answer: for calls that are [cast](Server::cast).
    pub const NONE: Self = Self {
        outcome: Blob::EMPTY,
        is_unchanged: false,
    };

    /// Says that the handler has not changed the state. This makes reads of large states fast: otherwise the whole state is
    /// written after each call, to see whether it has changed.
    ///
    /// Debug builds check each such answer, and the call fails if the state has changed. Release builds check the 1st, 2nd, 4th,
    /// 8th … of a server type on a node: a change that nobody notices is backed up only with the next one.
    #[must_use]
    pub fn unchanged(mut self) -> Self {
        self.is_unchanged = true;
        self
    }
}

/// What a handler can do besides changing its state.
pub struct Context<G> {
    key: Key,
    version: Version,
    /// None once the handler has ended.
    calls: Option<Arc<dyn Calls>>,
    /// The servers that wait for this handler.
    waiting: Waiting,
    /// Made when the handler asks for the first other server.
    handler: OnceLock<Arc<Handler>>,
    deletes: AtomicBool,
    timer: Mutex<NewTimer>,
    of: PhantomData<fn(G)>,
}

impl<G: GenServer> Context<G> {
    pub(crate) fn new(
        key: &Key,
        version: Version,
        calls: Arc<dyn Calls>,
        waiting: Waiting,
    ) -> Self {
        Self {
            key: key.clone(),
            version,
            calls: Some(calls),
            waiting,
            handler: OnceLock::new(),
            deletes: AtomicBool::new(false),
            timer: Mutex::default(),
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

    /// Another server, or one of another kind.
    ///
    /// A [`call`](Server::call) leaves when the state that this handler began with is backed up, and does not wait for its end: if the
    /// handler then fails, the call was carried out all the same. So what must happen in both
    /// servers or in none is first noted here, and delivered [later](crate::guide::other_servers#what-must-arrive). A call that comes
    /// back to a server that waits for it fails with [`CallError::Loop`]. A [`cast`](Server::cast) leaves when the state after this
    /// call is backed up, and does not leave if the handler fails.
    pub fn server<H: GenServer>(&self, key: &str) -> Server<H> {
        let handler = self.handler.get_or_init(|| {
            let mut waiting = self.waiting.clone();
            waiting.push(self.key.hash());
            let mut before = self.version;
            before.number = before.number.saturating_sub(1);
            Handler::new((self.key.clone(), before), waiting)
        });
        let calls = self.calls.as_ref().expect("the handler runs");
        Server {
            handler: Some(Arc::clone(handler)),
            ..Server::new(calls, key)
        }
    }

    /// Has this server get `call` later, once the handler has succeeded. The call is kept with the state: it comes wherever the
    /// server lives then, also after a crash, the loss of its node, or a rest. Nobody gets its answer.
    ///
    /// A server has one timer: the last call of this function counts, and [`cancel_timer`](Self::cancel_timer) ends it. The time is
    /// that of the wall clocks of the nodes. The call comes a tenth of a second late at most, unless nobody can answer then, or
    /// thousands come at once. If its handler fails, it does not come again, unless another server did not answer the handler.
    ///
    /// # Errors
    /// The call cannot be written, or is too long.
    pub fn send_after(&self, after: Duration, call: G::Call) -> Result<(), BoxError> {
        let after = u64::try_from(after.as_millis()).unwrap_or(u64::MAX);
        let call = encoding::collect(|to| encoding::append(&call, to))?;
        let due = clock::now_ms().saturating_add(after);
        *lock(&self.timer) = NewTimer::Is(Some(Box::new(Timer::new(due, after, call))));
        Ok(())
    }

    /// Ends the timer of this server, if there is one, once the handler has succeeded.
    pub fn cancel_timer(&self) {
        *lock(&self.timer) = NewTimer::Is(None);
    }

    pub(crate) fn timer(&self) -> NewTimer {
        std::mem::take(&mut *lock(&self.timer))
    }

    /// Deletes this server with its state and all backups, if the handler succeeds. The next call begins with
    /// [`init`](GenServer::init).
    pub fn delete(&self) {
        self.deletes.store(true, Relaxed);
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

/// An id of a client, and whether some try under it may have been carried out.
#[derive(Clone)]
struct Once {
    id: RequestId,
    is_open: Arc<AtomicBool>,
}

/// One server, wherever it lives. To make this handle costs nothing: nobody is asked. It does not keep its node running.
pub struct Server<G> {
    calls: Arc<dyn Calls>,
    name: SmolStr,
    once: Option<Once>,
    patience: Option<Duration>,
    /// The handler that made this handle.
    handler: Option<Arc<Handler>>,
    of: PhantomData<fn(G)>,
}

impl<G: GenServer> Server<G> {
    pub(crate) fn new(calls: &Arc<dyn Calls>, name: &str) -> Self {
        Self {
            calls: Arc::clone(calls),
            name: name.into(),
            once: None,
            patience: None,
            handler: None,
            of: PhantomData,
        }
    }

    /// Calls the server, and waits for its answer. The node that is asked first creates a server that does not exist.
    ///
    /// ```no_run
    /// # use serde::{Deserialize, Serialize};
    /// # use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo};
    /// # struct Player;
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Call { Reward(i64, ReplyTo<i64>), Points(ReplyTo<i64>) }
    /// # impl GenServer for Player {
    /// #     const NAME: &'static str = "player";
    /// #     type State = i64;
    /// #     type Call = Call;
    /// #     async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> { Ok(0) }
    /// #     async fn handle_call(&self, _: &Context<Self>, _: Call, _: &mut i64) -> Result<Answer, BoxError> { Ok(Answer::NONE) }
    /// # }
    /// # async fn run(node: Node) -> Result<(), CallError> {
    /// let alice = node.server::<Player>("alice");
    /// let points = alice.call(|to| Call::Reward(5, to)).await?;
    /// assert_eq!(alice.call(Call::Points).await?, points);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If you drop the future, the call goes on. Await it in the runtime in which the node was started: the handler may run in the
    /// caller's task, and the tasks that it spawns end with that runtime.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call<T: DeserializeOwned>(
        &self,
        ask: impl FnOnce(ReplyTo<T>) -> G::Call,
    ) -> Result<T, CallError> {
        let request = self.request(|id, waiting| {
            let call = ask(ReplyTo::NOBODY);
            let request = call::request(id, waiting, &call)?;
            call::checked(request, &call)
        });
        self.answer(request).await
    }

    /// Deletes the server with its state and all its backups. Returns false if there is none. Calls that wait for it, and later ones,
    /// begin a new one.
    ///
    /// If the outcome may be unknown, delete with an id, as you would [call](Self::with_id): a first try that comes late could delete
    /// what was written since.
    ///
    /// ```no_run
    /// # use statekeeper::{CallError, GenServer, Node};
    /// # async fn end<Session: GenServer>(node: Node, number: u64) -> Result<(), CallError> {
    /// let session = node.server::<Session>("ann").with_id(("logout", number));
    /// let existed = session.delete().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn delete(&self) -> Result<bool, CallError> {
        let request = self.request(|id, waiting| Ok(call::asked_by(&call::delete(), id, waiting)));
        self.answer(request).await
    }

    /// Sends a call that nobody waits for. It is carried out once, or not at all: not if this node or the server's is lost, or
    /// too many calls wait on one of them, or the server that casts moves before its change is backed up.
    ///
    /// # Errors
    /// See [`CallError`]. The call was not sent.
    pub fn cast(&self, call: G::Call) -> Result<(), CallError> {
        let key = self.key()?;
        let request = call::request(self.id(), &[], &call)
            .and_then(|request| call::checked(request, &call))
            .map_err(CallError::Codec)?;
        let cast = Cast {
            key: key.to_key(),
            request,
        };
        let cast = match &self.handler {
            Some(handler) => handler.keep(cast),
            None => Some(cast),
        };
        match cast {
            Some(Cast { request, .. }) => self.calls.ask(key, request, None).map(drop),
            None => Ok(()),
        }
    }

    /// Waits until the server has a later version than `since`, and notes it there. So a loop of this and a call misses no change,
    /// whichever nodes are lost meanwhile. Several changes may count as one.
    ///
    /// The first wait, with [`Version::default`], ends at once. A server that has moved to another node counts as changed, too.
    ///
    /// ```no_run
    /// # use statekeeper::{CallError, GenServer, ReplyTo, Server, Version};
    /// # async fn follow<Room: GenServer>(room: Server<Room>, lines_after: fn(usize, ReplyTo<Vec<String>>) -> Room::Call)
    /// #     -> Result<(), CallError> {
    /// let (mut seen, mut count) = (Version::default(), 0);
    /// loop {
    ///     room.changed(&mut seen).await?;
    ///     for line in room.call(|to| lines_after(count, to)).await? {
    ///         println!("{line}");
    ///         count += 1;
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// The key is no name, or this node has stopped. While the node cannot answer, this waits.
    pub async fn changed(&self, since: &mut Version) -> Result<(), CallError> {
        let mut versions = self.calls.versions(self.key()?)?;
        let later = versions.wait_for(|version| version > since).await;
        *since = *later.map_err(|_| CallError::Leaving)?;
        Ok(())
    }

    /// Calls through the result are carried out once, however often and on whatever node they are tried with the same `id`. A
    /// retry gets the answer, or the report of the failure, of the first try.
    ///
    /// An id names an attempt, not a thing: who wants the same thing again needs a new id, or gets the old answer. So make the id
    /// when the client decides, from the number of his order for example, and keep it until he has an answer.
    ///
    /// ```no_run
    /// # use statekeeper::{GenServer, Node};
    /// # fn run<Hall: GenServer>(node: Node, order: u64) {
    /// let hall = node.server::<Hall>("opera").with_id(("order", order));
    /// # }
    /// ```
    ///
    /// An id counts for five minutes, also if the server is deleted meanwhile. A server remembers its latest 15,000 ids: fifty calls a
    /// second. A try that comes later is carried out again. The server keeps its latest 32 answers, and of those above 64 KiB
    /// only the latest. A retry whose answer is forgotten fails with [`CallError::Answer`], which says that the call was carried out.
    ///
    /// After a try with an unknown outcome, a refused retry through the same handle, or a clone of it, fails with [`CallError::Lost`],
    /// since the first try may have counted.
    #[must_use]
    pub fn with_id(self, id: impl Into<CallId>) -> Self {
        self.under(id.into().into())
    }

    /// Like [`with_id`](Self::with_id), for any value that has a hash. Use this only for retries on the same node: the hash of a value
    /// can differ between nodes that other compilers built, and between types of numbers.
    #[must_use]
    pub fn once(self, id: impl Hash) -> Self {
        let mut hasher = SipHasher13::new();
        id.hash(&mut hasher);
        self.under(RequestId(hasher.finish128().as_u128()))
    }

    fn under(self, id: RequestId) -> Self {
        let is_open = Arc::default();
        let once = Some(Once { id, is_open });
        Self { once, ..self }
    }

    /// How long calls through the result wait for their answers, instead of
    /// [`Config::call_timeout`](crate::config::Config::call_timeout).
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        let patience = Some(timeout);
        Self { patience, ..self }
    }

    fn id(&self) -> Option<RequestId> {
        self.once.as_ref().map(|once| once.id)
    }

    fn key(&self) -> Result<KeyRef<'_>, CallError> {
        Key::check(&self.name).map_err(CallError::Key)?;
        Ok(KeyRef::new(Kind::of(G::NAME), &self.name))
    }

    /// Makes a request. `request` gets the id, and the servers that wait for the answer.
    fn request(
        &self,
        request: impl FnOnce(Option<RequestId>, &[u64]) -> Result<Request, String>,
    ) -> Result<(KeyRef<'_>, Request), CallError> {
        let key = self.key()?;
        let running = call::running();
        let waiting = self.handler.as_deref().map(Handler::waiting);
        let waiting = waiting.unwrap_or(running.as_slice());
        if waiting.contains(&key.hash()) {
            return Err(CallError::Loop);
        }
        let request = request(self.id(), waiting).map_err(CallError::Codec)?;
        Ok((key, request))
    }

    /// Sends a request, and waits for the outcome.
    async fn answer<T: DeserializeOwned>(
        &self,
        request: Result<(KeyRef<'_>, Request), CallError>,
    ) -> Result<T, CallError> {
        let outcome = match request {
            Ok((key, request)) => self.send(key, request).await,
            Err(error) => Err(error),
        };
        let answer = match &outcome {
            Ok(outcome) => call::read_outcome(outcome),
            Err(error) => Err(error.clone()),
        };
        match answer {
            Ok(answer) => {
                self.set_open(false);
                encoding::read(answer).map_err(CallError::Answer)
            }
            Err(error) => {
                let error = self.judge(error, outcome.is_ok());
                if let Some(handler) = &self.handler {
                    handler.note_failure(&error);
                }
                Err(error)
            }
        }
    }

    async fn send(&self, key: KeyRef<'_>, request: Request) -> Result<Blob, CallError> {
        if let Some(handler) = &self.handler {
            let backed_up = handler.backed_up(&*self.calls, self.patience);
            Box::pin(backed_up).await?;
        }
        let asked = self.calls.ask(key, request, self.patience)?;
        asked.outcome().await
    }

    /// The error of a try. If an earlier try under the same id may have been carried out, a refusal of this one says nothing.
    /// `has_outcome`: the server itself says so.
    fn judge(&self, error: CallError, has_outcome: bool) -> CallError {
        match &error {
            CallError::Unknown { .. } | CallError::Lost => self.set_open(true),
            CallError::Crashed(_)
            | CallError::Failed(_)
            | CallError::Codec(_)
            | CallError::Answer(_)
                if has_outcome =>
            {
                self.set_open(false);
            }
            _ if self.is_open() => return CallError::Lost,
            _ => {}
        }
        error
    }

    fn is_open(&self) -> bool {
        let once = self.once.as_ref();
        once.is_some_and(|once| once.is_open.load(Relaxed))
    }

    fn set_open(&self, is_open: bool) {
        if let Some(once) = &self.once {
            once.is_open.store(is_open, Relaxed);
        }
    }
}

impl<G> Clone for Server<G> {
    fn clone(&self) -> Self {
        Self {
            calls: Arc::clone(&self.calls),
            name: self.name.clone(),
            once: self.once.clone(),
            patience: self.patience,
            handler: self.handler.clone(),
            of: PhantomData,
        }
    }
}

impl<G> fmt::Debug for Server<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
