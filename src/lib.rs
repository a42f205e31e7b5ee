//! Replicated stateful actors whose state survives the loss of their node.
//!
//! Each key names one actor in the whole cluster, and any node can call it. Each change is
//! replicated to another node before the reply. If the actor's node is lost, the next call
//! activates the actor elsewhere, with its state. No database or coordinator is needed.
//!
//! ```no_run
//! use serde::{Deserialize, Serialize};
//! use statekeeper::Node;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Counter {
//!     total: i64,
//! }
//!
//! #[statekeeper::actor(name = "counter")]
//! impl Counter {
//!     fn add(&mut self, amount: i64) -> Result<i64, statekeeper::BoxError> {
//!         self.total = self.total.checked_add(amount).ok_or("out of range")?;
//!         Ok(self.total)
//!     }
//! }
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("app_node1").disk().register(Counter::actor()).start().await?;
//! node.connect("app_node2").await?;
//! let total = node.actor::<Counter>("visits").add(1).await?;
//! # let _ = total;
//! node.leave().await?;
//! # Ok(())
//! # }
//! ```
//!
//! [Getting started](guide::getting_started) runs such a counter on three nodes, and
//! [concepts](guide::concepts) explains the terms. The module [`guide`] has the whole manual.
//!
//! # Where to find what
//!
//! | to | use | read |
//! | --- | --- | --- |
//! | define an actor | the attribute [`actor`], [`Context`], [`Reply`] | [actors](guide::actors) |
//! | call an actor | [`Node::actor`], [`ActorRequest`], [`CallError`] | [actors](guide::actors), [errors](guide::errors) |
//! | retry a call safely | [`ActorRequest::retry_for`], [`ActorRequest::with_id`], [`Outcome`] | [retries](guide::retries) |
//! | change another actor exactly once | [`ActorRequest::send`], [`Sent`], [`SendResult`] | [sends](guide::sends) |
//! | run a method later | [`Context::timer`], [`Timer`] | [timers](guide::timers) |
//! | do slow work in a job | [`Context::job`], [`JobContext`], [`JobFailure`] | [jobs](guide::jobs) |
//! | emit and follow events | [`Context::emit`], [`Events`], [`Position`] | [events](guide::events) |
//! | keep many rows in an actor | [`Table`], [`TableIndex`], [`Context::table`] | [tables](guide::tables) |
//! | change a stored type | [`GenServer::VERSION`], [`GenServer::migrate`] | [migrations](guide::migrations) |
//! | test | [`testing::solo`], [`testing::Cluster`], [`testing::Simulation`] | [testing](guide::testing) |
//! | run a node | [`app::main`], [`App`] | [production](guide::production) |
//! | run a node in your own `main` | [`Node::builder`], [`config::Config`], [`Node::leave`] | [custom `main`](guide::custom_main) |
//! | serve HTTP to your users | [`TypedApi`] | [typed API](guide::typed_api), [routes](guide::routes) |
//! | serve HTTP to your backends | [`Http`] | [HTTP API](guide::http) |
//! | write actors in the style of Erlang | [`GenServer`], [`Server`] | [`GenServer`](guide::gen_server) |
//! | operate a cluster | [`Node::vitals`], [`Alarm`], [`Node::ok_to_stop`], [`admin`] | [monitoring](guide::monitoring), [nodes](guide::nodes), [backup](guide::backup), [`security`] |
//!
//! # Cargo features
//!
//! Most programs set `default-features = false`, and enable `app`, `macros` and `mimalloc`.
//! [Cargo features](guide::features) has the details.
//!
//! | feature | default | adds |
//! | --- | --- | --- |
//! | `macros` | yes | the attribute [`actor`] |
//! | `app` | through `cli` | [`app::main`], which makes your program a complete node; it enables `http` and `erlang` |
//! | `http` | through `cli` | [`Http`] and [`TypedApi`], as services for your web server |
//! | `openapi` | no | the OpenAPI document of a typed API, and the schema of [`JobFailure`] |
//! | `erlang` | through `cli` | [`Erlang`], a listener for calls from Erlang and Elixir |
//! | `mimalloc` | no | mimalloc as the global allocator |
//! | `ractor_cluster` | yes | remote ractor actors over the links between nodes |
//! | `cli` | yes | the binary `statekeeper` |
//!
//! To read the source, begin with [`guide::source`], which describes the architecture.
//!
// The first of two link definitions wins. So a link leads to its item if the feature is enabled,
// and otherwise to the page about features.
#![cfg_attr(feature = "macros", doc = "[`actor`]: macro@crate::actor")]
#![cfg_attr(feature = "app", doc = "[`app::main`]: crate::app::main")]
#![cfg_attr(feature = "app", doc = "[`App`]: crate::app::App")]
#![cfg_attr(feature = "http", doc = "[`Http`]: crate::http::Http")]
#![cfg_attr(feature = "http", doc = "[`TypedApi`]: crate::http::TypedApi")]
#![cfg_attr(feature = "erlang", doc = "[`Erlang`]: crate::erlang::Erlang")]
//! [`actor`]: guide::features
//! [`app::main`]: guide::features
//! [`App`]: guide::features
//! [`Http`]: guide::features
//! [`TypedApi`]: guide::features
//! [`Erlang`]: guide::features

