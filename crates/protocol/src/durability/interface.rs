//! The inputs and effects between the durability rules ([`Durability`](super::Durability)) and
//! their driver.

use super::manifest::{Manifest, StoreSummary};
use crate::types::{ActorKind, Epoch, Millis, NodeName};

/// An input from the driver.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// The response to [`Effect::Read`]. None if the store cannot be read.
    Read(Option<Box<StoreSummary>>),
    /// The last checkpoint is durable.
    Written(Box<CheckpointResult>),
    /// The last checkpoint has failed, wholly or in part. The next one makes up for it.
    NotWritten,
    /// A shard or the writer wants the next checkpoint as soon as possible.
    Expedite,
    /// A batch of clients waits until their replies are durable. The next batch follows the
    /// [`Effect::Durable`] that answers this one.
    Durable {
        /// The epoch in which the calls of the batch began.
        since: Epoch,
    },
    /// This node was told to stop, and has answered its clients. [`Effect::End`] says how to
    /// proceed.
    Stopping,
    /// The response to [`Effect::AwaitDrained`].
    Drained,
    /// An operator requests a full shutdown.
    FullShutdown,
}

/// The result of a successful checkpoint.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct CheckpointResult {
    /// The manifest that is durable now: see [`Checkpoint::written`]. After a checkpoint without
    /// records, the disk may have the other members' counters of up to a second ago. They only
    /// reveal old copies of stores, and gossip delays them too.
    pub manifest: Manifest,
    /// Whether the checkpoint contained records.
    pub has_records: bool,
    /// Whether the disk still has records that were dropped from memory.
    pub holds_removals: bool,
}

/// An action for the driver. Disk actions are executed in order.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Read all records, grouped by shard, and respond with [`Input::Read`].
    Read,
    /// Have each shard load its recovered records with the next view.
    Restore {
        /// Whether to use the records of the current store. If not, they are dropped.
        has_disk: bool,
        /// Whether to use the records of the previous stores.
        has_previous: bool,
        /// Whether to keep what the shards have in memory.
        has_memory: bool,
        /// The actor types that must not be restored from a disk.
        off_disk: Vec<ActorKind>,
    },
    /// Start a new store with this manifest, and keep the old one as a previous store. Nothing else
    /// is written until that has succeeded.
    Clear {
        /// The manifest of the new store.
        manifest: Box<Manifest>,
        /// Whether the cluster may lack some of the old records. Then they are set aside, and no
        /// manifest [supersedes](Manifest::supersedes_previous) them.
        sets_aside: bool,
    },
    /// Write the dirty records, then the manifest, and fsync. Respond with [`Input::Written`] or
    /// [`Input::NotWritten`].
    Checkpoint(Box<Checkpoint>),
    /// The checkpoint in progress has stalled. Mark the store as lacking changes, without waiting
    /// for that checkpoint.
    Stalled,
    /// Notify the shards that every working disk has recorded the view of this epoch.
    Recorded(Epoch),
    /// Notify the shards that no disk can bring back a copy from before this epoch.
    Purged(Epoch),
    /// Whether the replies of the last [`Input::Durable`] are durable. If not, it is unknown
    /// whether they will be.
    Durable(bool),
    /// Have the shards stop firing timers, wait until each has drained its casts, and respond with
    /// [`Input::Drained`].
    AwaitDrained,
    /// Proceed with the shutdown of this node.
    End(ShutdownMode),
}

/// The request to write one checkpoint.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Checkpoint {
    /// The sequence number of the checkpoint in this process, from 1.
    pub number: u64,
    /// The incarnation whose memory is written. A shard of another incarnation writes nothing.
    pub incarnation: u64,
    /// The disk removes the records that were dropped before the checkpoint of this number began.
    pub released: u64,
    /// The manifest that ends the checkpoint.
    pub manifest: Manifest,
}

impl Checkpoint {
    /// The result to report when this checkpoint is durable.
    pub fn written(&self, has_records: bool, holds_removals: bool) -> CheckpointResult {
        let mut manifest = self.manifest.clone();
        // If a new manifest alone counted as a change, each disk would report it to the others, and
        // they would never become idle.
        manifest.changes += u64::from(has_records);
        CheckpointResult {
            manifest,
            has_records,
            holds_removals,
        }
    }
}

/// How a node shuts down.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ShutdownMode {
    /// Some members keep running, so this node hands over.
    HandsOver,
    /// A full shutdown was requested. This node must accept no more calls, and then send
    /// [`Input::Stopping`].
    Ordered,
    /// All members stop. This node answers no more calls, hands nothing over, and writes its final
    /// checkpoint.
    Together,
}

/// The status of one member's disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskStatus {
    /// The member.
    pub node: NodeName,
    /// The lag: all changes older than this are durable. None if the member has no store.
    pub behind: Option<Millis>,
    /// When the lag was computed, by this node's clock.
    pub at: Millis,
    /// Whether the disk has all copies that the view has placed on its node.
    pub has_all: bool,
    /// Whether the disk has completed no checkpoint for so long that nobody waits for it.
    pub is_failed: bool,
}
