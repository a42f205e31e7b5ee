//! What a shell and a node say to each other during `export` and `import`. Only the program uses this.
//!
//! ```text
//!   file ◀── JSON ──▶ shell ── Order ──▶ door ──▶ node ── census: the backups of a range of keys
//!                           ◀── Reply ──               └─ a request to each server: take this content
//! ```
//! The shell has the file, and turns MessagePack into JSON and back. So a node touches no path that a shell names, and programs on the
//! library do not link `serde_json`, whose impls break their type inference. An order travels as a line of text, like any command.
//!
//! Shells and nodes of neighbouring releases understand each other: `tests/wire` has these bytes.

mod saved;
pub mod stores;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::protocol::growing;
use crate::protocol::snapshot::BACKUP_BYTES_MAX;

pub use saved::{Content, Saved, SavedTimer};

/// The first word of a line with an [`Order`].
pub const ORDER: &str = "statekeeper:transfer";

/// A node's answer to `export` and `import`. A shell that hears it carries the command out. So a program that has commands of these
/// names keeps them. This text must never change.
pub const FOR_THE_SHELL: &str = "error: this command needs a shell that can read and write its file; install a later release of the program statekeeper";

/// The most bytes of a state and the calls of its timers together.
pub const CONTENT_BYTES_MAX: usize = BACKUP_BYTES_MAX;

/// The most servers in one [`Order::Import`].
pub const SERVERS_MAX: usize = 1_000;

/// What a shell wants of a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Send the next servers.
    Export {
        /// Where the last reply has ended. None at the beginning.
        from: Option<Cursor>,
        /// Whether the shell understands `missing` in the reply. Otherwise it gets an error while nodes are missing.
        #[serde(default, skip_serializing_if = "growing::is_default")]
        allows_incomplete: bool,
    },
    /// Take these servers.
    Import {
        /// At most [`SERVERS_MAX`].
        servers: Vec<Saved>,
        /// Whether they take the place of servers that exist.
        replaces: bool,
    },
}

/// What a node says to an [`Order`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The servers of a range of keys.
    Exported {
        /// In no order.
        servers: Vec<Saved>,
        /// None after the last range.
        next: Option<Cursor>,
        /// The whole names of the missing nodes. If there are any, the range may lack actors.
        #[serde(default, skip_serializing_if = "growing::is_default")]
        missing: Vec<String>,
    },
    /// What became of each server, in their order.
    Imported(Vec<Imported>),
    /// The cluster cannot answer at the moment, for this reason. The same order may succeed later.
    Later(String),
}

/// How far an export has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cursor {
    pub(crate) cluster: u64,
    pub(crate) part: u32,
    /// The lowest hash of the next range.
    pub(crate) from: u64,
}

/// The outcome of an import for one server.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Imported {
    /// There was no such server. Now there is.
    New,
    /// There was such a server. It was replaced, if the order said so.
    Existed,
    /// As [`Reply::Later`].
    Later(String),
    /// No try will succeed, for this reason. Nothing has changed.
    Refused(String),
}

/// An order, a reply or a content as bytes.
pub(crate) fn written(said: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    growing::write(said, &mut bytes).expect("our own messages have a form");
    bytes
}

/// An order or a reply as one word.
pub fn word(said: &impl Serialize) -> String {
    BASE64_STANDARD.encode(written(said))
}

/// Reads what [`word`] has made.
///
/// # Errors
/// A line for the user.
pub fn of_word<T: DeserializeOwned>(word: &str) -> Result<T, String> {
    let bytes = BASE64_STANDARD.decode(word).ok();
    let said = bytes.and_then(|bytes| growing::read(&bytes).ok());
    said.ok_or_else(|| {
        "node and shell do not understand each other; run the same release on both sides".to_owned()
    })
}
