//! The trait that users implement: a [`GenServer`] is an actor in the style of Erlang's
//! `gen_server`, whose state survives the loss of its node.
//!
//! | file | job |
//! | --- | --- |
//! | `handle.rs` | [`Server`](crate::Server), through which an actor is called |
//! | `raw_handle.rs` | the type-erased part of a handle, which builds and sends requests |
//! | `actor_type.rs` | the registration of an actor type, and the handle that it has |
//! | `request.rs` | the request that a client's method returns, and the ways to deliver it |
//! | `deletion.rs`, `tenant.rs` | the deletion of one actor, and of all actors of a tenant |
//! | `retry.rs` | the retries of a call, with backoff |
//! | `follow.rs` | subscriptions to an actor's changes |
//! | `filter.rs` | which calls clients outside the cluster may make |
//! | `signatures.rs` | the arguments of each method, and a sample call |
//! | `reply.rs`, `method_error.rs` | what a handler returns, and what a method returns |
//! | `later.rs`, `later_wait.rs` | how a handler defers and gives a reply, and how its caller waits |
//! | `send.rs`, `send_result.rs` | how a handler makes reliable sends, and their results |
//! | `job.rs`, `job_type.rs` | jobs, and the list of an actor type's job types |
//! | `history/` | events: how a handler emits them, and how clients read them |
//! | `table/` | tables: how a handler reads and edits them, and how they are loaded |
//! | `value_types.rs` | the types of the events and the replies, for the checks of a deploy |
//! | `timeout.rs` | a timeout for handlers and jobs |
//! | `timer.rs` | how a handler sets and cancels timers |

pub(crate) mod actor_type;
pub(crate) mod deletion;
mod filter;
mod follow;
pub(crate) mod handle;
pub(crate) mod history;
pub(crate) mod job;
pub(crate) mod job_type;
pub(crate) mod later;
mod later_wait;
pub(crate) mod method_error;
pub(crate) mod raw_handle;
mod reply;
pub(crate) mod request;
mod retry;
pub(crate) mod send;
pub(crate) mod send_result;
pub(crate) mod signatures;
pub(crate) mod table;
pub(crate) mod tenant;
pub(crate) mod timeout;
pub(crate) mod timer;
pub(crate) mod value_types;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::SmolStr;

use crate::call::key_privacy::KeyPrivacy;
use crate::call::method_meter::TypeSpec;
use crate::call::mode::CallMode;
use crate::call::{CallChain, CallTransport, Handler, Version};
use crate::encoding::{self, Conversions};
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::dedup::REMEMBERED_MS;
use crate::protocol::history::HistoryEdit;
use crate::protocol::jobs::JobChange;
use crate::protocol::later_replies::ReplyTicket;
use crate::protocol::sends::QueuedSend;
use crate::protocol::shard::{Cast, TimerChange};
use crate::protocol::types::{DurabilityMode, Key};
use crate::stored::decoder::{Decoder, NoMigration, ReadPurpose, StoredValue};
use crate::supervisor::Restart;
use crate::trace::variants;
use crate::util::clock;
use crate::util::discard::discard;
use crate::util::panics::caught;
use crate::util::sync::lock;

use self::table::session::TableSession;
use self::table::table_type::{TableList, TableType};
use self::value_types::{EventType, ReplyType};

pub use filter::CallFilter;
pub use job_type::JobType;
pub use reply::{Answer, BoxError, ReplyTo};

