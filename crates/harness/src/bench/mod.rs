//! The code that the benchmarks and `tests/budget` share.
//!
//! ```text
//!   driver ──▶ Fleet ──lines──▶ a process: this executable again, in a Role
//!                                 └── node::serve: a Node, the common commands, further ones
//!                                       └── load::Clients, in a closed loop
//! ```
//!
//! A benchmark has a driver. Unless the node of `player_node.rs` suits it, it also has a role, with
//! its own actor types and commands.

pub mod fleet;
pub mod load;
pub mod node;
pub mod options;
pub mod pairs;
pub mod player;
pub mod player_fleet;
pub mod player_node;
pub mod plot;
pub mod report;
pub mod timeline;

use std::env;
use std::process::ExitCode;
use std::time::SystemTime;

pub use crate::process::{Failed, Res};

/// The variable that tells a process its role.
const ROLE: &str = "STATEKEEPER_BENCH_ROLE";
/// The argument that makes this executable the guardian of a node.
const GUARDIAN: &str = "--guardian";

/// Runs the driver or, if this process has a role, that role, which is given as words.
pub fn main(
    run_role: impl AsyncFnOnce(&[&str]) -> Res<()>,
    drive: impl FnOnce() -> Res<()>,
) -> ExitCode {
    if env::args().nth(1).as_deref() == Some(GUARDIAN) {
        statekeeper::guardian::watch();
        return ExitCode::SUCCESS;
    }
    let outcome = match env::var(ROLE) {
        Ok(role) => {
            let words = Vec::from_iter(role.split_whitespace());
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            runtime.block_on(run_role(&words))
        }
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

/// Whether a program exists. If not, this prints that its measurements are skipped.
pub fn is_installed(program: &str) -> bool {
    let is_there = crate::helpers::is_on_path(program);
    if !is_there {
        eprintln!("SKIPPED: {program}, which is not installed");
    }
    is_there
}

/// The wall-clock time in microseconds, which all processes share.
pub fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    })
}

/// A value as one word of a line: JSON has no spaces outside of its strings.
pub fn json(value: &impl serde::Serialize) -> Res<String> {
    Ok(serde_json::to_string(value)?)
}
