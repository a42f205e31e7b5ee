//! The tools that ask a running node: `--remsh`, `status`, and the two-word commands. A command
//! goes to exactly one node, and is never repeated on another.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use serde_json::json;
use statekeeper::AttachError;
use statekeeper::admin::{Attached, Question};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::app::language::command::ShellCommand;
use crate::app::language::render;
use crate::app::language::verb::Verb;
use crate::app::language::vocabulary::Vocabulary;
use crate::app::log::Log;
use crate::app::options::admin::AdminCommand;
use crate::app::options::{Options, usage};
use crate::app::process::signals::Signals;
use crate::app::shell::{self, print_error};
use crate::app::subcommands::failed;
use crate::app::target::ShellTarget;

/// The timeout for a node to report its status.
const STATUS_MAX: Duration = Duration::from_secs(6);
/// How long a read-only command waits for the status of further nodes, once one has reported.
const OTHERS_MAX: Duration = Duration::from_secs(1);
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
    if command.asks_for_help() {
        return help_on(&command.name);
    }
    let vocabulary = Vocabulary::new(&[]);
    let Some(verb) = vocabulary.named(&command.name) else {
        return unknown(&command.name);
    };
    let line = verb.line(&command.arguments);
    let node = match (vocabulary.parse(&line), &command.node) {
        (Err(why), _) => return refuse(&why),
        (Ok(_), Some(name)) => find(name, options).await,
        (Ok(parsed), None) => choose(verb, parsed.as_ref(), options).await,
    };
    match node {
        Ok(node) => u8::from(shell::run_one(&ShellTarget::Remote(node), &line).await).into(),
        Err(why) => failed(&why),
    }
}

/// Explains a two-word command, or lists those of a noun.
pub(crate) fn help_on(name: &str) -> ExitCode {
    let Some(mut help) = render::help_about(&Vocabulary::new(&[]), name) else {
        return unknown(name);
    };
    help.push(format!("\n{}", usage::ADMIN_OPTIONS));
    // This fails if the reader closes the pipe early.
    let _ = shell::print(&help);
    ExitCode::SUCCESS
}