/// An actor type. Each key names one actor of that type in the whole cluster. The attribute
/// [`actor`](crate::guide::actors) implements this trait from the methods of a struct.
///
/// An actor handles one call at a time. The state that [`handle_call`](Self::handle_call) leaves
/// behind is replicated to other nodes, and written to their disks, before the caller gets the
/// answer.
///
/// A block with the attribute `actor` may have these items of this trait and of
/// [`History`](crate::History), without `self`: the constants `DURABLE`, `WRITE_BEHIND`, `ON_DISK`,
/// `ID_WINDOW`, `LENIENT_CALLS`, `CREATED_BY_READS`, `LOG_KEYS`, `SECRET_KEYS`, `VERSION`,
/// `DROPPED`, `EVENT_VERSION` and `RETENTION`, and the functions `migrate`, `migrate_event`,
/// `migrate_call`, `redact` and `restart`.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};
///
/// struct Player;
///
/// #[derive(Serialize, Deserialize)]
/// enum Call {
///     Reward { more: i64, to: ReplyTo<i64> },
///     Points { to: ReplyTo<i64> },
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
///     async fn handle_call(
///         &self,
///         _: &Context<Self>,
///         call: Call,
///         points: &mut i64,
///     ) -> Result<Answer, BoxError> {
///         match call {
///             Call::Reward { more, to } => {
///                 *points = points.checked_add(more).ok_or("too many points")?;
///                 to.reply(points)
///             }
///             Call::Points { to } => to.reply(points),
///         }
///     }
/// }
/// ```
///
/// # Errors and panics
///
/// To reject a call, a handler [refuses](ReplyTo::refuse) it with an error type of its own.
///
/// If the handler returns an error, the caller gets [`CallError::Failed`], and the state is rolled
/// back. If the error comes from this crate, and is temporary or [`CallError::TooLarge`], the
/// caller gets that error instead. A panic also ends the actor: the caller gets
/// [`CallError::Crashed`], and the supervisor restarts the actor at once from its last backup.
///
/// A call that ends the whole process is a [poison message](crate::guide::errors#poison-messages),
/// and is quarantined after it has crashed three nodes. A client that repeats the call under a new
/// id starts the count again. A call that crashes its caller's own node is not counted.
///
/// The first call installs a panic hook, so that a crash report includes the source location. This
/// hook passes all panics outside of handlers to the previous hook. If the application sets another
/// hook later, that hook also gets the panics of handlers, and crash reports have only the message.
///
/// States and calls are serialized with their field names, so that nodes with two releases of an
/// application can work in one cluster: see [changing types](crate::guide::migrations).
#[doc(alias = "actor", alias = "grain")]
#[diagnostic::on_unimplemented(
    note = "an actor type has `#[statekeeper::actor(name = \"..\")]` on its `impl` block, or implements this trait",
    note = "if `{Self}` has that attribute, register `{Self}::actor()`, and write `Context<{Self}Actor>` outside of that block"
)]
pub trait GenServer: Sized + Send + Sync + 'static {
    /// The name of the actor type on the wire. It must be the same on every node, and unique among
    /// the registered types.
    ///
    /// The name is stored with each actor. To change it, stop the type's clients, and wait until
    /// `send list` shows no send from or to the type. Export its actors, delete them, and deploy.
    /// Wait for an empty `send list` again, so that the pages of their events are deleted. Then
    /// change each `type` that names it in the export, and import the lines. The import says what
    /// else to change for events.
    const NAME: &'static str;

    /// The schema version of the state. States of earlier versions go through
    /// [`migrate`](Self::migrate). An actor runs only on a node whose `VERSION` is at least that of
    /// its stored state. While there is none, as after a rollback, its calls fail with
    /// [`CallError::OtherRelease`], and its other work waits.
    ///
    /// Nodes announce their versions, so calls through an old node reach a migrated actor. Only a
    /// read of the state itself gets `OtherRelease` there. Nodes also announce their calls and
    /// arguments, but not the fields inside an argument, nor the variants of a nested or an
    /// internally tagged enum. So raise the version when you add such a field or variant. If an old
    /// node gets the retry of a new call that has run, it reports an unknown outcome.
    const VERSION: u32 = 0;

    /// The stored names of the fields, arguments and tables that the program has removed. A node
    /// keeps any other field that it does not know, since another release may need it.
    ///
    /// A name counts at any depth of the type's states, rows, events, stored calls and inputs of
    /// jobs, wherever this release has no such field. The next write of a value removes it, and the
    /// command `type migrate` does so for all states and rows. Keep the name while you may still
    /// restore an older backup, retention keeps events with it, or clients still send it. Give it
    /// to no new field.
    const DROPPED: &'static [&'static str] = &[];

    /// Whether nodes with a [disk](crate::NodeBuilder::disk) persist the actors of this type. Set
    /// it to false if [`init`](Self::init) reads a database: after a power loss, the disk may have
    /// an older state than the database, and would restore that.
    #[doc(alias = "persistence")]
    const ON_DISK: bool = true;

    /// Whether every call must be durable, as with [`Server::durable`](crate::Server::durable). So
    /// must the changes behind its casts, its timers and its calls to other actors. This wins over
    /// every choice of write-behind.
    #[doc(alias = "fsync")]
    const DURABLE: bool = false;

    /// Whether nothing that leaves these actors waits for a disk, except sends and jobs. That is
    /// faster, but the end of all nodes [loses acknowledged
    /// writes](crate::guide::disks#write-behind).
    const WRITE_BEHIND: bool = false;

    /// For how long an actor remembers the [id](crate::Server::with_id) of a call: from a second to
    /// five minutes. A gap between two calls counts as at most a fifth of it, so that an outage or
    /// a step of the clock does not use it up. The id of a failure lasts this long by the wall
    /// clock.
    ///
    /// An actor takes 300,000 ids that callers have chosen within this time, and refuses further
    /// ones with [`CallError::Overloaded`]. Each write copies all its ids, so a shorter window
    /// makes a busy actor [faster](crate::guide::speed).
    #[doc(alias = "dedup window")]
    const ID_WINDOW: Duration = Duration::from_millis(REMEMBERED_MS);

    /// Whether a call may have arguments and fields that the type does not know, which are then
    /// ignored, and integers in place of strings. A misspelt optional argument then goes unnoticed.
    ///
    /// By default, a call over HTTP, from Erlang or from the shell is refused for either. While the
    /// members have different [releases](crate::guide::migrations) of the type, an unknown argument
    /// gets [`CallError::OtherRelease`]. So does a call from Rust whose actor runs on a node that
    /// does not know an argument, unless its value is `None`, false, zero or empty.
    ///
    /// To check a name such as an alias, a node deserializes the call again: at most 128 times, and
    /// 8 MiB in all. Further names pass, unless their struct has `#[serde(deny_unknown_fields)]`.
    #[doc(alias = "strict")]
    const LENIENT_CALLS: bool = false;

    /// Whether a [read](Self::is_read) of an absent actor stores the result of
    /// [`init`](Self::init). Otherwise `init` runs at each such read, and its state, timers, sends,
    /// jobs and events are dropped. The attribute `actor` sets this only for a block with `init`.
    const CREATED_BY_READS: bool = true;

    /// Whether the log, the spans and the library's errors have the keys of this type. Keys are
    /// often personal data, and a log outlives every erasure. So by default they have `sha256:` and
    /// the first ten hexadecimal digits of the key's hash, also where the actor's own errors and
    /// panics quote it. `actor list TYPE --hash HASH` finds the key. A node can [log all
    /// keys](crate::config::Config::log_keys).
    ///
    /// A guessed key can be checked against its hash. Other values in your errors and in
    /// the names of timers and jobs are logged as they are, even the key of another actor.
    const LOG_KEYS: bool = false;

    /// Whether the keys are secrets, such as session tokens. If so, logs, spans, alarms, errors,
    /// `cluster status`, `actor top` and `method list` show `<secret>` in their place. The actor's
    /// own key is also replaced in the errors and panics of its handlers; a key under 12 bytes only
    /// where it is a whole word. A node that does not host a type hides its keys too.
    ///
    /// A key still appears in:
    ///
    /// - listings of actors, jobs, sends, slow handlers and unreadable items, and the output of an
    ///   operator's other commands
    /// - stores, exports, backups and crash files
    /// - your own log lines and spans, the names of timers and jobs, and the access log of a proxy
    /// - an error that quotes it as a value: one of another actor's handler, or one about a
    ///   malformed call or state
    /// - the log of a node whose release lacks this constant
    const SECRET_KEYS: bool = false;

    /// The calls that clients may make over [HTTP](crate::guide::http) and from
    /// [Erlang](crate::guide::erlang), if the type is exposed there. A program that exposes a type
    /// without this constant does not build. [`CallFilter::ALL`] allows every call, including those
    /// that are meant for timers and other actors, and deletion.
    ///
    /// With a filter, a call that is not public, does not exist or has wrong values gets one and
    /// the same refusal. Clients cannot delete the actors, but can still read their states. Your
    /// own code and the admin shell may make every call.
    ///
    /// ```
    /// # use serde::{Deserialize, Serialize};
    /// # use statekeeper::{Answer, BoxError, CallFilter, Context, GenServer, ReplyTo};
    /// # struct Player;
    /// #[derive(Serialize, Deserialize)]
    /// enum Call {
    ///     Spend(u64, ReplyTo<u64>),
    ///     Gold(ReplyTo<u64>),
    ///     /// Only a trade may send this.
    ///     Settle(u64),
    /// }
    ///
    /// impl GenServer for Player {
    ///     const PUBLIC_CALLS: CallFilter<Call> =
    ///         CallFilter::only(|call| matches!(call, Call::Spend(..) | Call::Gold(_)));
    ///     // ...
    /// #   const NAME: &'static str = "player";
    /// #   type State = u64;
    /// #   type Call = Call;
    /// #   async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> { Ok(0) }
    /// #   async fn handle_call(&self, _: &Context<Self>, _: Call, _: &mut u64)
    /// #       -> Result<Answer, BoxError> { Ok(Answer::NONE) }
    /// }
    /// ```
    const PUBLIC_CALLS: CallFilter<Self::Call> = CallFilter::UNSTATED;

    /// The types of the [jobs](crate::Job) that the handlers start. A node needs this list to
    /// continue a job from a backup. So keep a type in it while such jobs exist.
    ///
    /// The attribute `actor` lists each `#[job]` here. Its option `jobs(YourJob)` adds the types
    /// that you have written as `impl Job`.
    const JOBS: &'static [JobType<Self>] = &[];

    /// The [tables](crate::Table) that the handlers open, at most eight. A node needs this list to
    /// migrate their rows.
    ///
    /// ```
    /// # use statekeeper::{Table, TableType};
    /// const SCORES: Table<String, u64> = Table::new("scores");
    /// const TABLES: &[TableType] = &[TableType::of(&SCORES)];
    /// ```
    const TABLES: &'static [TableType] = &[];

    /// The type of the events, so that [`assert_compatible`](crate::testing::assert_compatible) and
    /// [`ok_to_stop`](crate::Node::ok_to_stop) check them. The attribute `actor` sets it. If you
    /// implement [`History`](crate::History) yourself, write `Some(EventType::of::<Self>())`.
    const EVENTS: Option<EventType> = None;

    /// The types of the replies, for `assert_compatible`. The attribute `actor` lists them.
    const REPLIES: &'static [ReplyType] = &[];

    /// Reads a state that was serialized as null. With None, serde decides. If the state is an
    /// `Option` that is never stored as `None`, this can restore a `Some` whose content is null.
    const NULL_STATE: fn(StoredValue<'_>) -> Option<Self::State> = |_| None;

    /// False if the attribute `actor` has found no `redact`. Any node can then show a state.
    #[doc(hidden)]
    const MAY_REDACT: bool = true;

    /// The replicated state of an actor. Serialized, it may have at most
    /// [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX) bytes.
    ///
    /// All serde attributes work. `Some(None)`, `Some(())` and `Some(serde_json::Value::Null)`
    /// would come back as `None`, so a call that leaves such a state fails.
    ///
    /// A `#[serde(skip)]` field comes back as its default, and an `untagged` variant that resembles
    /// an earlier one as that variant. A `u128` or `i128` inside `flatten`, `tag` or `untagged`
    /// comes back as an error or as another value, so use a string there.
    ///
    /// From 4 KiB on, only the changed bytes are replicated. A rollback deserializes the state,
    /// which reorders a `HashMap`, so the next change replicates all of it. To avoid that, refuse a
    /// call before you change the state, or use a `BTreeMap`.
    ///
    /// When an actor has ended, a dedicated thread drops its state. The actor may be active again
    /// by then.
    type State: Serialize + DeserializeOwned + Send + 'static;

    /// The calls that an actor accepts. A variant that is answered has a [`ReplyTo`] with the type
    /// of its answer. Give the variants named fields: a tuple variant cannot gain a value in a
    /// rolling upgrade.
    ///
    /// A `Some` of null is refused as in a [state](Self::State): in a call from Rust, a reply to
    /// Rust, a send, a timer and a job's input. A value whose serde attributes differ by direction
    /// changes on its way, and a debug build logs a warning, once for each type. Calls over HTTP,
    /// from Erlang and from the shell make no such round trip.
    type Call: Serialize + DeserializeOwned + Send + 'static;

    /// Creates the state of an actor that was never called before, or was deleted. After an error
    /// the actor does not exist, and the next call tries again.
    fn init(
        &self,
        cx: &Context<Self>,
    ) -> impl Future<Output = Result<Self::State, BoxError>> + Send;

    /// Handles one call. If the serialized state is unchanged, byte for byte, nothing is written.
    ///
    /// The handler may run in the caller's task. It should neither compute for long nor block its
    /// thread (see [`NodeBuilder::register`](crate::NodeBuilder::register)).
    ///
    /// A handler has no timeout, and the actor's other calls wait for it. So put a
    /// [timeout](Context::timeout) on whatever it awaits, or move slow work into a
    /// [`Job`](crate::Job).
    ///
    /// While a handler waits, its actor is not rebalanced. A graceful shutdown waits for it for at
    /// most 3.5 seconds, and the sends of the actors that stay on the node wait too. The log names
    /// the type of a handler that blocks its thread for a second.
    ///
    /// The actor's timers fire late meanwhile. A timeout of the caller cancels neither the handler
    /// nor the calls in the mailbox.
    ///
    /// External side effects, in a database for example, may happen more than once. If the actor
    /// crashes or its node is lost before the state is replicated, the call or its retry starts
    /// over from the last backup.
    fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Self::Call,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<Answer, BoxError>> + Send;

    /// Reads a state that has an earlier [`VERSION`](Self::VERSION). By default it is read like one
    /// of this version. The result is stored with the actor's next change, or by the command `type
    /// migrate`. Until then this runs twice at each read, on any node. If the two results differ,
    /// as with a random id, one is stored before anybody sees it. Two readings of a clock may not
    /// differ, so use none.
    ///
    /// # Errors
    /// The state then stays as it is, and is reported as [unreadable](crate::Node::unreadable).
    #[doc(alias = "upcast", alias = "code_change")]
    fn migrate(_from_version: u32, _stored: StoredValue<'_>) -> Result<Self::State, BoxError> {
        Err(NoMigration.into())
    }

    /// Reads a call that does not deserialize as a [`Call`](Self::Call): a timer or a send that an
    /// earlier release has stored, or a call from a node of that release. This runs at each read,
    /// so it must depend only on its argument.
    ///
    /// You need this after you rewrite a `GenServer` with methods. Pending timers and sends keep
    /// their old form, such as `Add(5)`, while a method's call is stored as `add { amount: 5 }`. A
    /// periodic timer keeps its old form until it is set again. During that upgrade, an old node
    /// answers a new call with [`CallError::OtherRelease`]. If its `Call` is not an enum, the error
    /// is [`CallError::Codec`], which is not retried.
    ///
    /// For such a rewrite, keep the type's name, and serialize the struct as the state was. A
    /// newtype such as `struct Counter(i64)` does that. Jobs continue if `#[job]` has their name
    /// and their fields. HTTP clients must use the new form.
    ///
    /// # Errors
    /// The call is then [unreadable](crate::guide::migrations#what-a-release-cannot-read), as it is
    /// by default.
    fn migrate_call(_stored: StoredValue<'_>) -> Result<Self::Call, BoxError> {
        Err(NoMigration.into())
    }

    /// Removes secrets from the state and the call before they are written to a crash file: see
    /// [`testing::replay`](crate::testing::replay). The state is None if the actor was new.
    ///
    /// This also runs on each state that the dashboard shows, or that the read-only HTTP token
    /// reads. It then runs once for each method, with a sample call that has empty values.
    /// Events, and the states that the main token reads under `/servers`, are not redacted.
    ///
    /// A panic's message and the name of a caller are never redacted. A node that does not host the
    /// type, or cannot build the sample call, shows no state.
    fn redact(&self, _state: Option<&mut Self::State>, _call: &mut Self::Call) {}

    /// Whether a call only reads. Such a call is still answered while a disk of the actor has
    /// [failed](crate::guide::disks#a-full-or-hung-disk), and is dropped once its caller has timed
    /// out. See also [`CREATED_BY_READS`](Self::CREATED_BY_READS). The attribute `actor` returns
    /// true for the methods that take `&self`.
    fn is_read(_call: &Self::Call) -> bool {
        false
    }

    /// The restart policy for actors of this type.
    fn restart(&self) -> Restart {
        Restart::default()
    }
}

