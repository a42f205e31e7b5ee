//! One actor, and the actor types. Nothing here has a state, an event or the values of a call.

use serde::{Deserialize, Serialize};

use crate::protocol::types::NodeName;

use super::listing::UnansweredNode;
use super::work::{DeadLetter, JobInfo, WaitingSends};

/// The latest version of an actor on the nodes that have answered. It may not be backed up yet.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ActorDetails {
    pub actor_type: String,
    pub key: String,
    /// Whether it exists, and runs.
    pub residency: ActorResidency,
    /// The node on which it is active.
    pub owner: Option<NodeName>,
    /// The other nodes that hold it.
    pub keepers: Vec<NodeName>,
    /// How often it was written.
    pub version: u64,
    /// The size of its record: the state, the dedup window, timers, jobs, sends and recent events.
    pub size_bytes: u64,
    /// The size of its state alone.
    pub state_bytes: u64,
    /// How many requests wait in its mailbox.
    pub queue: u64,
    /// The handler that it runs.
    pub running: Option<RunningHandler>,
    /// Its timers, the next one first.
    pub timers: Vec<ActorTimer>,
    pub jobs: Vec<JobInfo>,
    /// Its sends by receiver, the oldest first.
    pub sends: Vec<WaitingSends>,
    /// How many further receivers its sends have.
    pub sends_omitted: usize,
    /// Its dead letters, the oldest first.
    pub dead_letters: Vec<DeadLetter>,
    /// How many further ones it has.
    pub dead_letters_omitted: usize,
    /// The replies that its methods have deferred and not given, the oldest first.
    pub pending_replies: Vec<ActorPendingReply>,
    /// How many further ones it has.
    pub pending_replies_omitted: usize,
    /// Its tables that have rows.
    pub tables: Vec<ActorTable>,
    /// The nodes that may have a later version.
    pub unanswered: Vec<UnansweredNode>,
}

/// Where an actor is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ActorResidency {
    /// No node that has answered has the actor.
    #[default]
    Absent,
    /// The actor has an owner.
    Active,
    /// The actor is in the memory of a keeper.
    Passivated,
    /// The actor is only on the disks of its keepers.
    Offloaded,
}

/// The handler that an actor runs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RunningHandler {
    /// Its method, if the calls are an enum.
    pub method: Option<String>,
    /// When it began to wait, in milliseconds since 1970. None if it has held its thread so far.
    pub since_ms: Option<u64>,
}

/// A timer of an actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActorTimer {
    /// Its name, which may be empty.
    pub name: String,
    /// The method that it calls, if the calls are an enum.
    pub method: Option<String>,
    /// When it is due, in milliseconds since 1970.
    pub due_ms: u64,
    /// Its period, if it repeats.
    pub every_ms: Option<u64>,
}

/// A reply that a method of an actor has deferred.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActorPendingReply {
    /// That method, if the calls are an enum.
    pub method: Option<String>,
    /// When it is abandoned, in milliseconds since 1970.
    pub deadline_ms: u64,
}

/// A table of an actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActorTable {
    pub name: String,
    pub rows: u64,
    /// The size of its keys and rows, as it counts towards the limit of the actor.
    pub size_bytes: u64,
    /// The size of its journal, which also has overwritten and removed rows.
    pub journal_bytes: u64,
}

/// An actor type. If its hosts differ about it, each of their releases has an entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TypeInfo {
    pub actor_type: String,
    /// Its [`VERSION`](crate::GenServer::VERSION).
    pub version: u32,
    /// Whether its keys are secrets.
    pub has_secret_keys: bool,
    /// The members that host it.
    pub hosts: Vec<NodeName>,
    /// Empty unless its calls are an enum with serde's default representation.
    pub methods: Vec<MethodInfo>,
}

/// A method of an actor type, or a variant of its calls.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MethodInfo {
    /// Its serialized name.
    pub method: String,
    /// Whether clients may call it. A hand-written filter is asked about the example, and may judge
    /// other values differently. None if that is not possible.
    pub is_public: Option<bool>,
    /// The names of its arguments, if they have names.
    pub arguments: Vec<String>,
    /// A call as JSON, with an empty value for each argument.
    pub example: String,
}
