//! Subcommands that start no node: `help`, `status`, `completions`, `replay`, `--export-stores`.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use statekeeper::door::{Answer, Attached, Question};
use statekeeper::testing;
use tokio::time::timeout;

use crate::args::usage;
use crate::args::{self, Task};
use crate::language::render;
use crate::language::verb::Verb;
use crate::players::Player;
use crate::shell::print_error;
use crate::shell::{self, transfer};

/// The timeout for a node to report its status.
const STATUS_MAX: Duration = Duration::from_secs(6);

/// Runs a subcommand. `data` is the data directory, through which nodes find each other.
pub(crate) fn run(task: &Task, data: Option<&Path>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return failed(&format!("cannot start a runtime: {error}")),
    };
    match task {
        Task::Help { command } => help(command.as_deref()),
        Task::Status { node } => runtime.block_on(status(node.as_deref(), data)),
        Task::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(
                *shell,
                &mut args::definition(),
                usage::short_program(),
                &mut script,
            );
            // This fails if the reader closes the pipe early.
            let _ = io::stdout().write_all(&script);
            ExitCode::SUCCESS
        }
        Task::Replay { file } => {
            let replayed = AssertUnwindSafe(|| runtime.block_on(testing::replay(&Player, file)));
            // The panic message has already shown the cause and its location.
            match catch_unwind(replayed) {
                Ok(Ok(())) => {
                    let _ = shell::print(&["no crash: the player has answered".to_owned()]);
                    ExitCode::SUCCESS
                }
                Ok(Err(error)) => failed(&error),
                Err(_) => ExitCode::FAILURE,
            }
        }
    }
}

/// Exports the stores of stopped nodes.
pub(crate) fn export_stores(paths: &[PathBuf]) -> ExitCode {
    transfer::export_stores(paths).map_or_else(|why| failed(&why), |()| ExitCode::SUCCESS)
}

fn failed(why: &impl ToString) -> ExitCode {
    print_error(&render::error(why));
    ExitCode::FAILURE
}

/// Explains the options, or a command of the shell.
fn help(command: Option<&str>) -> ExitCode {
    let printed: io::Result<()> = match command.map(Verb::named) {
        None => args::definition().print_long_help(),
        Some(Some(verb)) => shell::print(&render::help_on(verb)),
        Some(None) => {
            let commands = Verb::ALL.map(|verb| verb.entry().name).join(", ");
            print_error(&format!(
                "error: no command of the shell has that name; there are: {commands}"
            ));
            return ExitCode::from(usage::BAD_ARGUMENTS);
        }
    };
    // This fails if the reader closes the pipe early, as `head` does.
    let _ = printed;
    ExitCode::SUCCESS
}

/// Prints one line per node on whether it serves: for the named node, or for all that run on this
/// machine.
async fn status(node: Option<&str>, data: Option<&Path>) -> ExitCode {
    let found = match node {
        Some(name) => Attached::find(name, data).await.map(|node| vec![node]),
        None => Attached::all(data),
    };
    let nodes = match found {
        Ok(nodes) if nodes.is_empty() => {
            return failed(
                &"no node runs here, as this user and with this data directory (--data)",
            );
        }
        Ok(nodes) => nodes,
        Err(error) => return failed(&error),
    };
    let reported_state = join_all(nodes.iter().map(reported_state)).await;
    let lines: Vec<String> = nodes
        .iter()
        .zip(&reported_state)
        .map(|(node, state)| format!("{}: {state}", node.name()))
        .collect();
    let printed = shell::print(&lines);
    match printed.is_ok() && reported_state.iter().all(|state| serves(state)) {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// Whether a node in that state serves. It also does after a possible loss that no operator has
/// accepted yet.
fn serves(state: &str) -> bool {
    let more = state.strip_prefix("serving");
    more.is_some_and(|more| more.is_empty() || more.starts_with("; POSSIBLE LOSS"))
}

/// Asks the node for its state, and returns it in one line.
async fn reported_state(node: &Attached) -> String {
    let question = Question::Run {
        line: "view".to_owned(),
        person: false,
    };
    match timeout(STATUS_MAX, node.ask(&question)).await {
        Ok(Ok(answer)) => state(&answer),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {STATUS_MAX:?}"),
    }
}

/// Extracts the state, and the lines after it, from the output of `view`. An application with its
/// own `view` command may report no state.
fn state(view: &Answer) -> String {
    let lines = match view {
        Ok(lines) => lines,
        Err(error) => return error.trim_start_matches("error: ").to_owned(),
    };
    let from = lines.iter().position(|line| line.starts_with("state: "));
    let lines = lines[from.unwrap_or(lines.len())..].join("; ");
    match lines.strip_prefix("state: ") {
        Some(state) => state.to_owned(),
        None => "it does not tell its state".to_owned(),
    }
}