/// A value that an actor of this type can give its own [`Timer`](crate::Timer) or
/// [`or_else`](crate::Sent::or_else): its [`Call`](GenServer::Call), or a request from
/// [`Context::me`].
// The actor type is `Self`, so that a `GenServer` without methods has one impl. The compiler then
// infers `C`, as in `after(delay, "tick".into())`.
pub trait Accepts<C>: GenServer {
    /// The call for the actor with this key.
    ///
    /// # Errors
    /// The value is a request for another actor.
    fn own_call(value: C, key: &str) -> Result<Self::Call, CallError>;
}

impl<G: GenServer> Accepts<G::Call> for G {
    fn own_call(call: G::Call, _: &str) -> Result<G::Call, CallError> {
        Ok(call)
    }
}

/// The constants of an actor type for its meter and its clients.
pub(crate) fn type_spec<G: GenServer>() -> &'static TypeSpec {
    &const {
        TypeSpec {
            name: G::NAME,
            key_privacy: KeyPrivacy::of_type(G::SECRET_KEYS, G::LOG_KEYS),
            id_window: G::ID_WINDOW,
            methods: variants::all::<G::Call>,
        }
    }
}

/// What the outputs of a type wait for.
pub(crate) const fn durability<G: GenServer>() -> DurabilityMode {
    if G::DURABLE && G::ON_DISK {
        DurabilityMode::Durable
    } else if G::WRITE_BEHIND || !G::ON_DISK {
        DurabilityMode::WriteBehind
    } else {
        DurabilityMode::Default
    }
}

