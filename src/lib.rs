//! Replicated stateful actors whose state survives the loss of their node.
//!
//! Each key names one actor in the whole cluster, a [`GenServer`] in the sense of Erlang/OTP. The
//! first node that is asked creates it. Before an actor's reply is sent, *keepers* on other nodes
//! hold the state that the reply is based on. An actor that crashes is restarted by its supervisor
//! from the backup. After the loss of a node, the next call reactivates the actor on the node that
//! gets the call. A node that is partitioned from the majority does not answer.
//!
//! ```text
//!   Server::call, on any node
//!        │
//!        ▼
//!   the key's shard ──(not the owner)── home of the key ──▶ the owner's node
//!        │ owner
//!        ▼
//!   the actor: GenServer::handle_call ──▶ new state ──▶ keepers on other nodes
//!                                                          │ all have it, and the lease holds
//!                                                          ▼
//!                                                       the reply
//! ```
//!
//! ```no_run
//! use serde::{Deserialize, Serialize};
//! use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo};
//!
//! struct Counter;
//!
//! #[derive(Serialize, Deserialize)]
//! struct Add(i64, ReplyTo<i64>);
//!
//! impl GenServer for Counter {
//!     const NAME: &'static str = "counter";
//!     type State = i64;
//!     type Call = Add;
//!
//!     async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> {
//!         Ok(0)
//!     }
//!
//!     async fn handle_call(
//!         &self,
//!         _: &Context<Self>,
//!         Add(n, to): Add,
//!         total: &mut i64,
//!     ) -> Result<Answer, BoxError> {
//!         *total += n;
//!         to.reply(total)
//!     }
//! }
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::builder("app_node1").register(Counter).start().await?;
//! node.connect("app_node2").await?;
//! let total = node.server::<Counter>("visits").call(|to| Add(1, to)).await?;
//! # let _ = total;
//! node.leave().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Continue with the [manual](guide). [`security`] describes the threat model.
//!
//! To read the source, begin with [`guide::source`], which describes the architecture.

// The binary can compile `http` and `app` as modules of its own, so they refer to this crate as
// `statekeeper`, as any user does.
#[cfg(feature = "http")]
extern crate self as statekeeper;

#[cfg(feature = "app")]
pub mod app;
mod call;
pub mod config;
mod crash_file;
#[doc(alias = "admin socket", alias = "remote shell")]
pub mod door;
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
mod log;
mod net;
mod node;
mod runtime;
mod storage;
mod supervisor;
pub mod testing;
mod trace;
#[doc(hidden)]
pub mod transfer;
#[cfg(any(feature = "erlang", feature = "http-parts"))]
#[doc(hidden)]
pub mod untyped;
mod util;
mod vitals;
mod wire;

#[cfg_attr(any(doc, doctest), doc = include_str!("guide/links.md"))]
#[cfg_attr(any(doc, doctest), doc = include_str!("../docs/security.md"))]
#[cfg_attr(not(doc), allow(missing_docs))]
pub mod security {}

pub use call::{CallId, Version};
pub use encoding::VALUE_BYTES_MAX;
pub use error::{
    AttachError, CallError, ConnectError, Crash, DiskError, Failure, Outcome, StartError, Stopped,
};
pub use gen_server::handle::Server;
pub use gen_server::history::emit::History;
pub use gen_server::history::event::{Event, EventPage, HistoryError};
pub use gen_server::history::events::Events;
pub use gen_server::job::{Job, JobContext, JobFailure, NamedJob};
pub use gen_server::send::Sent;
pub use gen_server::timer::Timer;
pub use gen_server::{Answer, BoxError, CallFilter, Context, GenServer, JobType, ReplyTo};
#[doc(hidden)]
pub use host::secret_file;
pub use info::{DiskInfo, LocalServer, TimerInfo, ViewInfo, Whereis};
pub use net::Counters;
pub use node::Node;
pub use node::builder::NodeBuilder;
pub use node::jobs::JobInfo;
pub use node::names::Names;
pub use node::rebalance::{RebalanceError, Rebalanced};
pub use node::sends::WaitingSends;
pub use node::slow_handlers::SlowHandler;
pub use protocol::history::{EVENT_BYTES_MAX, Position, PositionError, Retention};
pub use protocol::jobs::JOBS_MAX;
pub use protocol::membership::Status;
pub use protocol::shard::TIMERS_MAX;
pub use protocol::types::{ClusterId, Epoch, NodeName};
#[doc(hidden)]
pub use statekeeper_protocol as protocol;
pub use supervisor::{Restart, RestartKind};
pub use trace::CallLayer;
#[doc(hidden)]
pub use util::advice::{set_program, shell_word};
pub use vitals::{Alarm, AlarmKind, CallCounts, LargestState, Vitals};

/// The examples of the README, compiled.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
pub struct Readme;
