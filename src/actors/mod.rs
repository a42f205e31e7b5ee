//! The ractor actors that drive the protocol: one for the membership, one for each part of the key space, and one for each
//! player, unless the players share the actor of their part.
//!
//! Names: a *part* of the key space is a `Part` here, an `Engine` in the protocol, and a *lane* in `net/`. A *player* here is an
//! *actor* in the protocol.
//!
//! The way of a reward, down to the keeper of its player and back:
//!
//! 1. `gen_server.rs` encodes the call. [`client`] finds the part that its key belongs to.
//! 2. [`part`] admits the call, and finds the player if it lives here.
//! 3. [`player_slot`] runs the handler in the client's task: [`player`] decodes the call, changes the state, and encodes it.
//! 4. [`inbox`] takes the outcome to the part, and wakes the part's actor: [`runner`], which runs the driver.
//! 5. [`driver`] passes the outcome to the machine, `protocol/engine`, which wants the new state copied.
//! 6. [`driver`] fills a frame from the outbox for the keeper's node, and `net/` sends it.
//! 7. On the keeper's node, [`intake`] puts the frame into the inbox of the same part. If only a few frames came, the thread
//!    that read them also runs the driver. The machine stores the copy.
//! 8. The next frame back acknowledges this one. On the player's node, the machine answers when all keepers have the version and
//!    the node has a lease.
//! 9. [`driver`] passes the answer to [`client`], which waits for it.
//!
//! Any other call goes from [`part`] to the machine first. If the player lives on another node, the machine forwards the call.
//! Otherwise it puts the call into the player's queue, and first starts the player if no node has it. A task of [`runner`] runs
//! this queue. If the player is busy, the task that has the player also runs the new call.

mod backup;
mod batch;
pub(crate) mod calls;
mod casts;
mod changes;
mod circles;
pub(crate) mod client;
mod condemned;
pub(crate) mod contain;
mod driver;
mod hints;
pub(crate) mod hosted;
mod idle;
pub(crate) mod inbox;
pub(crate) mod instance;
pub(crate) mod intake;
pub(crate) mod journal;
pub(crate) mod lease;
pub(crate) mod listing;
pub(crate) mod load;
pub(crate) mod members;
pub(crate) mod messages;
pub(crate) mod part;
pub(crate) mod places;
pub(crate) mod player;
mod player_slot;
mod players;
pub(crate) mod pulse;
mod residents;
pub(crate) mod runner;
pub(crate) mod shared;
pub(crate) mod terms;
mod turns;
mod watchers;