/// The decoder of an actor type's states.
pub(crate) fn states<G: GenServer>() -> Decoder<G::State> {
    Decoder {
        version: G::VERSION,
        migrate: G::migrate,
        of_null: G::NULL_STATE,
        discard,
        ..Decoder::new(G::DROPPED)
    }
}

/// What an actor type says about its tables.
pub(crate) const fn tables<G: GenServer>() -> TableList {
    TableList {
        listed: G::TABLES,
        dropped: G::DROPPED,
    }
}

/// Deserializes a call, or else migrates it. The error is that of the deserialization.
pub(crate) fn read_call<G: GenServer>(call: &[u8]) -> Result<G::Call, String> {
    Decoder::new(G::DROPPED).consume(call).or_else(|reason| {
        let migrated = caught(|| G::migrate_call(StoredValue::parse(call).ok()?).ok());
        migrated.flatten().ok_or(reason)
    })
}

/// Deserializes a call with [`CallMode::OF_CLIENT`].
pub(crate) fn read_client_call<G: GenServer>(call: &[u8]) -> Result<G::Call, String> {
    let convert = |reason| encoding::convert(call, Conversions::All).or(Err(reason));
    let call = read_call::<G>(call).or_else(convert)?;
    match G::PUBLIC_CALLS.is_public {
        Some(is_public) if !is_public(&call) => Err("it is not public in this release".to_owned()),
        _ => Ok(call),
    }
}

