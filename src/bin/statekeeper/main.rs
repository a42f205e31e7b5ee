//! The binary: one node of the player demo, and its shell. This file has the startup and the
//! graceful shutdown.
//!
//! | file | job |
//! | --- | --- |
//! | `args/`, `option_values.rs` | the command line, and the parsers of its values |
//! | `subcommands.rs` | `help`, `status` and the like, which start no node |
//! | `players.rs` | the actor type and its interface |
//! | `shell/` | reads and executes commands, on this node or with `--remsh` on another |
//! | `language/` | parses commands, and formats their results |
//! | `cluster.rs` | `--cluster`: more nodes, as child processes |
//! | `drill/` | a failover drill, which kills a node on purpose |
//! | `web/` | the listener of the HTTP API. The library's `http/` handles the requests |
//! | `erlang.rs` | the Erlang listener, and its module `interface` |
//! | `process/` | signals, job control, resource limits, systemd and the allocator |
//! | `log/` | the log, as text or JSON |

mod args;
mod cluster;
mod drill;
mod erlang;
#[path = "../../http/mod.rs"]
#[allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    reason = "it is a public module of the library, too"
)]
mod http;
mod language;
mod log;
mod option_values;
mod players;
mod process;
mod shell;
mod subcommands;
mod web;

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::FutureExt;
use nix::sys::signal::Signal;
use statekeeper::door::Attached;
use statekeeper::{AttachError, Node, NodeName, StartError, Stopped};
use statekeeper::{Failure, Status};
use tokio::time::{Instant, sleep, timeout};

use crate::args::Args;
use crate::cluster::Children;
use crate::log::Log;
use crate::players::Player;
use crate::process::signals::Signals;
use crate::shell::target::ShellTarget;
use crate::shell::{ShellExit, print_error};
use crate::web::HttpListener;

/// How long the shell waits for the node to find its cluster.
const FIND_MAX: Duration = Duration::from_secs(3);
/// How long an attached shell waits for a node that does not run yet, and its polling interval.
const APPEAR_MAX: Duration = Duration::from_secs(1);
const APPEAR_POLL: Duration = Duration::from_millis(20);
/// The timeout for the graceful shutdown after the shell ends, in which this node and the others of
/// `--cluster` leave. The process then exits regardless. `docker stop` kills after 10 s, and the
/// line editor may take half a second before this timeout starts.
const SHUTDOWN_MAX: Duration = Duration::from_millis(8_400);
const _: () = assert!(SHUTDOWN_MAX.as_millis() + shell::editor::CLOSE_MAX.as_millis() < 9_000);
/// The timeout for a leave when all nodes that could take over are also shutting down.
const LEAVE_TOGETHER_MAX: Duration = Duration::from_secs(2);

/// How a node leaves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LeaveMode {
    /// Until its restart: the other nodes expect it back.
    ForNow,
    /// For good.
    ForGood,
    /// For good, together with all other members: no node remains that needs the data.
    Together,
    /// A full shutdown: all members stop together, and their disks keep everything.
    AllForNow,
}

