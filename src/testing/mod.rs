//! Test tools for your own actors: an in-process cluster, deterministic simulation, and crash
//! replay. For most tests, a [solo](crate::NodeBuilder::solo) node is enough. [`Cluster`] runs
//! several nodes. A [`Simulation`] injects faults into your actors in virtual time. See
//! [testing](crate::guide::testing).

// | file | job |
// | --- | --- |
// | `cluster.rs` | real nodes in one process, with fault injection |
// | `simulation.rs` | the public API of the simulator |
// | `world/` | the simulator |
// | `simulate.rs`, `linear.rs` | a ready-made linearizability test, and its checker |
// | `sleep.rs` | a sleep for mocks, in virtual time |

mod cluster;
mod linear;
mod simulate;
mod simulation;
mod sleep;
mod world;

use std::path::Path;
use std::sync::Arc;

use crate::call::{CallChain, StubTransport};
use crate::crash_file::CrashFile;
use crate::encoding;
use crate::gen_server::{BoxError, Context, GenServer, HandlerTime};
use crate::protocol::types::{ActorKind, Key};
use crate::util::clock;

pub use cluster::Cluster;
pub use simulate::simulate;
pub use simulation::{Sim, SimTask, Simulation};
pub use sleep::sleep;

/// Reproduces a crash: runs the handler with the state, the call and the time of a crash file. If
/// the handler does not panic again, returns its error, if any.
///
/// A node writes crash files to `crashes` in its [data directory](crate::config::Config::data), and
/// its log names them.
///
/// ```no_run
/// # use statekeeper::{BoxError, GenServer};
/// # async fn test<Player: GenServer>(player: Player) -> Result<(), BoxError> {
/// statekeeper::testing::replay(&player, "tests/crashes/1766300000000-player.crash").await
/// # }
/// ```
///
/// Calls to other actors fail during a replay.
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
    let call = encoding::read(&file.call)?;
    let key = Key::new(ActorKind::of(G::NAME), file.key);
    let now_ms = file.now_ms.unwrap_or_else(clock::now_ms);
    let calls = Arc::new(StubTransport::at(now_ms));
    let moment = HandlerTime {
        now_ms,
        due: file.due,
    };
    let cx = Context::new(&key, file.version, moment, calls, CallChain::new());
    let mut state = match file.state {
        Some(state) => encoding::read_state(G::VERSION, &state)?,
        None => server.init(&cx).await?,
    };
    server.handle_call(&cx, call, &mut state).await.map(drop)
}

/// The name of the actor type that a crash file belongs to.
#[doc(hidden)]
pub fn crashed_type(file: &Path) -> Result<String, String> {
    Ok(CrashFile::read(file)?.actor_type)
}