/// An imported call that [`read_call`] accepts: see [`Decoder::convert_import`].
pub(crate) fn convert_call<G: GenServer>(call: &Blob, is_edited: bool) -> Result<Blob, String> {
    match read_call::<G>(call) {
        Ok(_) => Ok(call.clone()),
        Err(_) => Decoder::<G::Call>::new(G::DROPPED).convert_import(
            call,
            ReadPurpose::Consume,
            is_edited,
        ),
    }
}

/// Deserializes a state for a client. None if each read gives another value, so that its actor must
/// store one first. Another node may be able to read a later version.
pub(crate) fn state_for_client<G: GenServer>(state: &[u8]) -> Result<Option<G::State>, CallError> {
    let error = |reason| match encoding::is_later(state, G::VERSION) {
        true => CallError::OtherRelease,
        false => CallError::Codec(reason),
    };
    let stored = StoredValue::parse(state).map_err(error)?;
    let decoded = states::<G>()
        .decode(stored, ReadPurpose::Show)
        .map_err(error)?;
    let is_nondeterministic = decoded
        .rewritten
        .is_some_and(|rewritten| rewritten.is_nondeterministic());
    Ok((!is_nondeterministic).then_some(decoded.value))
}

/// The time, as one handler sees it.
pub(crate) struct HandlerTime {
    /// The Unix time.
    pub(crate) now_ms: u64,
    /// The names of the timers that are due but have not fired yet.
    pub(crate) due: Vec<SmolStr>,
}