fn main() -> ExitCode {
    if std::env::args_os().skip(1).eq([args::GUARDIAN]) {
        statekeeper::guardian::watch();
        return ExitCode::SUCCESS;
    }
    if io::stdin().is_terminal() && process::job::is_in_background() {
        // `stty tostop` must not suspend a node that writes its log.
        process::job::block(Signal::SIGTTOU);
    }
    let mut args = match Args::read(std::env::args_os()) {
        Ok(args) => args,
        Err(error) if error.use_stderr() => {
            print_error(args::usage::error_text(error).trim_end());
            return ExitCode::from(args::usage::BAD_ARGUMENTS);
        }
        Err(help) => {
            // This fails if the reader closes the pipe early, as `head` does.
            let _ = help.print();
            return ExitCode::SUCCESS;
        }
    };
    if let Some(task) = &args.task {
        return subcommands::run(task, args.data.as_deref());
    }
    if !args.export_stores.is_empty() {
        return subcommands::export_stores(&args.export_stores);
    }
    if args.remsh.is_none() {
        process::allocator::reexec_with_reclaim();
    }
    args.no_shell |= shell::is_unattended();
    let log = Log::start(args.log, args.log_format, !args.no_shell, !args.tied);
    if args.remsh.is_none()
        && let Err(limit) = process::limits::check(args.threads)
    {
        print_error(&format!("error: {limit}"));
        return ExitCode::FAILURE;
    }
    // tokio defaults to one worker per processor of the machine or its container.
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if let Some(threads) = args.threads {
        runtime.worker_threads(threads);
    }
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            print_error(&format!("error: cannot start a runtime: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let outcome = match &args.remsh {
        Some(name) => runtime.block_on(Box::pin(attach(name, &args, &log))),
        None => runtime.block_on(Box::pin(run(&args, &log))),
    };
    // The threads that read standard input end with the process.
    runtime.shutdown_background();
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            if !log.fatal_error(&format!("{error:#}")) {
                print_error(&format!("error: {error:#}"));
            }
            match error.downcast_ref::<StartError>() {
                Some(
                    StartError::Name { .. }
                    | StartError::Timings(_)
                    | StartError::Backups(_)
                    | StartError::Waiting(_),
                ) => {
                    print_error(&format!("\nUsage: {}", args::usage::usage()));
                    ExitCode::from(args::usage::BAD_ARGUMENTS)
                }
                Some(
                    StartError::NameInUse { .. }
                    | StartError::Listen { .. }
                    | StartError::Cookie { .. }
                    | StartError::Registered(_)
                    | StartError::Other(_),
                )
                | None => ExitCode::FAILURE,
            }
        }
    }
}

/// Runs a shell, or one command, against a running node. Returns whether it succeeded.
async fn attach(name: &str, args: &Args, log: &Log) -> Result<bool> {
    let place = ShellTarget::Remote(find(name, args).await?);
    if let Some(line) = &args.eval {
        return Ok(!shell::run_one(&place, line).await);
    }
    let mut signals = Signals::new().context("cannot install signal handlers")?;
    let ended = shell::run(&place, log, &mut signals, args.concurrent).await?;
    Ok(!ended.failed)
}

/// Finds a running node, here or elsewhere in the cluster. Waits a moment for it to appear, since
/// it may be restarting.
async fn find(name: &str, args: &Args) -> Result<Attached> {
    let deadline = Instant::now() + APPEAR_MAX;
    loop {
        match Attached::find(name, args.data.as_deref()).await {
            Err(AttachError::NotRunning { .. } | AttachError::Registry(_))
                if Instant::now() < deadline =>
            {
                sleep(APPEAR_POLL).await;
            }
            found => return Ok(found?),
        }
    }
}

/// Runs one node: startup, shell, graceful shutdown. Returns whether it succeeded.
async fn run(args: &Args, log: &Log) -> Result<bool> {
    let mut signals = Signals::new().context("cannot install signal handlers")?;
    let (node, children, erlang) = tokio::select! {
        started = Box::pin(start(args, log)) => started?,
        // The select has dropped `start` by now, which killed the children.
        signal = signals.any() => std::process::exit(signal.code()),
    };
    // If a signal arrives meanwhile, the node leaves as usual.
    let found = tokio::select! {
        () = find_cluster(&node, args, log) => true,
        _ = signals.any() => false,
    };
    if found {
        process::systemd::ready(&node);
    }
    let mut together = false;
    let ended = if !found {
        ShellExit::SILENT
    } else if args.no_shell {
        together = tokio::select! {
            together = wait(args.tied, &mut signals) => together,
            // An attached shell made the node leave, or the node failed internally.
            _ = node.departed() => false,
        };
        ShellExit::SILENT
    } else {
        let here = ShellTarget::Local(node.clone());
        shell::run(&here, log, &mut signals, args.concurrent).await?
    };
    process::systemd::stopping();
    erlang::close(erlang, children.is_some() && args.keep).await;
    if let Some(children) = &children {
        together = children.are_all_of(&node.view().members, node.name());
    }
    let leave = match (together, ended.for_good || args.is_ephemeral()) {
        (true, _) if args.keep => LeaveMode::AllForNow,
        (true, _) => LeaveMode::Together,
        (false, true) => LeaveMode::ForGood,
        (false, false) => LeaveMode::ForNow,
    };
    let leave_timeout = match (args.tied, together, &children) {
        _ if leave == LeaveMode::AllForNow => SHUTDOWN_MAX - cluster::CHILD_END_MAX,
        (true, _, _) => cluster::LEAVE_MAX,
        (false, true, _) => LEAVE_TOGETHER_MAX,
        (false, false, Some(_)) => SHUTDOWN_MAX - cluster::CHILD_END_MAX,
        (false, false, None) => SHUTDOWN_MAX,
    };
    tokio::select! {
        left = shut_down(&node, children.as_ref(), leave, (args.drain(), leave_timeout), ended) => match node.departed().now_or_never() {
            Some(failed @ Stopped::Failed(_)) => Err(failed.into()),
            // None if the leave timed out, which `end` has reported.
            Some(Stopped::Left(_)) | None => Ok(left && !ended.failed),
        },
        signal = signals.forced_exit() => {
            if let Some(children) = &children {
                children.kill();
            }
            std::process::exit(signal.code())
        }
    }
}

