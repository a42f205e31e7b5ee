//! The admin socket of a running node: a Unix socket through which a shell attaches to the node.
//!
//! ```text
//!   a shell on this machine ── Question ──▶ NAME.sock ──▶ the application's command handler
//!                           ◀── Answer ────     └───────▶ proxied to a node on another machine
//! ```
//!
//! Each request ([`Question`]) uses its own connection, as in HTTP/1.0. So a shell that times out
//! closes its connection, and a shell that stays open continues with the next process of that name.
//!
//! The socket is next to the file that registers the node's name. Only this user can open it (mode
//! 0600), and the node also checks the peer credentials with the kernel. The socket is open as long
//! as the node runs, in any state: alone, suspended, or without a terminal.
//!
//! A shell reaches a node on another machine through a local node. The local node proxies the
//! request if it is linked to the target node, and the target's application executes it.

// | file | job |
// | --- | --- |
// | `attached.rs` | the shell's side |
// | `listener.rs` | the node's side |
// | `protocol.rs` | the wire format, and the socket's path |

mod attached;
mod listener;
pub(crate) mod protocol;
#[cfg(test)]
mod tests;

pub use self::attached::Attached;
pub(crate) use self::listener::AdminSocket;
pub use self::protocol::{Answer, Question};

/// The error for an unknown command begins with this text. Shells match it, and then retry a
/// command of two words under its alias.
pub(crate) const NO_COMMAND: &str = "no command is";