/// What a handler can do besides changing its state.
pub struct Context<G> {
    key: Key,
    version: Version,
    time: HandlerTime,
    caller: Option<Box<str>>,
    /// Whether the handler has asked for its caller.
    is_caller_read: AtomicBool,
    /// The mode of the handler's own calls.
    pub(crate) mode: CallMode,
    /// None once the handler has ended.
    transport: Option<Arc<dyn CallTransport>>,
    /// The chain of actors that wait for this handler.
    waiting: CallChain,
    /// Created when the handler first requests a handle to another actor.
    handler: OnceLock<Arc<Handler>>,
    deletes: AtomicBool,
    timers: Mutex<Vec<TimerChange>>,
    sends: Mutex<Vec<QueuedSend>>,
    jobs: Mutex<Vec<JobChange>>,
    /// The later replies that the handler has given.
    given_replies: Mutex<BTreeMap<ReplyTicket, Blob>>,
    /// The jobs that the actor had before.
    job_names: Vec<SmolStr>,
    /// What the handler has done to the history, and the size of its events.
    emitted: Mutex<Option<Box<(HistoryEdit, usize)>>>,
    /// The number of the actor's latest event before this handler.
    last_event: u64,
    /// Set at the first use of a table, or from the start if the actor has any.
    pub(crate) tables: OnceLock<Box<TableSession>>,
    /// Whether the handler replays a crash file.
    pub(crate) is_replay: bool,
    of: PhantomData<fn(G)>,
}

