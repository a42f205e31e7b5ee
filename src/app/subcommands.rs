//! What the binary does besides running a node: `help`, `status`, `completions`, `replay`,
//! `--print-openapi`, `--export-stores` and `--remsh`.

use std::io::{self, Write};
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap_complete::Shell;
use futures_util::FutureExt;
use futures_util::future::join_all;
use statekeeper::admin::{Answer, Attached, Question};
use statekeeper::{AttachError, testing};
use tokio::time::{Instant, sleep, timeout};

use crate::app::builder::App;
use crate::app::language::render;
use crate::app::log::Log;
use crate::app::options::parser::CommandLine;
use crate::app::options::{Options, usage};
use crate::app::process::signals::Signals;
use crate::app::shell::{self, print_error};
use crate::app::target::ShellTarget;
use crate::app::transfer::stores;

/// The timeout for a node to report its status.
const STATUS_MAX: Duration = Duration::from_secs(6);
/// How long an attached shell waits for a node that does not run yet, and its polling interval.
const APPEAR_MAX: Duration = Duration::from_secs(1);
const APPEAR_POLL: Duration = Duration::from_millis(20);

/// Runs a shell, or one command, against a running node. Returns whether it succeeded.
pub(crate) async fn attach(name: &str, options: &Options, log: &Log) -> Result<bool> {
    let place = ShellTarget::Remote(find(name, options).await?);
    if let Some(line) = &options.eval {
        return Ok(!shell::run_one(&place, line).await);
    }
    let mut signals = Signals::new().context("cannot install signal handlers")?;
    let ended = shell::run(&place, log, &mut signals, options.concurrent).await?;
    Ok(!ended.failed)
}

/// Finds a running node, here or elsewhere in the cluster. Waits a moment for it to appear, since
/// it may be restarting.
async fn find(name: &str, options: &Options) -> Result<Attached> {
    let deadline = Instant::now() + APPEAR_MAX;
    loop {
        match Attached::find(name, options.node.data.as_deref()).await {
            Err(AttachError::NotRunning { .. } | AttachError::Registry(_))
                if Instant::now() < deadline =>
            {
                sleep(APPEAR_POLL).await;
            }
            found => return Ok(found?),
        }
    }
}

/// Explains the options.
pub(crate) fn help(line: &CommandLine) -> ExitCode {
    // This fails if the reader closes the pipe early, as `head` does.
    let _ = line.definition.clone().print_long_help();
    ExitCode::SUCCESS
}

/// Explains a command of the shell.
pub(crate) fn help_on(command: &str, app: Result<App>) -> ExitCode {
    let has_own_commands = app.is_ok();
    let vocabulary = app
        .map(|app| app.interpreter)
        .unwrap_or_default()
        .vocabulary();
    let Some(verb) = vocabulary.named(command) else {
        let commands = Vec::from_iter(vocabulary.listed().map(|verb| verb.name)).join(", ");
        print_error(&format!(
            "error: no command of the shell has that name; there are: {commands}"
        ));
        if !has_own_commands {
            print_error(
                "the application could not be set up; 'help' in its shell also lists its own commands",
            );
        }
        return ExitCode::from(usage::BAD_ARGUMENTS);
    };
    // This fails if the reader closes the pipe early.
    let _ = shell::print(&render::help_on(verb));
    ExitCode::SUCCESS
}

/// Prints the completion script for a shell of the system.
pub(crate) fn completions(shell: Shell, line: &CommandLine) -> ExitCode {
    let (mut script, mut definition) = (Vec::new(), line.definition.clone());
    clap_complete::generate(shell, &mut definition, usage::short_program(), &mut script);
    // This fails if the reader closes the pipe early.
    let _ = io::stdout().write_all(&script);
    ExitCode::SUCCESS
}

/// Prints the OpenAPI document of the typed API.
pub(crate) fn openapi(app: App) -> ExitCode {
    let Some(document) = app.openapi else {
        return failed(
            &"this program has no OpenAPI document; enable the feature `openapi`, and pass a `TypedApi` to `App::routes_with_api`",
        );
    };
    match writeln!(io::stdout(), "{document}") {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(&format!("cannot write the document: {error}")),
    }
}

/// Reproduces a crash with the actor type that the file names.
pub(crate) async fn replay(file: &Path, app: App) -> ExitCode {
    let name = match testing::crashed_type(file) {
        Ok(name) => name,
        Err(why) => return failed(&why),
    };
    let types = Vec::from_iter(app.registered.iter().map(|(it, _)| it));
    let Some(actors) = types.iter().find(|it| it.name() == name) else {
        let known = Vec::from_iter(types.iter().map(|it| it.name())).join("' or '");
        return failed(&format!(
            "this is a crash of '{name}', not of '{known}'; replay it with the binary that hosts that type"
        ));
    };
    match AssertUnwindSafe(actors.replay(file)).catch_unwind().await {
        Ok(Ok(())) => {
            let _ = shell::print(&[format!("no crash: the {name} has answered")]);
            ExitCode::SUCCESS
        }
        Ok(Err(error)) => failed(&error),
        // The panic message has already shown the cause and its location.
        Err(_) => ExitCode::FAILURE,
    }
}

/// Exports the stores of stopped nodes.
pub(crate) fn export_stores(paths: &[PathBuf]) -> ExitCode {
    stores::export_stores(paths).map_or_else(|why| failed(&why), |()| ExitCode::SUCCESS)
}

fn failed(why: &impl ToString) -> ExitCode {
    print_error(&render::error(why));
    ExitCode::FAILURE
}

/// Prints one line per node on whether it serves: for the named node, or for all that run on this
/// machine.
pub(crate) async fn status(node: Option<&str>, data: Option<&Path>) -> ExitCode {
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