/// Starts the node, and with `--cluster` also the other nodes.
async fn start(
    args: &Args,
    log: &Log,
) -> Result<(Node, Option<Children>, Option<statekeeper::erlang::Door>)> {
    let name = args.name.clone().unwrap_or_else(|| cluster::name(1));
    args.erlang.check()?;
    let listener = HttpListener::listen(&args.http, args.cluster.is_some()).await?;
    let builder = args.builder(&name);
    let builder = match (args.no_players, args.share_actors) {
        (true, _) => builder,
        (false, true) => builder.register_shared(Player),
        (false, false) => builder.register(Player),
    };
    let mut builder = builder.commands(shell::execute::answer);
    if args.is_ephemeral() {
        builder = builder.begin_anew();
    }
    #[cfg(debug_assertions)]
    let builder = match std::env::var("STATEKEEPER_DEFECT") {
        Ok(defect) => builder.plant(defect.parse().context("STATEKEEPER_DEFECT")?),
        Err(_) => builder,
    };
    #[cfg(debug_assertions)]
    let builder = match std::env::var("STATEKEEPER_POWER_CUTS").map(|ms| ms.parse()) {
        // The value is how many milliseconds the node waits for a missing store if the others have
        // all records.
        Ok(ms) => builder
            .simulate_power_losses()
            .wait_for_stores(Duration::from_millis(ms.context("STATEKEEPER_POWER_CUTS")?)),
        Err(_) => builder,
    };
    players::set_durable(args.sure);
    drill::victim::record_start(args);
    let node = builder.start().await?;
    // Count calls even without the HTTP API: another node's dashboard shows them, too.
    node.count_calls();
    #[cfg(debug_assertions)]
    if std::env::var_os("STATEKEEPER_BREAKS_DOWN").is_some() {
        node.break_down();
    }
    let erlang = match erlang::open(&args.erlang, &node).await {
        Ok(listener) => listener,
        Err(error) => return Err(give_up(&node, error).await),
    };
    let children = match args.cluster {
        Some(count) => Some(Children::start(count, &node, args, log).await?),
        None => None,
    };
    let switches = cluster::child_control().map(|control| control as _);
    match listener
        .map(|listener| listener.open(&node, switches))
        .transpose()
    {
        Ok(lines) => lines.iter().flatten().for_each(|line| log.line(line)),
        Err(error) => {
            drop(children);
            return Err(give_up(&node, error).await);
        }
    }
    if erlang.is_some() && !args.tied {
        log.line(&erlang::connect_instructions(&args.erlang, node.name()));
    }
    Ok((node, children, erlang))
}

/// Leaves the cluster because a listener failed to start. Returns the listener's error, which is
/// the one to report.
async fn give_up(node: &Node, error: anyhow::Error) -> anyhow::Error {
    let _ = node.leave().await;
    error
}

