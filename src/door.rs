//! The door of a running node: a Unix socket through which a shell attaches to it.
//!
//! ```text
//!   a shell, anywhere on this machine ── Question ──▶ NAME.sock ──▶ the commands of the node's program
//!                                     ◀── Answer ────        └────▶ the door of a node on another machine
//! ```
//!
//! Each question has a connection of its own, as in HTTP/1.0. So a shell that gives up waiting closes its connection, and
//! a shell that stays goes on with the next process of that name.
//!
//! The socket lies beside the file that remembers the node's name. Only this user can open it (mode 0600), and the node
//! asks the kernel which user connects. The door is open as long as the node runs, in whatever state the node is:
//! alone, suspended, or without a terminal.
//!
//! A shell reaches the nodes of other machines through one of its own: that one passes the question on, if it is linked to the wanted
//! node. The program of the wanted node carries the question out.

mod attached;
mod node;
pub(crate) mod protocol;
#[cfg(test)]
mod tests;

pub use self::attached::Attached;
pub(crate) use self::node::Door;
pub use self::protocol::{Answer, Question};
