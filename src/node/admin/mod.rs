//! The administration of a running node: its [commands](crate::guide::commands), and the Unix
//! socket through which shells and tools reach it.
//!
//! ```text
//!   a shell on this machine ── request ──▶ NAME.sock ──▶ a built-in command, or your own
//!                           ◀── reply ────     └───────▶ proxied to a node on another machine
//! ```
//!
//! Each request uses its own connection, as in HTTP/1.0. So a shell that times out closes its
//! connection, and a shell that stays open continues with the next process of that name.
//!
//! The socket is next to the file that registers the node's name. Only this user can open it (mode
//! 0600), and the node also checks the peer credentials with the kernel. The socket is open as long
//! as the node runs, in any state: alone, suspended, or without a terminal.
//!
//! A shell reaches a node on another machine through a local node. The local node proxies the
//! request if it is linked to the target node, and the target's application executes it.

// A line becomes a `Command`, the node runs that, and the shell makes text of the `CommandReply`.
//
// | file | job |
// | --- | --- |
// | `commands/` | the definition and the function of each command; add a new one there |
// | `language/`, `words.rs` | parses, explains and completes lines; splits and quotes words |
// | `text/` | makes text of the replies, and prints it |
// | `requests/`, `error.rs` | all requests, their replies, and their error |
// | `previous_release.rs` | the same in the form of 0.2.19 |
// | `question.rs` | a line and its answer, as applications see them |
// | `socket/`, `dispatcher.rs` | the node's side: accepts requests, and carries them out |
// | `attached.rs`, `peer.rs`, `exchange.rs` | asks a node, from a shell or from another node |
// | `target.rs`, `finder.rs` | the node that a shell or a tool asks, and its choice |
// | `operations.rs` | calls and reads actors with JSON |
// | `inspect/` | collects the views of the whole cluster, also for the dashboard |
// | `transfer/` | the node's side of export, import, backup and restore |
// | `erasure/` | removes deleted data from the stores of all members |
// | `stop_check.rs`, `stop_error.rs`, `samples.rs` | checks whether a given member may stop |

mod attached;
pub(crate) mod commands;
pub(crate) mod dispatcher;
mod erasure;
pub(crate) mod error;
mod exchange;
pub(crate) mod finder;
pub(crate) mod inspect;
pub(crate) mod language;
pub(crate) mod operations;
mod peer;
pub(crate) mod previous_release;
mod question;
#[doc(hidden)]
pub mod requests;
mod samples;
pub(super) mod socket;
mod stop_check;
pub(crate) mod stop_error;
pub(crate) mod target;
#[cfg(test)]
mod tests;
pub(crate) mod text;
mod transfer;
pub(crate) mod words;

pub use self::attached::Attached;
pub use self::question::{Answer, Question};