/// Reports whether the named node serves, or each one that runs on this machine.
pub(crate) async fn status(node: Option<&str>, is_json: bool, options: &Options) -> ExitCode {
    let found = match node {
        Some(name) => {
            let found = Attached::find(name, options.node.data.as_deref()).await;
            found.map(|node| vec![node]).map_err(Into::into)
        }
        None => local_nodes(options),
    };
    let reports = match found {
        Ok(nodes) => join_all(nodes.into_iter().map(ReportedStatus::of)).await,
        Err(error) => return failed(&error),
    };
    let lines = match is_json {
        true => vec![as_json(&reports)],
        false => reports.iter().map(ReportedStatus::line).collect(),
    };
    match shell::print(&lines).is_ok() && reports.iter().all(ReportedStatus::serves) {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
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

fn local_nodes(options: &Options) -> Result<Vec<Attached>> {
    let nodes = Attached::all(options.node.data.as_deref())?;
    ensure!(
        !nodes.is_empty(),
        "no node runs here, as this user and with this data directory (--data)"
    );
    Ok(nodes)
}

/// Chooses a node of this machine for a command without `--node`, and prefers one that serves.
/// Fails if the command could mean something else on another node.
async fn choose(
    verb: &Verb,
    command: Option<&ShellCommand>,
    options: &Options,
) -> Result<Attached> {
    let nodes = local_nodes(options)?;
    if let [only] = &nodes[..] {
        return Ok(only.clone());
    }
    let names = Vec::from_iter(nodes.iter().map(|node| node.name().as_str())).join(", ");
    let advice = format!("nothing was done; add --node with one of: {names}");
    let names_its_node = verb.arguments.starts_with("[NODE]")
        && command.is_some_and(|command| !command.words.is_empty());
    if verb.is_about_one_node && !names_its_node {
        bail!(
            "'{}' applies to one node, and several run here; {advice}",
            verb.name
        );
    }
    let mut asked = FuturesUnordered::from_iter(nodes.iter().cloned().map(ReportedStatus::of));
    let mut deadline = Instant::now() + STATUS_MAX;
    let mut reports = Vec::new();
    while let Ok(Some(report)) = timeout_at(deadline, asked.next()).await {
        if report.state.is_ok() {
            reports.push(report);
            if verb.is_read_only {
                deadline = deadline.min(Instant::now() + OTHERS_MAX);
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
            report.node.name(),
        )
    });
    best.map(|report| report.node.clone()).with_context(|| {
        format!("no node here answers, so nothing was done; check the processes of {names}")
    })
}

fn unknown(name: &str) -> ExitCode {
    let noun = name.split(' ').next().unwrap_or_default();
    let vocabulary = Vocabulary::new(&[]);
    let mut verbs = vocabulary.of_noun(noun);
    if verbs.is_empty() {
        verbs.extend(vocabulary.subcommands());
    }
    let names = Vec::from_iter(verbs.iter().map(|verb| verb.name)).join(", ");
    refuse(&format!("unknown command '{name}'; there are: {names}"))
}

fn refuse(why: &impl ToString) -> ExitCode {
    print_error(&render::error(why));
    ExitCode::from(usage::BAD_ARGUMENTS)
}

/// A node's answer to `view`, which every release has.
struct ReportedStatus {
    node: Attached,
    cluster: Option<String>,
    /// The state and the lines after it, as one line; or why the node has reported none.
    state: Result<String, String>,
}

impl ReportedStatus {
    async fn of(node: Attached) -> Self {
        let question = Question::Run {
            line: "view".to_owned(),
            person: false,
        };
        let view = match timeout(STATUS_MAX, node.ask(&question)).await {
            Ok(Ok(view)) => view.map_err(|error| error.trim_start_matches("error: ").to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no answer within {STATUS_MAX:?}")),
        };
        let mut lines = view.iter().flatten();
        let cluster = lines.find(|line| line.starts_with("cluster: ")).cloned();
        Self {
            node,
            cluster,
            state: view.and_then(|lines| state(&lines)),
        }
    }

    /// Whether the node serves. It also does after a possible loss that no operator has accepted.
    fn serves(&self) -> bool {
        let state = self.state.as_deref().unwrap_or_default();
        state == "serving" || state.starts_with("serving; POSSIBLE LOSS")
    }

    /// The node's cluster. None while the node is joining, since its cluster may still change.
    fn joined_cluster(&self) -> Option<&str> {
        let is_joining = self.state.as_ref().ok()?.starts_with("joining");
        self.cluster.as_deref().filter(|_| !is_joining)
    }

    fn line(&self) -> String {
        let (Ok(text) | Err(text)) = &self.state;
        format!("{}: {text}", self.node.name())
    }
}

/// Extracts the state, and the lines after it, from the output of `view`. An application with its
/// own `view` command may report no state.
fn state(lines: &[String]) -> Result<String, String> {
    let from = lines.iter().position(|line| line.starts_with("state: "));
    let lines = lines[from.unwrap_or(lines.len())..].join("; ");
    match lines.strip_prefix("state: ") {
        Some(state) => Ok(state.to_owned()),
        None => Err("it does not tell its state".to_owned()),
    }
}

/// The output of `status --json`, in the shape of the other lists.
fn as_json(reports: &[ReportedStatus]) -> String {
    let mut items = Vec::new();
    let mut unanswered = Vec::new();
    for report in reports {
        let node = report.node.name().as_str();
        match &report.state {
            Ok(state) => {
                let (status, details) = state.split_once([';', ',']).unwrap_or((state, ""));
                items.push(json!({"node": node, "status": status, "details": details.trim()}));
            }
            Err(reason) => unanswered.push(json!({"node": node, "reason": reason})),
        }
    }
    json!({"items": items, "omitted": 0, "unanswered": unanswered}).to_string()
}
