//! Finds the running node that gets a command: the named one, or one of this machine.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::AttachError;
use crate::admin::Attached;
use anyhow::{Context, Result, bail};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout_at};

use crate::app::language::verb::{CommandScope, Verb};
use crate::app::options::Options;
use crate::app::shell::print_error;
use crate::app::status::{ReportedStatus, STATUS_MAX, local_nodes};

/// How long a read-only command waits for the status of further nodes, once one has reported.
const FURTHER_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an attached shell waits for a node that does not run yet, and its polling interval.
const APPEAR_MAX: Duration = Duration::from_secs(1);
const APPEAR_POLL: Duration = Duration::from_millis(20);
/// How long a recovery waits for the survivors to notice the loss, and its polling interval.
const LOSS_DETECTION_TIMEOUT: Duration = Duration::from_secs(60);
const LOSS_DETECTION_POLL: Duration = Duration::from_millis(500);

const RECOVER: &str = "backup recover";

/// Why no node can be chosen at the moment.
#[derive(Debug, thiserror::Error)]
#[error("a node here is joining or does not answer, so its cluster is unknown; {advice}")]
struct UnknownCluster {
    advice: String,
}

/// Finds a node for one command. A service does that again for each attempt.
pub(super) struct NodeFinder<'a> {
    /// The value of `--node`.
    pub(super) name: Option<&'a str>,
    pub(super) verb: &'a Verb,
    pub(super) scope: CommandScope,
    pub(super) options: &'a Options,
}

impl NodeFinder<'_> {
    pub(super) async fn find(&self) -> Result<Attached> {
        match self.name {
            Some(name) => find_named(name, self.options).await,
            None if self.verb.name == RECOVER => self.choose_survivor().await,
            None => choose(self.verb, self.scope, self.options).await,
        }
    }

    /// Just after a loss, the survivors serve until their leases end. Until then, nothing tells the
    /// replacements from the nodes of another cluster.
    async fn choose_survivor(&self) -> Result<Attached> {
        let deadline = Instant::now() + LOSS_DETECTION_TIMEOUT;
        let mut has_reported = false;
        loop {
            match choose(self.verb, self.scope, self.options).await {
                Err(error) if error.is::<UnknownCluster>() && Instant::now() < deadline => {
                    if !std::mem::replace(&mut has_reported, true) {
                        print_error("waiting: a node here is joining or does not answer");
                    }
                    sleep(LOSS_DETECTION_POLL).await;
                }
                chosen => return chosen,
            }
        }
    }
}

/// Finds a running node, here or elsewhere in the cluster. Waits a moment for it to appear, since
/// it may be restarting.
pub(super) async fn find_named(name: &str, options: &Options) -> Result<Attached> {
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

/// Chooses a node of this machine for a command without `--node`. Prefers one that serves.
/// Fails if the command could mean something else on another node.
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
    // A restore point changes no cluster, and must be made while another node is down.
    let is_harmless = verb.is_read_only || verb.name == "backup create";
    let asked = nodes.iter().map(|node| ReportedStatus::of(node.clone()));
    let mut asked = FuturesUnordered::from_iter(asked);
    let mut deadline = Instant::now() + STATUS_MAX;
    let mut reports = Vec::new();
    while let Ok(Some(report)) = timeout_at(deadline, asked.next()).await {
        if report.state.is_ok() {
            reports.push(report);
            if is_harmless {
                deadline = deadline.min(Instant::now() + FURTHER_REPLIES_TIMEOUT);
            }
        }
    }
    let clusters = BTreeSet::from_iter(reports.iter().filter_map(ReportedStatus::joined_cluster));
    if clusters.len() > 1 {
        bail!("the nodes here belong to different clusters; {advice}");
    }
    let have_all_answered = reports.len() == nodes.len();
    // The replacements of lost nodes cannot join before a recovery, so only the survivors count.
    if verb.name == RECOVER && reports.iter().any(ReportedStatus::has_lost_members) {
        reports.retain(|report| report.has_lost_members() || report.joined_cluster().is_some());
    }
    let is_one_cluster = have_all_answered
        && reports
            .windows(2)
            .all(|pair| pair[0].cluster == pair[1].cluster);
    if !is_harmless && !is_one_cluster {
        bail!(UnknownCluster { advice });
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
