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

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::call::Version;
use crate::encoding;
use crate::protocol::blob::Blob;
use crate::protocol::growing;
use crate::protocol::snapshot::{self, BACKUP_BYTES_MAX, Snapshot};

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

/// One server, outside of its cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Saved {
    /// The name of its type. If no member hosts the type, this is `#` and the hash of that name.
    pub server: String,
    /// Its key.
    pub key: String,
    /// The version that it had. An import does not read this.
    pub version: Version,
    /// What it had.
    pub content: Content,
}

/// What a server takes along. Its memory of requests stays behind.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Content {
    /// The [`VERSION`](crate::GenServer::VERSION) of the release that wrote the state.
    pub state_version: u32,
    /// The state, in MessagePack.
    pub state: Blob,
    /// The next one first.
    pub timers: Vec<SavedTimer>,
}

/// A timer of a [`Content`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedTimer {
    /// Empty for the timer of `send_after`.
    pub name: String,
    /// When it rings next, since 1970.
    pub due_ms: u64,
    /// The time between two rounds. 0 if it rings once.
    pub every_ms: u64,
    /// Its call, in MessagePack.
    pub call: Blob,
}

impl Content {
    /// Decodes the backup of a server that has a state.
    pub(crate) fn of_backup(backup: &[u8]) -> Result<Self, String> {
        let Snapshot { content, named, .. } = Snapshot::decode(backup)?;
        let (unnamed, state) = match content {
            snapshot::Content::Nothing => return Err("it has no state".to_owned()),
            snapshot::Content::State(state) => (None, state),
            snapshot::Content::Timed(timer, state) => (Some(timer), state),
        };
        let saved = |timer: snapshot::Timer| SavedTimer {
            name: timer.name.to_string(),
            due_ms: timer.time(),
            every_ms: timer.every,
            call: timer.call,
        };
        let mut timers: Vec<SavedTimer> = named.into_iter().chain(unnamed).map(saved).collect();
        timers.sort_by_key(|timer| timer.due_ms);
        let (state_version, state) = encoding::split_state(&state)?;
        Ok(Self {
            state_version,
            state: state.into(),
            timers,
        })
    }

    /// About how many bytes it has.
    pub fn weight(&self) -> usize {
        let of_timers = self
            .timers
            .iter()
            .map(|it| it.name.len() + it.call.len() + 32);
        self.state.len() + of_timers.sum::<usize>()
    }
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
