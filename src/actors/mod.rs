//! The ractor actors that drive the protocol: one for the membership, one for each part of the key space, and one for each
//! server, unless the servers share the actor of their part.
//!
//! The way of a call, down to the keeper of its server and back:
//!
//! 1. `gen_server/handle.rs` encodes the call. [`client`] finds the part that its key belongs to.
//! 2. [`part`] admits the call, and finds the server if it lives here.
//! 3. [`server_slot`] runs the handler in the client's task: [`server`] decodes the call, changes the state, and encodes it.
//! 4. [`inbox`] takes the outcome to the part, and wakes the part's actor: [`runner`], which runs the driver.
//! 5. [`driver`] passes the outcome to `protocol/shard/mod.rs`, whose engine wants the new state copied.
//! 6. [`links`] takes the part's next frame for the keeper's node, and `net/` sends it.
//! 7. On the keeper's node, [`intake`] puts the frame into the inbox of the same part. If only a few frames came, the thread
//!    that read them also runs the driver. The engine stores the copy.
//! 8. The next frame back acknowledges this one. On the server's node, the engine answers when all keepers have the version and
//!    the node has a lease.
//! 9. [`driver`] passes the answer to [`client`], which waits for it.
//!
//! Any other call goes from [`part`] to the engine first. If the server lives on another node, the engine forwards the call.
//! Otherwise it puts the call into the server's queue, and first starts the server if no node has it. A task of [`runner`] runs
//! this queue. If the server is busy, the task that has the server also runs the new call.
//!
//! A node with a disk also has the thread of [`writer`]. The [`desk`] of the membership orders its cuts, and each part copies its
//! changes into them between its rounds: see [`cutting`].
//!
//! Ten times a second, [`capacity`] adds up the load of the shards. From it, [`memory`] decides what may grow and [`rebalancer`] what may
//! move.

mod batch;
pub(crate) mod calls;
mod capacity;
mod casts;
mod changes;
pub(crate) mod circles;
pub(crate) mod client;
mod condemned;
pub(crate) mod contain;
mod cutting;
mod desk;
mod driver;
pub(crate) mod hosted;
mod idle;
pub(crate) mod inbox;
pub(crate) mod instance;
pub(crate) mod intake;
pub(crate) mod journal;
pub(crate) mod lease;
mod links;
pub(crate) mod listing;
pub(crate) mod load;
pub(crate) mod members;
pub(crate) mod memory;
pub(crate) mod messages;
mod mover;
pub(crate) mod part;
pub(crate) mod places;
pub(crate) mod pulse;
pub(crate) mod rebalancer;
mod residents;
pub(crate) mod runner;
pub(crate) mod server;
mod server_slot;
mod servers;
pub(crate) mod shared;
mod sizes;
pub(crate) mod solo;
pub(crate) mod sure;
pub(crate) mod tally;
pub(crate) mod terms;
mod turns;
pub(crate) mod writer;