impl<G: GenServer> Context<G> {
    pub(crate) fn new(
        key: &Key,
        version: Version,
        time: HandlerTime,
        transport: Arc<dyn CallTransport>,
        waiting: CallChain,
    ) -> Self {
        Self {
            key: key.clone(),
            version,
            time,
            caller: None,
            is_caller_read: AtomicBool::new(false),
            mode: CallMode::empty(),
            transport: Some(transport),
            waiting,
            handler: OnceLock::new(),
            deletes: AtomicBool::new(false),
            timers: Mutex::default(),
            sends: Mutex::default(),
            jobs: Mutex::default(),
            given_replies: Mutex::default(),
            job_names: Vec::new(),
            emitted: Mutex::default(),
            last_event: 0,
            tables: OnceLock::new(),
            is_replay: false,
            of: PhantomData,
        }
    }

    /// The key of this actor, unique within its type.
    pub fn key(&self) -> &str {
        self.key.name()
    }

    /// The name of the user for whom this call is made. Only your own code sets it: the
    /// [authorization function](crate::guide::typed_api#authorization) of the typed API, or
    /// [`with_caller`](crate::Server::with_caller).
    ///
    /// Other calls have none, and neither have timers and the calls of a job to its actor.
    /// It does not pass on to the calls that this handler makes.
    ///
    /// A followed read runs once for all users, unless it asks for this.
    #[doc(alias = "user", alias = "principal")]
    pub fn caller(&self) -> Option<&str> {
        self.is_caller_read.store(true, Relaxed);
        self.caller.as_deref()
    }

    #[inline]
    pub(crate) fn set_caller(&mut self, caller: Option<&str>) {
        self.caller = caller.map(Into::into);
    }

    /// Whether the reply may depend on the caller.
    pub(crate) fn is_caller_read(&self) -> bool {
        self.is_caller_read.load(Relaxed)
    }

