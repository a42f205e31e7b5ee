//! The code that the benches share: processes that answer lines, clients in a closed loop, players,
//! plots.
//!
//! ```text
//!   the bench ──lines──▶ Process: this executable again, in a role
//!                          └── a statekeeper Node, players, clients
//! ```

pub(crate) mod fleet;
pub(crate) mod load;
#[path = "../../tests/support/memory.rs"]
pub(crate) mod memory;
pub(crate) mod node;
pub(crate) mod options;
pub(crate) mod pairs;
pub(crate) mod player;
pub(crate) mod plot;
#[path = "../../tests/support/process.rs"]
pub(crate) mod process;
pub(crate) mod timeline;
pub(crate) mod vitals;

use std::path::Path;
use std::process::{Command, ExitCode};

pub(crate) use process::{Failed, Res};

/// The variable that tells a process of a bench its role.
pub(crate) const ROLE: &str = "STATEKEEPER_BENCH_ROLE";
/// The argument that makes this executable the guardian of a node.
pub(crate) const GUARDIAN: &str = "--guardian";

/// Runs the bench or, if this process has a role, that role.
pub(crate) fn main<F, G>(run_role: F, drive: impl FnOnce() -> Res<()>) -> ExitCode
where
    F: FnOnce(String) -> G,
    G: Future<Output = Res<()>>,
{
    if std::env::args().nth(1).as_deref() == Some(GUARDIAN) {
        statekeeper::guardian::watch();
        return ExitCode::SUCCESS;
    }
    let outcome = match std::env::var(ROLE) {
        Ok(role) => tokio::runtime::Runtime::new()
            .map_err(Into::into)
            .and_then(|runtime| runtime.block_on(run_role(role))),
        Err(_) => drive(),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("error: {reason}");
            ExitCode::FAILURE
        }
    }
}

/// Whether a program can be run. If not, this prints that its measurements are skipped.
pub(crate) fn is_installed(program: &str) -> bool {
    let is_there = Command::new(program).arg("--version").output().is_ok();
    if !is_there {
        eprintln!("SKIPPED: {program}, which is not installed");
    }
    is_there
}

/// Prints whether a target is met.
pub(crate) fn verdict(is_met: bool, target: &str) {
    println!("{:<8}{target}", if is_met { "met" } else { "MISSED" });
}

/// The command that starts this same executable in a role.
pub(crate) fn this(role: &str) -> Res<Command> {
    Ok(in_role(&std::env::current_exe()?, role))
}

/// The command that starts a bench in a role.
fn in_role(program: &Path, role: &str) -> Command {
    let mut command = Command::new(program);
    command.env(ROLE, role);
    // The binary sets this, too.
    command.env("MIMALLOC_PAGE_RECLAIM_ON_FREE", "-1");
    command
}

/// The command that starts a statekeeper node in that role. The node has its files in `dir`, and so
/// discovers only the nodes there. Without `threads`, it has one thread per processor.
pub(crate) fn node(role: &str, dir: &Path, threads: Option<usize>) -> Res<Command> {
    Ok(node_of(&std::env::current_exe()?, role, dir, threads))
}

/// The command that starts such a node from the bench `program`.
pub(crate) fn node_of(program: &Path, role: &str, dir: &Path, threads: Option<usize>) -> Command {
    let mut command = in_role(program, role);
    command
        .env("STATEKEEPER_DATA", dir.join("run"))
        .env("HOME", dir);
    if let Some(threads) = threads {
        // Tokio reads this variable.
        command.env("TOKIO_WORKER_THREADS", threads.to_string());
    }
    command
}
