//! Runs a node process: it waits for its cluster, runs the shell or waits for a signal, and shuts
//! down gracefully.

use std::io::{self, IsTerminal};
use std::time::Duration;

use crate::node::admin::Attached;
use crate::{Failure, Node, NodeName, Status, Stopped};
use anyhow::{Context, Result};
use futures_util::FutureExt;
use tokio::time::{Instant, timeout, timeout_at};

use crate::app::builder::App;
use crate::app::cluster::{self, Children};
use crate::app::erlang;
use crate::app::log::Log;
use crate::app::options::parser::CommandLine;
use crate::app::options::{Options, usage};
use crate::app::process::systemd;
use crate::app::shell::{self, ShellExit};
use crate::app::start::{RunningApp, start};
use crate::host::signals::Signals;
use crate::node::admin::commands::node::left;
use crate::node::admin::error::AdminError;
use crate::node::admin::target::ShellTarget;

/// How long the shell waits for the node to find its cluster.
const FIND_MAX: Duration = Duration::from_secs(3);
/// How long the process outlasts the latest departure of its node. So the node reaches its own
/// timeout first, and reports what it has not handed over. The process then exits regardless.
const EXIT_MARGIN: Duration = Duration::from_millis(400);
/// A departure is a second before the end of the stop time.
const _: () = assert!(EXIT_MARGIN.as_millis() < 1_000);
/// The timeout for a leave when all nodes that could take over are also shutting down.
const LEAVE_TOGETHER_MAX: Duration = Duration::from_secs(2);
/// How long HTTP responses in progress may delay the exit after the node has left.
const RESPONSES_MAX: Duration = Duration::from_secs(1);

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

/// Runs one node: startup, shell, graceful shutdown. Returns whether it succeeded.
pub(crate) async fn run(app: App, line: &CommandLine, log: &Log, has_shell: bool) -> Result<bool> {
    let options = &app.options.clone();
    line.check_node_name(options, &app.dispatcher.vocabulary)?;
    let mut signals = Signals::new().context("cannot install signal handlers")?;
    let RunningApp {
        node,
        dispatcher,
        children,
        erlang,
        http,
    } = tokio::select! {
        started = Box::pin(start(app, line, log, has_shell)) => started?,
        // The select has dropped `start` by now, which killed the children.
        signal = signals.any() => std::process::exit(signal.code()),
    };
    // If a signal arrives meanwhile, the node leaves as usual.
    let found = tokio::select! {
        () = find_cluster(&node, options, log, has_shell) => true,
        _ = signals.any() => false,
    };
    if found {
        systemd::ready(&node);
    }
    let mut together = false;
    let ended = if !found {
        ShellExit::SILENT
    } else if !has_shell {
        together = tokio::select! {
            together = wait(options.tied, &mut signals) => together,
            // An attached shell made the node leave, or the node failed internally.
            _ = node.departed() => false,
        };
        ShellExit::SILENT
    } else {
        let here = ShellTarget::Local(node.clone(), dispatcher);
        shell::run(&here, log, &mut signals, options.concurrent).await?
    };
    systemd::stopping();
    if !options.drain().is_zero() && node.is_ready() {
        let ms = options.drain().as_millis();
        tracing::info!(target: "statekeeper::journal", node = %node.name(), "this node drains for {ms} ms before it leaves");
    }
    erlang::close(erlang, children.is_some() && !options.is_ephemeral()).await;
    if let Some(children) = &children {
        together = children.are_all_of(&node.view().members, node.name());
    }
    let leave = match (together, ended.for_good || options.is_ephemeral()) {
        (true, _) if !options.is_ephemeral() => LeaveMode::AllForNow,
        (true, _) => LeaveMode::Together,
        (false, true) => LeaveMode::ForGood,
        (false, false) => LeaveMode::ForNow,
    };
    let schedule = node.stop_schedule();
    let shutdown_max = schedule.departure() + EXIT_MARGIN;
    let leave_timeout = match (options.tied, together, &children) {
        _ if leave == LeaveMode::AllForNow => shutdown_max - cluster::CHILD_END_MAX,
        (true, _, _) => schedule.drain + schedule.extension() + cluster::LEAVE_MAX,
        (false, true, _) => schedule.drain + LEAVE_TOGETHER_MAX,
        (false, false, Some(_)) => shutdown_max - cluster::CHILD_END_MAX,
        (false, false, None) => shutdown_max,
    };
    let shut_down = async {
        let deadline = Instant::now() + shutdown_max;
        let timeouts = (deadline, leave_timeout);
        let left = shut_down(&node, children.as_ref(), leave, timeouts, ended).await;
        if let Some(http) = http {
            let _ = timeout_at(deadline.min(Instant::now() + RESPONSES_MAX), http.finish()).await;
        }
        left
    };
    tokio::select! {
        left = shut_down => match node.departed().now_or_never() {
            // None if the leave timed out, which `shut_down` has reported.
            Some(Stopped::Left(_)) | None => Ok(left && !ended.failed),
            Some(failed) => Err(failed.into()),
        },
        signal = signals.forced_exit() => {
            if let Some(children) = &children {
                children.kill();
            }
            std::process::exit(signal.code())
        }
    }
}

/// Waits briefly for the node to find its cluster, so that the first command succeeds. If that
/// takes longer, an interactive shell shows which nodes are missing. Otherwise the node's own log
/// does.
async fn find_cluster(node: &Node, options: &Options, log: &Log, has_shell: bool) {
    if options.cluster.is_some() {
        return;
    }
    if !has_shell {
        log.line(&cluster::listening(node));
        if io::stdin().is_terminal() {
            log.line(&format!(
                "this node runs without a shell; '{} --remsh {}' opens one",
                usage::program(),
                node.name()
            ));
        }
    }
    let found = node.wait_for(|view| view.status != Status::Joining);
    let is_late = timeout(FIND_MAX, found).await.is_err();
    if is_late && has_shell && io::stdin().is_terminal() && io::stdout().is_terminal() {
        let lacking = Failure::Waits(node.view().waiting_for);
        log.line(&format!("looking for a cluster: {lacking}"));
    }
    if !options.node.connect.is_empty() && node.view().status == Status::Alone {
        log.line(&no_peer_running(node.name(), options));
    }
}

/// The message for a node whose list names only nodes of this machine that are not running. A name
/// may be misspelt.
fn no_peer_running(name: &NodeName, options: &Options) -> String {
    let running = Attached::all(options.node.data.as_deref()).unwrap_or_default();
    let running = running.iter().map(Attached::name);
    let others: Vec<&str> = running
        .filter(|other| *other != name)
        .map(NodeName::as_str)
        .collect();
    let list = options.node.connect.join(", ");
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
    (deadline, leave_timeout): (Instant, Duration),
    ended: ShellExit,
) -> bool {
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
                _ => Err(Failure::NotHandedOver),
            },
        }
    };
    let result = match timeout(leave_timeout, leaving).await {
        _ if leave == LeaveMode::Together => left(Ok(())),
        Ok(result) => left(result),
        Err(_) => Err(AdminError::new(format!(
            "not handed over within {leave_timeout:?}; the node exits anyway"
        ))),
    };
    // After a failure, its reason is printed later and is more specific.
    let stopped = node.departed().now_or_never();
    let has_failed = !matches!(stopped, None | Some(Stopped::Left(_)));
    let has_succeeded = result.is_ok();
    if ended.asked || result.is_err() && !has_failed {
        // This fails if the reader is gone.
        let _ = shell::print_answer(&shell::answer(result));
    }
    if let Some(children) = children {
        children.end(together, deadline).await;
    }
    has_succeeded
}
