//! The entry point of a production node: one call gives your binary the flags, the signals, the
//! guardian, the HTTP server, the admin shell and the tools of the binary `statekeeper`.
//! Needs the feature `app`.
//!
//! ```no_run
//! # #[derive(Default, serde::Serialize, serde::Deserialize)]
//! # struct Game;
//! # #[statekeeper::actor(name = "game")]
//! # impl Game { fn play(&mut self) {} }
//! use statekeeper::app::{self, App};
//!
//! fn main() -> std::process::ExitCode {
//!     app::main(async |options| Ok(App::new(options).register(Game::actor()).expose::<Game>()))
//! }
//! ```
//!
//! `examples/bank.rs` is a complete program, with a flag, a route and a shell command of its own.
//! The manual has [a checklist for production](crate::guide::production).
//!
//! A program with a `main` of its own can use the pieces: [`HttpServer`],
//! [`Node::leave_on_signal`](crate::Node::leave_on_signal),
//! [`Node::export`](crate::Node::export) and [`Node::import`](crate::Node::import).

// | file | job |
// | --- | --- |
// | `entry.rs` | `main`: decides what the process does |
// | `builder.rs`, `hosted.rs` | the description of an application, and its actor types |
// | `options/` | the command line |
// | `start.rs`, `lifecycle.rs` | starts a node; runs it and shuts it down |
// | `subcommands.rs` | `help`, `replay` and the like, which need no node |
// | `remote.rs` | `--remsh` and the two-word commands, which ask a running node |
// | `status.rs` | `status`, which asks each node of this machine |
// | `cluster.rs` | `--cluster`: more nodes, as child processes |
// | `shell/` | reads lines, and has this node or another run them |
// | `web.rs`, `http_server/` | the node's HTTP listener, and the bounded server |
// | `erlang.rs` | the options of the Erlang listener |
// | `process/` | resource limits, systemd and containers |
// | `log/` | the log, as text or JSON |
// | `leave_on_signal.rs` | a graceful shutdown for a `main` of your own |

mod builder;
mod cluster;
mod entry;
mod erlang;
mod hosted;
mod http_server;
mod leave_on_signal;
mod lifecycle;
mod log;
mod options;
mod process;
mod remote;
mod shell;
mod start;
mod status;
mod subcommands;
#[cfg(test)]
mod tests;
mod web;

pub use crate::backup::node_functions::{ImportCounts, TransferError};
pub use builder::App;
pub use entry::main;
pub use http_server::HttpServer;
pub use http_server::handler::HttpService;
pub use options::Options;

/// What the binary needs for its commands about players, and for its drill.
#[doc(hidden)]
pub mod internal {
    pub use super::builder::Demo;
    pub use super::cluster::{ChildControl, child_control};
    pub use super::options::RestartMethod;
    pub use super::options::usage::program;
    pub use super::process::executable::file as executable;
    pub use super::web::HttpAccess;
    pub use crate::http::Switches;
    pub use crate::node::admin::commands::actor::{SHOWN_MAX, request_id};
    pub use crate::node::admin::error::AdminError;
    pub use crate::node::admin::text::format::{NONE, names};
    pub use crate::node::admin::words::quoted;
    pub use crate::util::advice::for_sh;
}
