//! The ractor actors that drive the protocol: one for the membership, one for each part of the key
//! space, and one for each server, unless the servers share the actor of their part.
//!
//! The way of a call, down to the keeper of its server and back:
//!
//! 1. `gen_server/handle.rs` encodes the call. [`client`] finds the part that its key belongs to.
//! 2. [`handle`] admits the call, and finds the server if it lives here.
//! 3. [`server::slot`] runs the handler in the client's task: [`server`] decodes the call, changes
//!    the state, and encodes it.
//! 4. [`handle::inbox`] takes the outcome to the part, and wakes the part's actor:
//!    [`shard::runner`], which runs the driver.
//! 5. [`shard::driver`] passes the outcome to `protocol/shard/mod.rs`, whose engine wants the new
//!    state copied.
//! 6. [`shard::links`] takes the part's next frame for the keeper's node, and `net/` sends it.
//! 7. On the keeper's node, [`shard::net_events`] puts the frame into the inbox of the same part.
//!    If only a few frames came, the thread that read them also runs the driver. The engine stores
//!    the copy.
//! 8. The next frame back acknowledges this one. On the server's node, the engine answers when all
//!    keepers have the version and the node has a lease.
//! 9. [`shard::driver`] passes the answer to [`client`], which waits for it.
//!
//! Any other call goes from [`handle`] to the engine first. If the server lives on another node,
//! the engine forwards the call. Otherwise it puts the call into the server's queue, and first
//! starts the server if no node has it. A task of [`shard::runner`] runs this queue. If the server
//! is busy, the task that has the server also runs the new call.
//!
//! A node with a disk also has the thread of [`disk_writer`]. The [`membership::storage_driver`] of
//! the membership orders its cuts, and each part copies its changes into them between its rounds:
//! see [`handle::checkpoint_job`].
//!
//! Ten times a second, [`shard::load_sampler`] adds up the load of the shards. From it, [`memory`]
//! decides what may grow and [`rebalancer`] what may move.

pub(crate) mod client;
pub(crate) mod disk_writer;
pub(crate) mod events;
pub(crate) mod handle;
pub(crate) mod membership;
pub(crate) mod memory;
pub(crate) mod rebalancer;
pub(crate) mod server;
pub(crate) mod shard;
pub(crate) mod shared;
