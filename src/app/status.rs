//! The subcommand `status`: whether the nodes of this machine serve.

use std::process::ExitCode;
use std::time::Duration;

use crate::admin::{Attached, Question};
use anyhow::{Result, ensure};
use futures_util::future::join_all;
use serde_json::json;
use tokio::time::timeout;

use crate::app::options::Options;
use crate::app::shell;
use crate::app::subcommands::failed;

/// The timeout for a node to report its status.
pub(super) const STATUS_MAX: Duration = Duration::from_secs(6);

/// Reports whether the named node serves, or each one that runs on this machine.
pub(crate) async fn run(node: Option<&str>, is_json: bool, options: &Options) -> ExitCode {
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

/// The nodes that run on this machine, of which there is at least one.
pub(super) fn local_nodes(options: &Options) -> Result<Vec<Attached>> {
    let nodes = Attached::all(options.node.data.as_deref())?;
    ensure!(
        !nodes.is_empty(),
        "no node runs here, as this user and with this data directory (--data); the nodes may have \
         stopped: read their logs and start them, or else use their user and their --data"
    );
    Ok(nodes)
}

/// A node's answer to `view`, which every release has.
pub(super) struct ReportedStatus {
    pub(super) node: Attached,
    pub(super) cluster: Option<String>,
    /// The state and the lines after it, as one line; or why the node has reported none.
    pub(super) state: Result<String, String>,
}

impl ReportedStatus {
    pub(super) async fn of(node: Attached) -> Self {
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
    pub(super) fn serves(&self) -> bool {
        let state = self.state.as_deref().unwrap_or_default();
        state == "serving" || state.starts_with("serving; POSSIBLE LOSS")
    }

    /// Whether the node lacks a quorum, or reports a possible loss.
    pub(super) fn has_lost_members(&self) -> bool {
        let state = self.state.as_deref().unwrap_or_default();
        state.starts_with("suspended") || state.contains("POSSIBLE LOSS")
    }

    /// The node's cluster. None while the node is joining, since its cluster may still change.
    pub(super) fn joined_cluster(&self) -> Option<&str> {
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
