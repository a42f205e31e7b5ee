//! The tools that ask one running node: `--remsh` and the two-word commands. A command is never
//! repeated on another node.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use statekeeper::AttachError;
use statekeeper::admin::{Attached, Question};
use tokio::time::{Instant, sleep, timeout_at};

use crate::app::language::verb::{CommandScope, Verb};
use crate::app::language::vocabulary::Vocabulary;
use crate::app::log::Log;
use crate::app::options::Options;
use crate::app::options::admin::AdminCommand;
use crate::app::process::signals::Signals;
use crate::app::shell;
use crate::app::status::{ReportedStatus, STATUS_MAX, local_nodes};
use crate::app::subcommands::{explain, failed, refuse};
use crate::app::target::ShellTarget;

/// How long a read-only command waits for the status of further nodes, once one has reported.
const FURTHER_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);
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

/// Runs a two-word command.
pub(crate) async fn run(command: &AdminCommand, options: &Options) -> ExitCode {
    let vocabulary = Vocabulary::built_in();
    let verb = match vocabulary.named(&command.name) {
        Some(verb) if !command.asks_for_help() => verb,
        _ => return explain(&command.name, vocabulary),
    };
    let line = verb.line(&command.arguments);
    let has_arguments = match vocabulary.parse(&line) {
        Ok(parsed) => parsed.is_some_and(|parsed| !parsed.words.is_empty()),
        Err(why) => return refuse(&why),
    };
    let scope = match verb.scope {
        CommandScope::NamedOrAskedNode if has_arguments => CommandScope::Cluster,
        scope => scope,
    };
    let node = match &command.node {
        Some(name) => find(name, options).await,
        None => choose(verb, scope, options).await,
    };
    match node {
        Ok(node) => u8::from(shell::run_one(&ShellTarget::Remote(node), &line).await).into(),
        Err(why) => failed(&why),
    }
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

/// Chooses a node of this machine for a command without `--node`. Prefers one that serves, and then
/// an upgraded one. Fails if the command could mean something else on another node.
async fn choose(verb: &Verb, scope: CommandScope, options: &Options) -> Result<Attached> {
    let nodes = local_nodes(options)?;
    if let [only] = &nodes[..] {
        return Ok(only.clone());
    }
    let names = Vec::from_iter(nodes.iter().map(|node| node.name().as_str())).join(", ");
    let advice = format!("nothing was done; add --node with one of: {names}");
    if scope != CommandScope::Cluster {
        bail!(
            "'{}' applies to one node, and several run here; {advice}",
            verb.name
        );
    }
    let asked = nodes
        .iter()
        .map(|node| join(ReportedStatus::of(node.clone()), has_command(node, verb)));
    let mut asked = FuturesUnordered::from_iter(asked);
    let mut deadline = Instant::now() + STATUS_MAX;
    let mut reports = Vec::new();
    let mut upgraded = Vec::new();
    while let Ok(Some((report, is_upgraded))) = timeout_at(deadline, asked.next()).await {
        if report.state.is_ok() {
            upgraded.extend(is_upgraded.then(|| report.node.name().clone()));
            reports.push(report);
            if verb.is_read_only {
                deadline = deadline.min(Instant::now() + FURTHER_REPLIES_TIMEOUT);
            }
        }
    }
    let clusters = BTreeSet::from_iter(reports.iter().filter_map(ReportedStatus::joined_cluster));
    if clusters.len() > 1 {
        bail!("the nodes here belong to different clusters; {advice}");
    }
    let is_one_cluster = reports.len() == nodes.len()
        && reports
            .windows(2)
            .all(|pair| pair[0].cluster == pair[1].cluster);
    if !verb.is_read_only && !is_one_cluster {
        bail!("a node here is joining or does not answer, so its cluster is unknown; {advice}");
    }
    let best = reports.iter().min_by_key(|report| {
        (
            !report.serves(),
            report.joined_cluster().is_none(),
            !upgraded.contains(report.node.name()),
            report.node.name(),
        )
    });
    best.map(|report| report.node.clone()).with_context(|| {
        format!("no node here answers, so nothing was done; check the processes of {names}")
    })
}

/// Whether a node knows a command by this name. A node of release 0.2.18 knows none of two words.
async fn has_command(node: &Attached, verb: &Verb) -> bool {
    let question = Question::Run {
        line: format!("help {}", verb.name),
        person: false,
    };
    matches!(node.ask(&question).await, Ok(Ok(_)))
}