    /// The version that the state will have after this call, if the call changes it. Use it as a
    /// fencing token: a database that accepts only increasing versions is safe from an owner that
    /// was replaced and does not know it yet.
    pub fn version(&self) -> Version {
        self.version
    }

    /// When the call was made, to the millisecond. A handler that takes its time from here can be
    /// [simulated](crate::guide::testing).
    ///
    /// The time is sent with the call. So a handler that runs again sees the same time: after a
    /// crash or the loss of its node, and in retries through one [handle](crate::Server::with_id).
    /// A timer's call has the time at which the timer was due, and a send the time of sending.
    ///
    /// The time comes from the wall clock of the caller's node, and calls can be reordered. So it
    /// can be earlier than in the previous call: compute differences with
    /// `duration_since(..).unwrap_or_default()`.
    pub fn now(&self) -> SystemTime {
        clock::from_ms(self.time.now_ms)
    }

    /// Deletes this actor with its state, its jobs, its events, its tables and all backups, if the
    /// handler succeeds. The next call begins with [`init`](GenServer::init). A handler that also
    /// starts a job fails, since that job would never run.
    pub fn delete(&self) {
        self.deletes.store(true, Relaxed);
    }

    /// Runs the handler of a read, which may look at this context and call other actors.
    ///
    /// # Errors
    /// It has changed a timer, a job or a table, emitted an event, made a send or a cast, given a
    /// later reply, or deleted the actor. Return this error, so that those changes are rolled back.
    pub async fn read_only<T>(&self, read: impl Future<Output = T>) -> Result<T, BoxError> {
        let before = self.change_counts();
        let output = read.await;
        match self.change_counts() == before {
            true => Ok(output),
            false => Err("a read has changed timers, jobs, tables, events, sends, casts or later replies, or deleted its actor; let the method take `&mut self`".into()),
        }
    }

    /// Counters that rise with each change besides that of the state.
    pub(crate) fn change_counts(&self) -> [usize; 8] {
        [
            lock(&self.timers).len(),
            lock(&self.sends).len(),
            lock(&self.jobs).len(),
            lock(&self.given_replies).len(),
            lock(&self.emitted).as_ref().map_or(0, |it| it.1),
            self.handler.get().map_or(0, |it| it.cast_count()),
            self.tables.get().map_or(0, |session| session.edit_count()),
            self.deletes().into(),
        ]
    }

    fn transport(&self) -> &Arc<dyn CallTransport> {
        self.transport.as_ref().expect("the handler runs")
    }

    /// Takes the changes that the handler has made to the timers.
    pub(crate) fn take_timers(&mut self) -> Vec<TimerChange> {
        std::mem::take(
            self.timers
                .get_mut()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }

    pub(crate) fn deletes(&self) -> bool {
        self.deletes.load(Relaxed)
    }

    /// The latest errors that the handler has got from its tables, its calls and its context.
    pub(crate) fn given_errors(&self) -> impl Iterator<Item = CallError> {
        let of_table = self.tables.get().and_then(|session| session.failure());
        let others = self.handler.get().map(|handler| handler.failures());
        let of_table = of_table.into_iter().map(|failure| failure.error);
        of_table.chain(others.unwrap_or_default())
    }

    /// What the handler shares with its handles to other actors.
    fn handler(&self) -> &Arc<Handler> {
        self.handler.get_or_init(|| {
            let mut waiting = self.waiting.clone();
            waiting.push(self.key.hash());
            let mut before = self.version;
            before.number = before.number.saturating_sub(1);
            Handler::new((self.key.clone(), before), waiting)
        })
    }

    /// Records an error on its way to the handler: see [`given_errors`](Self::given_errors).
    #[cold]
    fn given(&self, error: CallError) -> CallError {
        self.handler().record_failure(&error);
        error
    }

    /// Gives the transport back once the handler has ended, for the next handler to reuse. If each
    /// call cloned the `Arc`, all threads would contend for one reference count.
    pub(crate) fn take_transport(&mut self) -> Option<Arc<dyn CallTransport>> {
        self.transport.take()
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
        // The handler may have failed. From now on, handles that the application keeps send their
        // casts at once.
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
