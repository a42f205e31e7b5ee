//! Test tools for your own actors. For most tests, a [`solo`] node is enough. [`Cluster`] runs
//! several nodes. A [`Simulation`] injects faults into your actors in virtual time. [`replay`]
//! reproduces a crash, and [`assert_compatible`] guards the stored types. See
//! [testing](crate::guide::testing).
//!
//! [`simulate`](fn@simulate) checks one actor for linearizability, without assertions of yours.

// | file | job |
// | --- | --- |
// | `cluster.rs` | real nodes in one process, with fault injection |
// | `simulation.rs` | the public API of the simulator |
// | `world/` | the simulator |
// | `simulate.rs`, `linear.rs` | a ready-made linearizability test, and its checker |
// | `compatibility.rs` | the comparison of an actor type with a file |
// | `sleep.rs` | a sleep for mocks, in virtual time |

mod cluster;
mod compatibility;
mod linear;
mod simulate;
mod simulation;
mod sleep;
mod world;

use std::path::Path;
use std::sync::Arc;

use crate::call::{CallChain, StubTransport};
use crate::crash_file::CrashFile;
use crate::gen_server::{BoxError, Context, GenServer, HandlerTime, read_call};
use crate::node::Node;
use crate::node::builder::NodeBuilder;
use crate::protocol::types::{ActorKind, Key};
use crate::util::clock;

pub use cluster::Cluster;
pub use compatibility::assert_compatible;
pub use simulate::simulate;
pub use simulation::{IntoSimulatedActor, Sim, SimTask, Simulation};
pub use sleep::sleep;

/// The builder of a node for a unit test. The node is [solo](NodeBuilder::solo), and has a disk in
/// a temporary directory, so durable calls work. The directory is removed when the node has
/// stopped.
///
/// ```
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(u64);
/// # #[statekeeper::actor(name = "counter")]
/// # impl Counter {
/// #     fn add(&mut self, amount: u64) -> u64 { self.0 += amount; self.0 }
/// # }
/// # #[tokio::main]
/// # async fn main() -> Result<(), statekeeper::BoxError> {
/// let node = statekeeper::testing::solo().register(Counter::actor()).start().await?;
/// assert_eq!(node.actor::<Counter>("visits").add(1).await?, 1);
/// # Ok(())
/// # }
/// ```
#[must_use]
pub fn solo() -> NodeBuilder {
    Node::builder("test").solo().temporary_disk()
}

/// Reproduces a crash: runs the handler with the state, the call and the time of a crash file. If
/// the handler does not panic again, returns its error, if any.
///
/// A node with [crash files](crate::config::Config::crash_files) writes them to `crashes` in its
/// data directory, at most one a second, and its log names them. A solo node needs a disk for that.
/// A panic in the call of a timer, a send or a job leaves no file. A timer or a send that is
/// quarantined gets one in `quarantine`, and its replay can crash or hang the process.
///
/// The file has the call as its type serializes it. So a client's value that does not survive that
/// differs in the replay.
///
/// ```no_run
/// # use statekeeper::{BoxError, GenServer};
/// # async fn test<Player: GenServer>(player: Player) -> Result<(), BoxError> {
/// statekeeper::testing::replay(&player, "tests/crashes/1766300000000-player.crash").await
/// # }
/// ```
///
/// Calls to other actors fail during a replay. So does the opening of a table, since the file has
/// no rows.
///
/// # Errors
/// The file cannot be read, or belongs to another actor type. Or the handler returned this error.
///
/// # Panics
/// If the handler panics again.
pub async fn replay<G: GenServer>(server: &G, file: impl AsRef<Path>) -> Result<(), BoxError> {
    let file = CrashFile::read(file.as_ref())?;
    if file.actor_type != G::NAME {
        return Err(format!(
            "this is a crash of '{}', not of '{}'",
            file.actor_type,
            G::NAME
        )
        .into());
    }
    let call = read_call::<G>(&file.call)?;
    let key = Key::new(ActorKind::of(G::NAME), file.key);
    let now_ms = file.now_ms.unwrap_or_else(clock::now_ms);
    let calls = Arc::new(StubTransport::at(now_ms));
    let moment = HandlerTime {
        now_ms,
        due: file.due,
    };
    let mut cx = Context::new(&key, file.version, moment, calls, CallChain::new());
    cx.set_caller(file.caller.as_deref());
    cx.is_replay = true;
    let mut state = match file.state {
        Some(state) => crate::gen_server::states::<G>().read_unchecked(&state)?,
        None => server.init(&cx).await?,
    };
    server.handle_call(&cx, call, &mut state).await.map(drop)
}
