//! Finds the running node that gets a command: the named one, or one of this machine.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::attached::Attached;
use super::commands::Reach;
use super::error::AdminError;
use super::requests::{AdminReply, AdminRequest, NodeStatus, UNEXPECTED};
use super::text::output::print_error;
use crate::error::AttachError;

/// The timeout for a node to report its status.
const STATUS_MAX: Duration = Duration::from_secs(6);
/// How long a read-only command waits for the status of further nodes, once one has reported.
const FURTHER_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an attached shell waits for a node that does not run yet, and its polling interval.
const APPEAR_MAX: Duration = Duration::from_secs(1);
const APPEAR_POLL: Duration = Duration::from_millis(20);
/// How long a recovery waits for the survivors to notice the loss, and its polling interval.
const LOSS_DETECTION_TIMEOUT: Duration = Duration::from_secs(60);
const LOSS_DETECTION_POLL: Duration = Duration::from_millis(500);

/// The reason why no node gets a command. The texts are the names of the nodes here.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FindError {
    #[error(transparent)]
    Attach(#[from] AttachError),
    #[error(
        "no node runs here, as this user and with this data directory (--data); the nodes may have stopped: read their logs and start them, or else use their user and their --data"
    )]
    NoNode,
    #[error("this command applies to one node, and several run here; {}", choose_one(.0))]
    SeveralNodes(String),
    #[error("the nodes here belong to different clusters; {}", choose_one(.0))]
    SeveralClusters(String),
    #[error("a node here is joining or does not answer, so its cluster is unknown; {}", choose_one(.0))]
    UnknownCluster(String),
    #[error("no node here answers, so nothing was done; check the processes of {0}")]
    Silent(String),
}

/// Finds a node for one command. A service does that again for each attempt.
pub(crate) struct NodeFinder<'a> {
    /// The values of `--node` and `--data`.
    pub(crate) name: Option<&'a str>,
    pub(crate) data: Option<&'a Path>,
    pub(crate) reach: Reach,
}

impl NodeFinder<'_> {
    pub(crate) async fn find(&self) -> Result<Attached, FindError> {
        if let Some(name) = self.name {
            return Ok(find_named(name, self.data).await?);
        }
        // Just after a loss, the survivors serve until their leases end. Until then, nothing tells
        // the replacements from the nodes of another cluster.
        let deadline = Instant::now() + LOSS_DETECTION_TIMEOUT;
        let mut has_reported = false;
        loop {
            match self.choose().await {
                Err(FindError::UnknownCluster(_))
                    if self.reach == Reach::Recovers && Instant::now() < deadline =>
                {
                    if !std::mem::replace(&mut has_reported, true) {
                        print_error("waiting: a node here is joining or does not answer");
                    }
                    sleep(LOSS_DETECTION_POLL).await;
                }
                chosen => return chosen,
            }
        }
    }

    /// Chooses a node of this machine, and prefers one that serves. Fails if the command could mean
    /// something else on another node.
    async fn choose(&self) -> Result<Attached, FindError> {
        let nodes = local_nodes(self.data)?;
        if let [only] = &nodes[..] {
            return Ok(only.clone());
        }
        let names: Vec<&str> = nodes.iter().map(|node| node.name().as_str()).collect();
        let names = names.join(", ");
        if self.reach == Reach::OneNode {
            return Err(FindError::SeveralNodes(names));
        }
        let mut reports = self.statuses(&nodes).await;
        let joined = reports.iter().filter(|(_, status)| !status.is_joining);
        let clusters: BTreeSet<u64> = joined.map(|(_, status)| status.cluster).collect();
        if clusters.len() > 1 {
            return Err(FindError::SeveralClusters(names));
        }
        let have_all_answered = reports.len() == nodes.len();
        // The replacements of lost nodes cannot join before a recovery, so only the survivors
        // count.
        let has_survivor = reports.iter().any(|(_, status)| status.has_lost_members);
        if self.reach == Reach::Recovers && has_survivor {
            reports.retain(|(_, status)| status.has_lost_members || !status.is_joining);
        }
        let mut pairs = reports.windows(2);
        let is_one_cluster = pairs.all(|pair| pair[0].1.cluster == pair[1].1.cluster);
        if self.reach != Reach::Reads && !(have_all_answered && is_one_cluster) {
            return Err(FindError::UnknownCluster(names));
        }
        let reports = reports.into_iter();
        let best =
            reports.min_by_key(|(node, status)| (!status.serves, status.is_joining, node.name()));
        best.map(|(node, _)| node.clone())
            .ok_or(FindError::Silent(names))
    }

    /// The status of each node that answers in time.
    async fn statuses<'a>(&self, nodes: &'a [Attached]) -> Vec<(&'a Attached, NodeStatus)> {
        let ask = |node| async move { (node, status_of(node).await) };
        let mut asked: FuturesUnordered<_> = nodes.iter().map(ask).collect();
        let mut deadline = Instant::now() + STATUS_MAX;
        let mut reports = Vec::new();
        while let Ok(Some((node, status))) = timeout_at(deadline, asked.next()).await {
            let Ok(status) = status else { continue };
            reports.push((node, status));
            if self.reach == Reach::Reads {
                deadline = deadline.min(Instant::now() + FURTHER_REPLIES_TIMEOUT);
            }
        }
        reports
    }
}

/// Finds a running node, here or elsewhere in the cluster. Waits a moment for it to appear, since
/// it may be restarting.
pub(crate) async fn find_named(name: &str, data: Option<&Path>) -> Result<Attached, AttachError> {
    let deadline = Instant::now() + APPEAR_MAX;
    loop {
        match Attached::find(name, data).await {
            Err(AttachError::NotRunning { .. } | AttachError::Registry(_))
                if Instant::now() < deadline =>
            {
                sleep(APPEAR_POLL).await;
            }
            found => return found,
        }
    }
}

/// The nodes that run on this machine, of which there is at least one.
pub(crate) fn local_nodes(data: Option<&Path>) -> Result<Vec<Attached>, FindError> {
    let nodes = Some(Attached::all(data)?).filter(|nodes| !nodes.is_empty());
    nodes.ok_or(FindError::NoNode)
}

pub(crate) async fn status_of(node: &Attached) -> Result<NodeStatus, AdminError> {
    let response = timeout(STATUS_MAX, node.request(&AdminRequest::Status)).await;
    let response = response.map_err(|_| format!("no answer within {STATUS_MAX:?}"))?;
    match response.map_err(AdminError::new)?? {
        AdminReply::Status(status) => Ok(status),
        _ => Err(UNEXPECTED.into()),
    }
}

fn choose_one(names: &str) -> String {
    format!("nothing was done; add --node with one of: {names}")
}