// On docs.rs, each item shows the feature that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]
// Some private items serve only `app` or `http`. A build with both finds the code that is dead.
#![cfg_attr(not(feature = "app"), allow(dead_code, unreachable_pub))]

// The unit tests can link this crate a second time, and a program has only one allocator.
#[cfg(all(feature = "mimalloc", not(test)))]
mod allocator;
#[cfg(feature = "app")]
pub mod app;
#[cfg(feature = "app")]
mod backup;
mod call;
pub mod config;
mod crash_file;
mod encoding;
#[cfg(feature = "erlang")]
pub mod erlang;
mod error;
mod gen_server;
#[doc(alias = "death notice", alias = "failure detector")]
pub mod guardian;
pub mod guide;
mod host;
#[cfg(feature = "http")]
pub mod http;
#[doc(hidden)]
pub mod http_stats;
mod info;
#[doc(hidden)]
pub mod inspect;
mod lenient;
mod log;
mod net;
mod node;
mod round_trip;
mod runtime;
#[doc(hidden)]
pub mod saved;
mod storage;
mod stored;
mod supervisor;
pub mod testing;
mod trace;
#[doc(hidden)]
pub mod untyped;
mod util;
mod vitals;
mod wire;

#[cfg_attr(any(doc, doctest), doc = include_str!("guide/links.md"))]
#[cfg_attr(any(doc, doctest), doc = include_str!("../docs/operate/security.md"))]
#[cfg_attr(not(doc), allow(missing_docs))]
pub mod security {}

pub use call::tables::TABLES_BYTES_MAX;
pub use call::unreadable::UnreadableKind;
pub use call::{CallId, Version};
pub use encoding::VALUE_BYTES_MAX;
pub use error::{
    AnswerError, AttachError, CallError, ConnectError, Crash, DiskError, Failure, Outcome,
    StartError, Stopped,
};
pub use gen_server::actor_type::{ActorRegistry, ActorType, HasClient};
pub use gen_server::deletion::Deletion;
pub use gen_server::handle::Server;
pub use gen_server::history::emit::History;
pub use gen_server::history::event::{Event, EventPage, HistoryError};
pub use gen_server::history::events::Events;
pub use gen_server::job::{Job, JobContext, JobFailure, NamedJob};
pub use gen_server::later::{Later, Pending};
#[doc(hidden)]
pub use gen_server::method_error::error_role;
pub use gen_server::method_error::{MethodError, Refusal, Reply};
pub use gen_server::request::ActorRequest;
pub use gen_server::send::Sent;
pub use gen_server::send_result::{SendFailure, SendResult};
pub use gen_server::table::definition::{Table, TableIndex, TableKey, TableRow};
pub use gen_server::table::handle::TableHandle;
pub use gen_server::table::index::IndexHandle;
pub use gen_server::table::rows::Rows;
pub use gen_server::table::table_type::TableType;
pub use gen_server::tenant::{DeletedTenant, TenantError};
pub use gen_server::timeout::TimedOut;
pub use gen_server::timer::Timer;
pub use gen_server::value_types::{EventType, ReplyType};
pub use gen_server::{Accepts, Answer, BoxError, CallFilter, Context, GenServer, JobType, ReplyTo};
pub use info::{ClusterDurability, DiskInfo, LocalServer, TimerInfo, ViewInfo, Whereis};
#[doc(inline)]
pub use inspect::work::{DeadLetter, DeadLetterKind, JobInfo, SlowHandler, WaitingSends};
pub use net::Counters;
pub use node::Node;
pub use node::admin;
#[doc(hidden)]
pub use node::admin::inspect::Inspector;
pub use node::admin::stop_error::StopCheckError;
pub use node::builder::NodeBuilder;
pub use node::names::Names;
pub use node::rebalance::{RebalanceError, Rebalanced};
pub use node::unreadable::Unreadable;
pub use protocol::history::{EVENT_BYTES_MAX, Position, PositionError, Retention};
pub use protocol::jobs::JOBS_MAX;
pub use protocol::later_replies::PENDING_REPLIES_MAX;
pub use protocol::membership::Status;
pub use protocol::shard::TIMERS_MAX;
pub use protocol::tables::ROW_BYTES_MAX;
pub use protocol::types::{ClusterId, Epoch, NodeName};
/// Makes an actor type of a struct, and a call of each method in its `impl` block. See
/// [actors](guide::actors), and [what it generates](guide::gen_server). Needs the feature `macros`.
///
#[cfg(feature = "macros")]
pub use statekeeper_macros::actor;
#[doc(hidden)]
pub use statekeeper_protocol as protocol;
pub use stored::decoder::StoredValue;
pub use supervisor::{Restart, RestartKind};
pub use trace::CallLayer;
pub use vitals::{
    Alarm, AlarmKind, CallCounts, LargestState, LoadCounts, MissingMember, RepositoryInfo,
    StoppedMember, Vitals,
};

/// Keeps the items for the module `http` that the attribute `actor` has generated, if that module
/// exists. The attribute cannot see the features of this crate.
#[cfg(feature = "http")]
#[doc(hidden)]
#[macro_export]
macro_rules! if_http {
    ($($items:tt)*) => { $($items)* };
}

#[cfg(not(feature = "http"))]
#[doc(hidden)]
#[macro_export]
macro_rules! if_http {
    ($($items:tt)*) => {};
}

/// The examples of the README, compiled.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
pub struct Readme;