/// Waits briefly for the node to find its cluster, so that the first command succeeds. If that
/// takes longer, an interactive shell shows which nodes are missing. Otherwise the node's own log
/// does.
async fn find_cluster(node: &Node, args: &Args, log: &Log) {
    if args.cluster.is_some() {
        return;
    }
    if args.no_shell {
        log.line(&cluster::listening(node));
        if io::stdin().is_terminal() {
            log.line(&format!(
                "this node runs without a shell; '{} --remsh {}' opens one",
                args::usage::program(),
                node.name()
            ));
        }
    }
    let found = node.wait_for(|view| view.status != Status::Joining);
    let is_late = timeout(FIND_MAX, found).await.is_err();
    if is_late && !args.no_shell && io::stdin().is_terminal() && io::stdout().is_terminal() {
        let lacking = Failure::Waits(node.view().waiting_for);
        log.line(&format!("looking for a cluster: {lacking}"));
    }
    if !args.connect.is_empty() && node.view().status == Status::Alone {
        log.line(&no_peer_running(node.name(), args));
    }
}

/// The message for a node whose list names only nodes of this machine that are not running. A name
/// may be misspelt.
fn no_peer_running(name: &NodeName, args: &Args) -> String {
    let running = Attached::all(args.data.as_deref()).unwrap_or_default();
    let running = running.iter().map(Attached::name);
    let others: Vec<&str> = running
        .filter(|other| *other != name)
        .map(NodeName::as_str)
        .collect();
    let list = args.connect.join(", ");
    let others = match others[..] {
        [] => String::new(),
        _ => format!("; these do: {}", others.join(", ")),
    };
    format!(
        "{name} waits: nobody else of its list ({list}) runs here yet, as this user and with this data directory{others}"
    )
}

/// Waits until the process must shut down. Returns whether all other members shut down with it.
async fn wait(tied: bool, signals: &mut Signals) -> bool {
    let untied = async {
        match tied {
            true => cluster::untied().await.unwrap_or(false),
            false => std::future::pending().await,
        }
    };
    tokio::select! {
        together = untied => together,
        _ = signals.any() => false,
    }
}

/// Graceful shutdown: hands over, leaves the cluster, and stops the children. Returns whether
/// everything was handed over. Prints the result if a command asked for the shutdown or the
/// handover failed.
async fn shut_down(
    node: &Node,
    children: Option<&Children>,
    leave: LeaveMode,
    (drain, leave_timeout): (Duration, Duration),
    ended: ShellExit,
) -> bool {
    let (deadline, leave_timeout) = (Instant::now() + drain + SHUTDOWN_MAX, drain + leave_timeout);
    let together = matches!(leave, LeaveMode::Together | LeaveMode::AllForNow);
    if let Some(children) = children.as_ref().filter(|_| together) {
        children.mute();
    }
    let leaving = async {
        match leave {
            LeaveMode::ForNow => node.leave().await,
            LeaveMode::AllForNow => {
                // If a disk rejects writes, the nodes stop anyway. Its node has logged the failure.
                let _ = node.stop_all().await;
                node.leave().await
            }
            LeaveMode::ForGood | LeaveMode::Together => node.leave_for_good().await,
        }
    };
    // Once the node has departed, no peer needs this process. Remaining tasks end with it.
    let leaving = async {
        tokio::select! {
            result = leaving => result,
            why = node.departed() => match why {
                Stopped::Left(result) => result,
                Stopped::Failed(_) => Err(Failure::NotHandedOver),
            },
        }
    };
    let left = match timeout(leave_timeout, leaving).await {
        _ if leave == LeaveMode::Together => language::render::left(Ok(())),
        Ok(result) => language::render::left(result),
        Err(_) => Err(language::render::error(&format!(
            "not handed over within {leave_timeout:?}; the node exits anyway"
        ))),
    };
    // After a failure, its reason is printed later and is more specific.
    let has_failed = matches!(node.departed().now_or_never(), Some(Stopped::Failed(_)));
    if ended.asked || left.is_err() && !has_failed {
        // This fails if the reader is gone.
        let _ = shell::print_answer(&left.clone().map(|line| vec![line]));
    }
    if let Some(children) = children {
        children.end(together, deadline).await;
    }
    left.is_ok()
}
